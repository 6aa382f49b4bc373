"""The statements that change a server, as far as MySQL and MariaDB share them."""

from __future__ import annotations

from comitia.failover.planning import actions
from comitia.failover.planning.observation import Observation
from comitia.failover.servers.connection import ServerError, replication_user
from comitia.failover.servers.observer import FOREVER_MS, Observer
from comitia.system.addresses import Address

LOCK = "comitia.controller"
"""The named lock that the leading controller's session holds on every server."""
HEARTBEAT_S = 0.25
UNKNOWN_THREAD, LOCK_WAIT_TIMEOUT = 1094, 1205
_SERVER_THREADS = ("system user", "event_scheduler")


class Dialect(Observer):
    """A controller's session on one server.  Its methods raise ServerError and ConnectionLost."""

    def take_control(self) -> None:
        """End the session of any earlier leader of the controllers, with its running statement."""
        db = self.db
        # Accounts are local to each server; in the binary log they would be errant transactions.
        db.run("SET SESSION sql_log_bin = 0, lock_wait_timeout = 1")
        if holder := db.value("SELECT IS_USED_LOCK(%s)", LOCK):
            self._kill(holder)
        if db.value("SELECT GET_LOCK(%s, 5)", LOCK) != 1:
            raise ServerError(0, "the session of another controller does not end")

    def perform(self, action: actions.Action, found: Observation) -> None:
        """Send the statements of `action`, given the server's last observation."""
        match action:
            case actions.Fence():
                start = [f"START {self.REPLICA} SQL_THREAD"] if action.start_applier else []
                self.db.run(*start, f"STOP {self.REPLICA} IO_THREAD")
            case actions.Demote():
                self._demote(action)
            case actions.Promote():
                self._promote(action, found)
            case actions.Follow():
                self._follow(action, found)
            case actions.Admit():
                self._admit(action.replica)
            case actions.Evict():
                self._evict(action.replica)
            case actions.Arm():
                self._arm(action.strict)
            case actions.Rebuild():
                self._clone(self.servers[action.donor])
            case _:
                raise AssertionError(action)

    def _demote(self, action: actions.Demote) -> None:
        if action.force:
            self._end_waiting_commits()
        try:
            self._set_read_only()
        except ServerError as error:
            if error.code != LOCK_WAIT_TIMEOUT:
                raise
            self._disconnect_clients(committing=False)  # one holds a lock, or writes for long
            self._set_read_only()
        if action.disconnect:
            self._disconnect_clients(committing=True)

    def _disconnect_clients(self, committing: bool) -> None:
        for row in self._sessions():
            state = (row["State"] or "").lower()
            commits = "semi-sync" in state or state in ("commit", "waiting for handler commit")
            internal = row["User"] in _SERVER_THREADS or row["Command"].startswith("Binlog Dump")
            if not internal and row["Command"] != "Daemon" and (committing or not commits):
                self._kill(row["Id"])

    def _kill(self, session: int) -> None:
        try:
            # Never KILL QUERY: a commit that it wakes would be reported as a success.
            self.db.rows("KILL CONNECTION %s", session)
        except ServerError as error:
            if error.code != UNKNOWN_THREAD:
                raise

    def _promote(self, action: actions.Promote, found: Observation) -> None:
        db = self.db
        if found.source:
            self._stop_replication(found)
            db.run(f"RESET {self.REPLICA} ALL")
        db.run(f"SET GLOBAL {self._replica}_enabled = 0")
        self._allow_administration()
        # An account from an earlier epoch would let a server outside the ack set acknowledge.
        users = {row["user"] for row in db.rows(self.UNLOCKED_ACCOUNTS)}
        users.update(map(replication_user, found.admitted))
        for user in sorted(users):
            if self._replicas.get(user) not in action.replicas:
                self._lock_account(user)
        for replica in action.replicas:
            self._admit(replica)
        if found.read_only and found.semi_sync == "lenient":
            db.run(f"SET GLOBAL {self._source}_enabled = 0")  # it may have stopped waiting
        self._arm(strict=True)
        db.run("SET GLOBAL read_only = 0")

    def _follow(self, action: actions.Follow, found: Observation) -> None:
        db, replica = self.db, self.REPLICA
        if self._foreign_channel:  # the statements would add a further channel
            raise ServerError(0, self._foreign_channel)
        # This would acknowledge waiting commits, but a read-only server has none.
        db.run(f"SET GLOBAL {self._source}_enabled = 0, GLOBAL {replica}_net_timeout = 5")
        self._prepare_replica()
        if action.repoint:
            if found.source:
                self._stop_replication(found)
            self._change_source(action.server, self.servers[action.source], found)
        elif not found.applying:
            db.run(f"START {replica} SQL_THREAD")  # first, or MariaDB would discard its relay log
        if not action.repoint:
            db.run(f"STOP {replica} IO_THREAD")
        db.run(f"SET GLOBAL {self._replica}_enabled = {action.acknowledge:d}", f"START {replica}")

    def _stop_replication(self, found: Observation) -> None:
        """Stop receiving and applying, before the relay log is discarded."""
        self.db.run(f"STOP {self.REPLICA}")

    def _source_options(self, name: str, source: Address) -> dict[str, object]:
        options: dict[str, object] = {
            "host": source.host,
            "port": source.port,
            "user": replication_user(name),
            "password": self.db.login.replication_password(name),
            "connect_retry": 1,
        }
        if self.db.login.tls is not None:
            options |= {"ssl": 1, "ssl_ca": self.variables["ssl_ca"], "ssl_verify_server_cert": 1}
        elif self.variables["require_secure_transport"] == "ON":  # so will its source
            options["ssl"] = 1
        return options

    def _admit(self, replica: str) -> None:
        account = replication_user(replica), "%"
        password = self.db.login.replication_password(replica)
        self._set_password(account, password)
        self.db.rows("GRANT REPLICATION SLAVE ON *.* TO %s@%s", *account)
        self.db.rows("ALTER USER %s@%s PASSWORD EXPIRE NEVER ACCOUNT UNLOCK", *account)

    def _evict(self, replica: str) -> None:
        self._lock_account(replication_user(replica))

    def _lock_account(self, user: str) -> None:
        self.db.rows("ALTER USER IF EXISTS %s@%s ACCOUNT LOCK", user, "%")
        for row in self._sessions():
            if row["User"] == user:
                self._kill(row["Id"])

    def _arm(self, strict: bool) -> None:
        source = self._source
        self.db.run(
            f"SET GLOBAL {source}_timeout = {FOREVER_MS}, GLOBAL {source}_wait_point = AFTER_SYNC, "
            f"GLOBAL {self._wait_no_replica} = {strict:d}",
            *([] if strict else [f"SET GLOBAL {source}_enabled = 0"]),  # wakes waiting commits
            f"SET GLOBAL {source}_enabled = 1",
        )

    def _set_password(self, account: tuple[str, str], password: str) -> None:
        """Create or change `account`, even if a policy forbids setting a password again."""
        raise NotImplementedError

    def _set_read_only(self) -> None:
        raise NotImplementedError

    def _end_waiting_commits(self) -> None:
        """End the commits that wait for an acknowledgement, without answering their clients."""
        raise NotImplementedError

    def _allow_administration(self) -> None:
        """Prepare a read-only server for changes of its accounts, and for clients."""

    def _prepare_replica(self) -> None:
        """Set what this dialect's replicas need."""

    def _change_source(self, name: str, source: Address, found: Observation) -> None:
        raise NotImplementedError

    def _clone(self, donor: Address) -> None:
        raise NotImplementedError
