"""The settings of a node, from a TOML file, COMITIA_* variables and flags; later sources override
earlier ones.
"""

from __future__ import annotations

import json
import math
import re
import tomllib
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, Literal

import msgspec

from comitia.errors import Error
from comitia.system.addresses import Address
from comitia.text_files import TextError, text_in, undecoded

Reads = Literal["lease", "index", "stale"]
TIMEOUT_MS = 1500
"""Shorter than the usual timeouts of clients (Jedis 2 s, go-redis 3 s, redis-py 5 s), which then
repeat commands that may have been executed; and longer than most elections take.
"""
SHORTEST_TIMEOUT_MS = 100
LONGEST_ETCD_REQUEST = 32 << 20
"""Half of the longest message between members."""
LARGEST_CACHE_MB = 1 << 20
TABLES = ("members", "options", "doors", "advertise_doors")
"""Settings that are written name=value,name=value in variables and flags."""
DOORS = ("redis", "zookeeper", "etcd")
"""Front ends that have a setting of their own; the addresses of all others are in `doors`."""
OFF = "off"
"""In place of a front end's address: the node does not open that port."""
_UNITS_MS = {"h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}


class ConfigError(Error, ValueError):
    """The configuration cannot be used; the text names the setting and the reason."""


class Config(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """One node's settings."""

    cluster: str = "comitia"
    """The cluster's name; nodes of different clusters refuse to talk to each other."""
    node: int = 1
    """This node's number in the cluster, from 1."""
    protocol: str = "raft"
    """The consensus protocol, the same on all nodes; or MODULE:NAME for a log of your own."""
    data: str = "comitia-data/n1"
    """The directory of this node's data, which no other node may use."""
    reads: Reads = "lease"
    """How reads are answered: `lease` and `index` are linearizable, under the leader's lease or
    after asking a majority; `stale` reads this node's copy, however old.
    """
    timeout_ms: int = TIMEOUT_MS
    """How long a command may wait for the cluster, in milliseconds, before its client gets an
    error.
    """
    compare_ms: int = 60_000
    """How often the members compare their contents while this node leads, in milliseconds; large
    data are compared less often, and 0 leaves it to `comitia verify`.
    """
    redis: str = "127.0.0.1:7001"
    """The address on which this node serves Redis clients, or `off` to serve none."""
    store: Literal["", "memory", "disk"] = ""
    """Where a new cluster keeps its Redis keys: in `memory`, the default, or on `disk`; a cluster
    remembers its choice, so later starts need none.
    """
    cache_mb: int = 256
    """The memory, in MiB, for recently used Redis keys if they are kept on disk."""
    zookeeper: str = ""
    """The address on which this node serves ZooKeeper clients; without it, the node serves none."""
    zookeeper_max_request_bytes: int = 1 << 20
    """The largest request of a ZooKeeper client, like `jute.maxbuffer`; at most 32 MiB."""
    zookeeper_reads: Literal["linearizable", "local"] = "linearizable"
    """With `local`, this node answers ZooKeeper's reads from its own copy, as ZooKeeper does: a
    client sees its own writes, and those of others after `sync`.
    """
    zookeeper_min_session_timeout_ms: int = 1000
    """The shortest session timeout that a ZooKeeper client gets, like `minSessionTimeout`."""
    zookeeper_max_session_timeout_ms: int = 600_000
    """The longest session timeout that a ZooKeeper client gets, like `maxSessionTimeout`."""
    etcd: str = ""
    """The address on which this node serves etcd clients; without it, the node serves none."""
    etcd_max_request_bytes: int = 3 << 19
    """The most bytes of a request of an etcd client, as etcd's --max-request-bytes."""
    etcd_max_txn_ops: int = 128
    """The most operations of an etcd client's transaction, as etcd's --max-txn-ops."""
    etcd_auto_compaction_mode: Literal["periodic", "revision"] = "periodic"
    """Whether `etcd_auto_compaction_retention` is a time or a number of revisions."""
    etcd_auto_compaction_retention: str | int = ""
    """How much of etcd's history is kept, as etcd's --auto-compaction-retention: a time such as
    30m, a number of hours or of revisions, or 0 for all of it; by default, as much as fits into
    256 MiB and a quarter of the quota.
    """
    etcd_quota_bytes: int = 0
    """The most memory for etcd's keys, history and leases; 0 chooses it by the members' memory."""
    zookeeper_quota_bytes: int = 0
    """The most memory for ZooKeeper's nodes and sessions; 0 chooses it by the members' memory."""
    sql_quota_bytes: int = 0
    """The most bytes in all SQL databases together; 0 chooses it by the members' disks."""
    couchdb_quota_bytes: int = 0
    """The most bytes in all CouchDB databases together; 0 chooses it by the members' disks."""
    redis_quota_bytes: int = 0
    """The most bytes of Redis keys on disk, before compression; 0 chooses it by the disks."""
    sql_memory_bytes: int = 0
    """The most memory for SQLite at this node; 0 chooses it by the node's memory."""
    sql_functions: str = ""
    """A function, as MODULE:NAME, that adds SQL functions with the methods of `sqlite3.Connection`;
    this node then runs them itself, and does not call its client for each row.
    """
    doors: dict[str, str] = {}
    """The addresses of front ends, by name; an entry takes the place of the setting `redis`,
    `zookeeper` or `etcd`.
    """
    peer: str = "127.0.0.1:7101"
    """The address on which this node accepts connections from other nodes."""
    http: str = "127.0.0.1:7201"
    """The address on which this node serves health, metrics, status and operators' commands."""
    advertise: str = ""
    """The address at which other nodes reach this one, if it differs from `peer`."""
    advertise_redis: str = ""
    """The address at which clients reach this node, if it differs from `redis`; clients that look
    for the leader receive it.
    """
    advertise_doors: dict[str, str] = {}
    """The addresses at which clients reach the other front ends, by name, if they differ from
    `doors`.
    """
    members: dict[str, str] = {}
    """The numbers and peer addresses of the initial members; a node that is not among them waits
    until an operator adds it.
    """
    keys: str = ""
    """The directory of this node's key, for protocols that sign messages (`comitia keys`); by
    default it is beside `data` if all members are on this machine.
    """
    tls: str = ""
    """The directory of this node's certificate (`comitia tls`); with it, all ports of the node
    speak TLS.
    """
    tls_optional: bool = False
    """Whether clients and nodes may also connect without TLS, while a cluster changes over to
    it.
    """
    password_file: str = ""
    """The file with the password of clients and operators; without it, the variable
    COMITIA_PASSWORD gives the password.

    The file may hold several passwords, one per line: see `comitia.service.auth`.
    """
    unprotected: bool = False
    """Whether other machines may connect although a port has no encryption or asks for no password;
    only for networks in which every machine is trusted.
    """
    options: dict[str, int | bool | str] = {}
    """Options of the protocol, by name."""
    trace: str = ""
    """A directory in which this node records its steps, for `comitia trace check`; only for tests.
    """
    log: Literal["text", "json"] = "text"
    """The format of log lines: text for people, or JSON for programs."""
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    """The least important messages that are logged."""

    def founders(self) -> dict[int, Address]:
        """Return the peer address of each initial member, by id.

        If no members are configured, this node is the only one.
        """
        if not self.members:
            return {self.node: Address.parse(self.advertise or self.peer)}
        return {_number(name): self.address("members", at) for name, at in self.members.items()}

    def address(self, setting: str, text: str) -> Address:
        """Parse `text` as a network address.  Raises ConfigError, whose message names `setting`."""
        try:
            return Address.parse(text)
        except ValueError as error:
            raise ConfigError(f"{setting}: {error}") from error

    def reached_at(self) -> Address:
        """Return the address at which other nodes reach this one."""
        founder = next((at for name, at in self.members.items() if _number(name) == self.node), "")
        return self.address("advertise", self.advertise or founder or self.peer)

    def asked_at(self) -> Address | None:
        """Return the address at which other machines can reach this node's admin HTTP server.

        Return None if the HTTP server listens only on loopback, although peers reach this node over
        the network.
        """
        http, peer = self.address("http", self.http), self.reached_at()
        if http.everywhere:
            return Address(peer.host, http.port)
        return None if http.here_only and not peer.here_only else http

    def listens(self) -> dict[str, Address]:
        """Return the addresses on which the front ends listen, by name."""
        own = {name: getattr(self, name) for name in DOORS if name not in self.doors}
        found = {name: self.address(name, at) for name, at in own.items() if at not in ("", OFF)}
        return found | {n: self.address("doors", at) for n, at in self.doors.items() if at != OFF}

    def opened(self, offered: Collection[str]) -> dict[str, Address]:
        """Return a map from front end name to listen address, for the configured front ends that
        are in `offered`.

        `offered` names the front ends that the protocol supports.  Raises ConfigError if the
        configuration asks for any other.
        """
        listens = self.listens()
        misspelt = [name for name in self.doors if name not in DOORS]  # even if they are off
        for name in (*listens, *misspelt):
            if name not in offered and (name != "redis" or name in self.doors):
                raise ConfigError(
                    f"{'doors' if name in self.doors else name}: with {self.protocol} there is no "
                    f"front end {name!r} here, only {', '.join(offered)}"
                )
        return {name: at for name, at in listens.items() if name in offered}

    def served_at(self, door: str = "redis") -> Address | None:
        """Return the address that this node advertises to clients of the front end `door`.

        Return None if that front end is off.  Also return None if the front end listens only on
        loopback, although peers reach this node over the network.
        """
        if (at := self.listens().get(door)) is None:
            return None
        advertised = {"redis": self.advertise_redis} | self.advertise_doors
        if told := advertised.get(door):
            name = "advertise_doors" if door in self.advertise_doors else "advertise_redis"
            return self.address(name, told)
        peer = self.reached_at()
        if at.everywhere:
            return Address(peer.host, at.port)
        return None if at.here_only and not peer.here_only else at

    def etcd_retention(self) -> tuple[int, int] | None:
        """Return how much of etcd's history to keep, as (milliseconds, revisions).

        The limit is either a time or a number of revisions; the other value is 0.  None means that
        the setting is not given.  Raises ConfigError.
        """
        if not (text := str(self.etcd_auto_compaction_retention)):
            return None
        by_revision = self.etcd_auto_compaction_mode == "revision"
        if re.fullmatch(r"[0-9]{1,12}", text):
            return (0, int(text)) if by_revision else (int(text) * _UNITS_MS["h"], 0)
        part = r"([0-9]{1,9}(?:\.[0-9]+)?)(h|ms|m|s)"
        if by_revision or not re.fullmatch(f"(?:{part})+", text):
            wanted = "a number of revisions" if by_revision else "a time such as 1h30m, or hours"
            raise ConfigError(f"etcd_auto_compaction_retention: want {wanted}, not {text!r}")
        return math.ceil(sum(float(n) * _UNITS_MS[unit] for n, unit in re.findall(part, text))), 0

    def _check_reach(self) -> None:
        """Raise ConfigError if the other members could not reach this node at the peer address that
        it advertises.
        """
        others = [at for id, at in self.founders().items() if id != self.node]
        own = self.reached_at()
        if not others:
            return
        if own.everywhere or own.port == 0:
            raise ConfigError(
                f"peer: {own} is where this node listens, and not where others reach it: set "
                "advertise to its HOST:PORT as the others see it"
            )
        far = [at for at in others if not at.here_only]
        if own.here_only and far:
            raise ConfigError(
                f"{'advertise' if self.advertise else 'peer'}: nobody at {far[0]} reaches {own}: "
                "set advertise to this node's HOST:PORT as the others see it"
            )

    def _check_addresses(self) -> None:
        """Raise ConfigError if two members have the same address."""
        found: dict[Address, int] = {}
        for id, at in sorted(self.founders().items()):
            if (other := found.setdefault(at.numeric, id)) != id:
                raise ConfigError(
                    f"members: n{other} and n{id} are both at {at}: each has a peer address of "
                    "its own"
                )

    def _check_zookeeper(self) -> None:
        """Raise ConfigError if a limit of the ZooKeeper service is out of range."""
        shortest_ms = self.zookeeper_min_session_timeout_ms
        for setting, least, most in (
            ("zookeeper_max_request_bytes", 1 << 10, 32 << 20),  # half of a message between nodes
            ("zookeeper_min_session_timeout_ms", SHORTEST_TIMEOUT_MS, (1 << 31) - 1),
            ("zookeeper_max_session_timeout_ms", shortest_ms, (1 << 31) - 1),
        ):
            if not least <= getattr(self, setting) <= most:
                raise ConfigError(f"{setting}: want {least} to {most}")

    def check(self) -> None:
        """Raise ConfigError if the settings cannot work together."""
        if self.node < 1:
            raise ConfigError(f"node: {self.node} is not the number of a node: 1, 2, 3, ...")
        if not 0 < len(self.cluster) <= 64:
            raise ConfigError("cluster: want a name of 1 to 64 characters")
        if self.compare_ms and self.compare_ms < 100:
            raise ConfigError("compare_ms: want 100 or more, or 0")
        if self.timeout_ms < SHORTEST_TIMEOUT_MS:
            raise ConfigError(f"timeout_ms: want {SHORTEST_TIMEOUT_MS} or more")
        if not 0 < self.etcd_max_request_bytes <= LONGEST_ETCD_REQUEST:
            raise ConfigError(f"etcd_max_request_bytes: want 1 to {LONGEST_ETCD_REQUEST}")
        if not 0 <= self.cache_mb <= LARGEST_CACHE_MB:
            raise ConfigError(f"cache_mb: want 0 to {LARGEST_CACHE_MB}")
        if self.etcd_max_txn_ops < 1:
            raise ConfigError("etcd_max_txn_ops: want 1 or more")
        self.etcd_retention()
        if self.sql_memory_bytes and not 16 << 20 <= self.sql_memory_bytes < 1 << 63:
            raise ConfigError(f"sql_memory_bytes: want 0, or {16 << 20} or more")
        for setting in (name for name in self.__struct_fields__ if name.endswith("_quota_bytes")):
            if not 0 <= getattr(self, setting) < 1 << 63:
                raise ConfigError(f"{setting}: want a number of bytes, or 0 for the default")
        for setting in ("peer", "http") if self.redis == OFF else ("redis", "peer", "http"):
            self.address(setting, getattr(self, setting))
        for door in self.advertise_doors:
            if door not in self.listens():
                raise ConfigError(f"advertise_doors: {door} is none of the doors")
        self._check_zookeeper()
        self._check_addresses()
        self._check_reach()
        for door in self.listens():
            self.served_at(door)


def gathered(
    path: Path | None, environment: Mapping[str, str], flags: Mapping[str, Any]
) -> dict[str, tuple[Any, str]]:
    """Collect the settings from the file at `path`, the environment variables and the flags.

    Return a dict from each given setting's name to (value, source).  The source names the line of
    the file, the variable or the flag that set the value.  Raises ConfigError.
    """
    found: dict[str, tuple[Any, str]] = {}
    if path is not None:
        try:
            text = text_in(path.read_bytes(), "surrogateescape")
            found = {
                name: (value, f"{path}, line {_line(text, name)}")
                for name, value in _settings(text).items()
            }
        except OSError as error:
            raise ConfigError(f"{path}: {error.strerror}") from error
        except TextError as error:
            raise ConfigError(f"{path}, {error}") from error
        except tomllib.TOMLDecodeError as error:
            raise ConfigError(f"{path}: {error}") from error
    for field in Config.__struct_fields__:
        if (said := environment.get(variable := f"COMITIA_{field.upper()}")) is not None:
            found[field] = (pairs(said) if field in TABLES else said, variable)
    given = {name: value for name, value in flags.items() if value is not None}
    return found | {n: (value, f"--{n.replace('_', '-')}") for n, value in given.items()}


def load(
    path: Path | None,
    environment: Mapping[str, str],
    flags: Mapping[str, Any],
    frontends: Mapping[str, str] | None = None,
) -> Config:
    """Load a node's configuration from the TOML file at `path`, the environment variables and the
    command-line flags.

    Variables override the file, and flags override both.  A flag whose value is None is ignored.
    `frontends` are further entries of `doors`, from the flags of single front ends.

    Raises ConfigError, with the line number if the faulty setting is in the file.
    """
    found = gathered(path, environment, flags)
    try:
        # Not strict: variables are text, even if they contain numbers.
        config = msgspec.convert({name: v for name, (v, _) in found.items()}, Config, strict=False)
        for name, at in (frontends or {}).items():
            config.doors[name] = at if at == OFF else str(config.address(name, at))
        config.check()
    except (msgspec.ValidationError, ConfigError) as error:
        # The error is in the first setting that the text names.
        named = [name for name in re.findall(r"\w+", str(error)) if name in found]
        origin = found[named[0]][1] if named else ""
        where = f"{origin}: " if path is not None and origin.startswith(str(path)) else ""
        raise ConfigError(f"{where}{error}") from error
    return config


def _settings(text: str) -> dict[str, Any]:
    """Parse the TOML `text`, and return its settings.

    Raises TextError if it has invalid UTF-8 outside of comments.
    """
    for number, line in enumerate(text.split("\n"), 1):
        if why := undecoded(line.partition("#")[0]):
            raise TextError(f"line {number}: {why}")
    settings = tomllib.loads(text)
    for name, value in settings.items():  # within a string, "#" begins no comment
        if why := undecoded(json.dumps([name, value], ensure_ascii=False, default=str)):
            raise TextError(f"line {_line(text, name)}: {why}")
    return settings


def _line(text: str, name: str) -> int:
    """Return the number of the line that sets `name` in the TOML `text`; 1 if there is no such
    line.
    """
    begins = re.compile(rf"""\s*\[?\s*["']?{re.escape(name)}["']?\s*[].=]""")
    return next((n for n, line in enumerate(text.splitlines(), 1) if begins.match(line)), 1)


def passwords_in(path: str | Path, environment: Mapping[str, str]) -> tuple[str, ...]:
    """Return the passwords in the file at `path`, one per line; blank lines are skipped.

    If `path` is empty, return the password in COMITIA_PASSWORD, if any.  Raises ConfigError.
    """
    if not path or not str(path):
        password = environment.get("COMITIA_PASSWORD", "")
        if password and not any(map(_is_visible, password)):
            raise ConfigError("COMITIA_PASSWORD: white space is no password; set one, or unset it")
        return (password,) if password else ()
    try:
        lines = text_in(Path(path).read_bytes()).split("\n")
    except (OSError, TextError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"password_file: {path}: {reason}") from error
    found = tuple(line for line in lines if any(map(_is_visible, line)))
    if not found:
        raise ConfigError(f"password_file: {path}: it is empty; want the password, in one line")
    return found


def _is_visible(character: str) -> bool:
    return character.isprintable() and not character.isspace()


def invisible_in(passwords: Iterable[str]) -> str | None:
    """Return a warning if a password has characters that an editor does not show."""
    for number, password in enumerate(passwords, 1):
        if password != password.strip() or not password.isprintable():
            return (
                f"password {number} has white space at an end, or an invisible character, "
                "which clients must send too"
            )
    return None


def password_in(path: str | Path, environment: Mapping[str, str]) -> str | None:
    """Return the password that a client should send, or None if there is none.

    It is the first password in the file at `path` or, without a file, the one in COMITIA_PASSWORD.

    Raises ConfigError.
    """
    return next(iter(passwords_in(path, environment)), None)


def pairs(text: str) -> dict[str, str]:
    """Parse a list of the form `name=value,name=value` into a dict.  Raises ConfigError."""
    found: dict[str, str] = {}
    for pair in filter(None, text.split(",")):
        name, equals, value = pair.partition("=")
        if not equals:
            raise ConfigError(f"{pair!r}: want name=value")
        if found.setdefault(name.strip(), value.strip()) != value.strip():
            raise ConfigError(f"{name.strip()} is set twice, to different values: {text}")
    return found


def _number(name: str) -> int:
    digits = name.removeprefix("n")
    if not digits.isdecimal() or int(digits) < 1:
        raise ConfigError(f"members: {name!r} is not the number of a node")
    return int(digits)
