"""One cluster goes through thirty procedures in random order, and is never reset.

It begins with the latest release.  After each procedure it is HEALTHY, serves without any one
member, and has lost nothing that the clients of `comitia torture` have written meanwhile.  SEED
chooses the order and the protocol; `pytest -s` shows all that the operator types.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import ssl
import time
from collections.abc import Callable, Iterator

import manual
import pytest
from life_machines import Machine, Site
from life_operator import Operator
from releases import BEFORE_THIS_LEVEL, RELEASES, ROOT, source_of
from timeouts import steady_variables, wait

from comitia.clients.admin import credentials
from comitia.machines.cluster_state import LEVEL
from comitia.system.addresses import Address
from comitia.torture.runner import TorturePlan, TortureWorkload

pytestmark = [pytest.mark.slow, pytest.mark.campaign, pytest.mark.timeout(7200)]

SEED = int(os.environ.get("SEED", 0))
PROTOCOLS = ("raft", "multipaxos", "zab", "viewstamped")
CURRENT, LEVEL_OF_RELEASE = ROOT / "src", RELEASES[BEFORE_THIS_LEVEL].feature_level
MACHINES, REDIS_PORT = 8, 7001


class Life:
    """The procedures.  Each leaves what remains to be done to the advice of the status."""

    def __init__(self, operator: Operator) -> None:
        self.operator, self.rng, self.site = operator, operator.rng, operator.site
        self._release = operator.sources
        self._changes_of_version = [self.upgrade, self.go_back, self.upgrade, self.end_upgrade]

    def procedures(self) -> Iterator[Callable[[], None]]:
        """Yield all procedures in random order, each at a time at which it is possible."""
        left = [
            *4 * [self.change_version],
            *3 * [self.lose_disk, self.grow, self.shrink],
            *2 * [self.lose_machine, self.revert_disk, self.cut_power],
            *2 * [self.renew_certificates, self.change_authority, self.change_password],
            *(self.lose_disk_twice, self.let_lost_machine_return, self.back_up),
            *(self.swap_addresses, self.move),
        ]
        while left:
            left.remove(chosen := self.rng.choice([*filter(self._is_possible, left)]))
            yield chosen

    def _is_possible(self, procedure: Callable[[], None]) -> bool:
        size = len(self.operator.members)
        # After a replacement, the release refuses newcomers, or gives contradictory advice.
        newcomers = (self.grow, self.lose_machine, self.let_lost_machine_return, self.move)
        if procedure in (*newcomers, self.lose_disk_twice, self.revert_disk):
            return self.operator.sources == CURRENT and (procedure != self.grow or size < 5)
        if procedure == self.lose_disk and self.go_back in self._changes_of_version:
            # The release would rename the member, and refuse it at a newcomer that goes back.
            return self.operator.sources == CURRENT
        return procedure != self.shrink or size > 3

    def _victim(self) -> Machine:
        """Return a member whose data are about to be lost."""
        self.operator.damaged.add(machine := self.rng.choice(self.operator.members))
        self.operator.note(f"it hits {machine}")
        return machine

    # Accidents

    def lose_disk(self) -> None:
        self._victim().replace_disk()

    def lose_disk_twice(self) -> None:
        """The new disk fails as well, before the operator has replaced the member."""
        (machine := self._victim()).replace_disk()
        self.operator.start_and_wait(machine)
        machine.replace_disk()

    def lose_machine(self) -> None:
        self.operator.destroyed.add(machine := self._victim())
        self.site.network.plug(machine.number, False)
        machine.kill()

    def let_lost_machine_return(self) -> None:
        """A machine that was given up is repaired after all, and starts with its old data."""
        operator = self.operator
        self.lose_machine()
        (machine,) = operator.destroyed
        operator.make_healthy()
        self.site.network.plug(machine.number, True)
        operator.start(machine)
        operator.until("comitia status", "was removed", machine)
        operator.until("comitia status", "HEALTHY", operator.members[0])
        machine.stop()

    def revert_disk(self) -> None:
        """The snapshot is from the machine's first day, and so may precede its replacements."""
        (machine := self._victim()).revert_to_snapshot()
        self.operator.start(machine)

    def cut_power(self) -> None:
        members = self.operator.members
        for machine in members:
            machine.kill()
        for machine in members:
            machine.lose_unsynced_writes()
            self.operator.start(machine)

    # Members

    def grow(self) -> None:
        operator = self.operator
        newcomer = operator.new_machine(max(node["free"] for node in operator.status()["nodes"]))
        operator.start_and_wait(newcomer)
        operator.type(operator.about(newcomer, manual.line("comitia members add n4")))
        operator.members.append(newcomer)

    def shrink(self) -> None:
        machine = self.rng.choice(self.operator.members)
        name = self.operator.listed_names()[str(machine)]
        self.operator.type(manual.line("comitia members remove n4").replace("n4", f"n{name}"))
        machine.stop()
        self.operator.retire(machine)

    def move(self) -> None:
        """A node moves with its data to another machine, and so gets another host name."""
        operator = self.operator
        (machine := self.rng.choice(operator.members)).stop()
        target = operator.new_machine(operator.names[machine])
        target.copy(machine, operator.about(machine, "data/n4"))
        target.variables["COMITIA_ADVERTISE"] = f"{target}:7101"
        operator.start(target)
        operator.members.append(target)
        operator.retire(machine)

    def swap_addresses(self) -> None:
        """All members restart, and each gets the IP address that another had, as pods may."""
        for machine in self.operator.members:
            machine.stop()
        self.site.rotate_addresses(self.operator.members)
        for machine in self.operator.members:
            self.operator.start(machine)

    def back_up(self) -> None:
        commands = map(manual.line, ("comitia backup monday.backup", "comitia restore --dry-run"))
        self.operator.type("\n".join(commands))

    # Secrets

    def renew_certificates(self) -> None:
        self.operator.type("comitia tls init certs", self.operator.desk)
        self._distribute_certificates()

    def change_authority(self) -> None:
        operator = self.operator
        examples = "n1=127.0.0.1 n2=127.0.0.2 n3=127.0.0.3"
        nodes = " ".join(f"n{operator.names[machine]}={machine}" for machine in operator.members)
        for step in ("trust both", "new certificates", "remove the old"):
            commands = manual.marked(f"authority: {step}").replace(examples, nodes)
            operator.type(commands, operator.desk)
            operator.update_clients()
            self._distribute_certificates()
            time.sleep(5)  # as the manual says
            operator.make_healthy()
        self._restart_one_by_one()

    def _distribute_certificates(self) -> None:
        """Copy each member's directory, and wait until it presents the certificate in there."""
        self.operator.distribute("certs/ca.crt", "certs/n4")
        for machine in self.operator.members:
            wanted = (machine.home / self.operator.about(machine, "certs/n4/tls.crt")).read_text()
            at = (machine.address, REDIS_PORT)
            wait(lambda at=at, wanted=wanted: ssl.get_server_certificate(at) == wanted, "a reload")

    def change_password(self) -> None:
        operator = self.operator
        operator.type(manual.marked("password: add"), operator.desk)
        operator.distribute("password")
        hosts = " ".join(map(str, operator.members))
        check = manual.marked("password: check").replace("127.0.0.1 127.0.0.2 127.0.0.3", hosts)
        operator.until(check, "PONG\n" * len(operator.members), operator.desk)
        operator.update_clients()
        operator.type(manual.marked("password: remove"), operator.desk)
        operator.distribute("password")

    # Versions

    def change_version(self) -> None:
        change = self._changes_of_version.pop(0)
        self.operator.note(change.__name__)
        change()

    def upgrade(self) -> None:
        self.operator.sources = CURRENT
        self.operator.variables["COMITIA_FEATURE_LEVEL"] = str(LEVEL_OF_RELEASE)
        self._restart_one_by_one()
        assert self.operator.status()["feature_level"]["level"] <= LEVEL_OF_RELEASE

    def go_back(self) -> None:
        self.operator.sources = self._release
        del self.operator.variables["COMITIA_FEATURE_LEVEL"]
        self._restart_one_by_one()
        assert {node["version"] for node in self.operator.status()["nodes"]} == {
            RELEASES[BEFORE_THIS_LEVEL].version
        }

    def end_upgrade(self) -> None:
        del self.operator.variables["COMITIA_FEATURE_LEVEL"]
        self._restart_one_by_one()
        wait(lambda: self.operator.status()["feature_level"]["level"] == LEVEL, "the new level")

    def _restart_one_by_one(self) -> None:
        for machine in self.rng.sample(self.operator.members, len(self.operator.members)):
            self.operator.restart(machine)

    # What holds after each procedure

    def go_through(self, procedure: Callable[[], None]) -> None:
        operator = self.operator
        procedure()
        operator.make_healthy()
        for machine in operator.members:
            if not machine.snapshot.exists():
                machine.take_snapshot()

        stopped = self.rng.choice(operator.members)
        operator.note(f"stop {stopped}")
        self.rng.choice((stopped.stop, stopped.kill))()
        for machine in operator.members:
            if machine is not stopped:
                write = operator.about(machine, manual.line("redis-cli --tls"), example=2)
                operator.until(write, "OK", operator.desk)
        operator.start(stopped)
        operator.make_healthy()


async def live(life: Life, plan: TorturePlan) -> None:
    operator = life.operator
    workload = TortureWorkload(
        plan, lambda: [Address(machine.address, REDIS_PORT) for machine in operator.members]
    )
    results = workload.results
    for number, procedure in enumerate(life.procedures(), 1):
        operator.note(f"=== {number}: {procedure.__name__}")
        answered = results.answered
        await workload.run_during(asyncio.to_thread(life.go_through, procedure))
        assert results.violations == []
        assert results.answered > answered
    workload.check_histories()
    operator.note(f"{results.answered} answers, {results.unknown} unknown outcomes")
    assert results.violations == []


def test_a_cluster_stays_healthy_and_loses_nothing_through_thirty_procedures(tmp_path, monkeypatch):
    if not all(map(shutil.which, ("redis-cli", "openssl"))):
        pytest.skip("needs redis-cli and openssl")
    protocol = PROTOCOLS[SEED % len(PROTOCOLS)]
    print(f"SEED={SEED}: {protocol}; the nodes' logs are in {tmp_path}")
    plan = TorturePlan(
        protocol=protocol, nodes=3, seconds=0, seed=SEED, faults=(), data=tmp_path, pause_ms=2500
    )
    for name in ("tls", "password"):  # the operator sets them for the clients
        monkeypatch.setattr(credentials, name, getattr(credentials, name))
    with contextlib.ExitStack() as cleanup:
        site = Site(MACHINES, tmp_path, cleanup)
        variables = steady_variables(protocol) | {"COMITIA_PROTOCOL": protocol}
        operator = Operator(site, SEED, source_of(BEFORE_THIS_LEVEL, tmp_path), variables)
        operator.found()
        with site.network.visit(operator.desk.number):
            asyncio.run(live(Life(operator), plan))
        operator.type("comitia verify")
