"""A service that few members have, or none, spares the others and keeps its copies."""

import asyncio
from functools import partial
from pathlib import Path

import msgspec
import pytest
from changed_data import CASES, KEY, RIGHT, WRONG, change_redis, request
from replicated_logs import every_log
from scenario_helpers import roles, until

from comitia.cluster_sim.backups import restore_backup, take_backup
from comitia.cluster_sim.defects import defect
from comitia.kernel import Compact, DecodeError, replace
from comitia.machines.contents import USERS
from comitia.machines.multiplexer import services_of
from comitia.node.admin.status import NodeStatus
from comitia.node.snapshots import Snapshots
from comitia.node.state_repair import StateRepair
from comitia.node.storage import snapshots
from comitia.ops.cluster_health import assess_health
from comitia.service.contents.repair import Repair
from comitia.service.stalls.backlog import OMITTED
from comitia.service.stalls.replay import NO_COPY

pytestmark = pytest.mark.slow
REDIS, ETCD, SQL = CASES["redis"], CASES["etcd"], CASES["sql"]


def cases(*names):
    return pytest.mark.parametrize("case", [CASES[name] for name in names], ids=names)


def run(simulated, scenario, case=REDIS, **settings):
    simulated(scenario, seeds=1, **settings, **({"store": case.store} if case.store else {}))


def host_of(cluster, id):
    return cluster.members[id].server.host


def call(cluster, case, ids, *arguments):
    return request(case, cluster.targets(case.service, *ids), *arguments)


def other_than(case):
    return ETCD if case is SQL else SQL


@pytest.fixture
def lasting_damage(monkeypatch):
    """The scenarios only declare damage, so no examination may end the verdict."""
    monkeypatch.setattr(StateRepair, "acquit", lambda self, damage: None)


async def condemn(cluster, ids, service, where=()):
    async def report(id):
        host = host_of(cluster, id)
        host.repair.report(service, "a checksum is wrong", where)
        if service in ("sql", "couchdb"):  # as when their engines find damage
            host.application.stalls.stall(service, "a checksum is wrong")

    for id in ids:
        await cluster.machine(id).run(report(id))


async def forget_damage(cluster, *ids):
    for id in ids:
        (cluster.disk(id).directory / "damage").unlink()
        cluster.kill(id)
        cluster.start(id)
    members = [cluster.members[id] for id in ids]
    await until(lambda: all(m.server and m.server.host.application.reporters for m in members))


def without_trailing_log(submit, request):
    submit(replace(request, trailing=False) if isinstance(request, Compact) else request)


async def fill(cluster, *cases):
    """Write to the services, and let every member drop its whole log."""
    for case in cases:
        await call(cluster, case, (), "put", KEY, RIGHT)
    await drop_logs(cluster)
    return await roles(cluster)


async def drop_logs(cluster):
    await asyncio.sleep(1.5)
    hosts = cluster.hosts().values()
    slot = min(host.applied for host in hosts)
    for host in hosts:
        host.request = partial(without_trailing_log, host.request)
        host.snapshots.request_checkpoint()
    await until(lambda: all(host.snapshots.durable_slot >= slot for host in hosts))


async def health(cluster):
    decode = msgspec.json.Decoder(NodeStatus).decode
    found = {id: decode(await cluster.download(id, "/status")) for id in cluster.ids}
    return assess_health(found, {})


def lost_disk(case):
    async def scenario(cluster):
        other = other_than(case)
        *kept, lost = await fill(cluster, case, other)
        await condemn(cluster, cluster.ids, case.service)
        cluster.kill(lost)
        await cluster.replace(lost)
        new = max(cluster.ids)
        for _ in range(2):
            assert await call(cluster, other, [new], "get", KEY) == RIGHT
            await until(lambda: case.service in host_of(cluster, new).repair.damaged)
            assert host_of(cluster, new).snapshot_slot
            # Neither a later snapshot nor the loss of its record makes it serve an empty service.
            await forget_damage(cluster, new)
            assert case.service in host_of(cluster, new).application.unavailable
        for id in kept:  # no snapshot of theirs would overwrite the damaged files
            stored = b"".join(map(Path.read_bytes, cluster.disk(id).directory.glob("*/*.snapshot")))
            assert b"Fworking/" not in stored
        # The sender has kept its own copy: an operator accepts it, and the new member fetches it.
        await forget_damage(cluster, *kept)
        for id in cluster.ids:
            assert await call(cluster, case, [id], "get", KEY) == RIGHT

    return scenario


@pytest.mark.variants_in_ci("redis", "sql")
@cases("redis", "redis on disk", "zookeeper", "sql", "couchdb")
def test_a_lost_disk_is_replaced_without_the_damaged_service(simulated, lasting_damage, case):
    run(simulated, lost_disk(case), case)


@pytest.mark.variants_in_ci("raft")
@every_log
def test_every_protocol_sends_a_snapshot_without_a_service(simulated, lasting_damage, protocol):
    run(simulated, lost_disk(ETCD), protocol=protocol)


@pytest.mark.parametrize("fault", ["bad page", "missing files"])
def test_the_senders_files_serve_again_when_they_have_recovered(simulated, fault):
    async def scenario(cluster):
        *kept, lost = await fill(cluster, ETCD, SQL)
        cluster.kill(lost)
        originals = {}
        for id in kept:
            await cluster.stop(id)
            directory = cluster.disk(id).directory / "sql"
            originals[id] = {path: path.read_bytes() for path in directory.glob("*.sqlite")}
            cluster.start(id)
        await until(lambda: cluster.leader() and {*kept} <= cluster.hosts().keys())
        for id in kept:
            host = host_of(cluster, id)
            for path, data in originals[id].items():
                assert RIGHT in data
                if fault == "bad page":
                    path.write_bytes(data.replace(RIGHT, WRONG))
                else:
                    path.rename(path.with_suffix(".away"))
            cluster.machine(id).process.call_soon(
                host.application.stalls.stall, "sql", "to reopen it"
            )
            await asyncio.sleep(1)
            cluster.machine(id).process.call_soon(host.file_checks.request)
        await until(lambda: all(host_of(cluster, id).repair.withheld for id in kept))
        await asyncio.sleep(5)  # a damaged service runs again meanwhile
        cluster.world.log.clear()
        await cluster.replace(lost)
        new = max(cluster.ids)
        assert await call(cluster, ETCD, [new], "get", KEY) == RIGHT
        assert not [line for line in cluster.world.log if "snapshot not taken" in line.text]
        await until(lambda: "sql" in host_of(cluster, new).repair.damaged)
        for id in kept:
            for path, data in originals[id].items():
                path.with_suffix(".away").unlink(missing_ok=True)
                path.write_bytes(data)
        for id in cluster.ids:
            assert await call(cluster, SQL, [id], "get", KEY) == RIGHT

    run(simulated, scenario)


def test_no_peer_takes_its_own_files_for_those_of_the_sender(simulated, monkeypatch):
    acquit = StateRepair.acquit
    monkeypatch.setattr(StateRepair, "acquit", lambda self, damage: None)
    # As when the sender's verdict ends between its snapshot and the transfer.
    monkeypatch.setattr(Snapshots, "_outgoing_directory", lambda self, slot: self._directory)

    async def scenario(cluster):
        *kept, lagging = await fill(cluster, ETCD, SQL)
        await cluster.stop(lagging)
        await call(cluster, SQL, kept, "put", KEY, b"7")
        await drop_logs(cluster)
        await condemn(cluster, kept, "sql")
        cluster.start(lagging)
        await until(lambda: lagging in cluster.hosts() and host_of(cluster, lagging).repair.damaged)
        assert host_of(cluster, lagging).repair.damaged["sql"].reason == NO_COPY
        StateRepair.acquit = acquit
        for id in cluster.ids:
            assert await call(cluster, SQL, [id], "get", KEY) == b"7"

    run(simulated, scenario)


def test_a_stored_snapshot_with_wrong_data_is_not_sent_as_it_is(simulated, lasting_damage):
    async def scenario(cluster):
        await call(cluster, REDIS, (), "put", KEY, RIGHT)
        await cluster.wait_until_caught_up()
        for host in cluster.hosts().values():
            change_redis(host.application.machine)
        *_, lost = await fill(cluster, ETCD)
        await condemn(cluster, cluster.ids, "redis")
        cluster.kill(lost)
        await cluster.replace(lost)
        new = max(cluster.ids)
        assert await call(cluster, ETCD, [new], "get", KEY) == RIGHT
        directory, slot = cluster.disk(new).directory, host_of(cluster, new).snapshot_slot
        stored = snapshots.snapshot_path(directory / "snapshots", slot).read_bytes()
        assert OMITTED in stored and WRONG not in stored
        directories = [cluster.disk(id).directory / "repair/partial" for id in cluster.ids]
        assert any(map(Path.exists, directories))
        await until(lambda: not any(map(Path.exists, directories)))
        await forget_damage(cluster, *{*cluster.ids} - {new})
        await call(cluster, REDIS, [new], "get", KEY)

    run(simulated, scenario, compare_ms=0)


def test_a_new_member_gets_everything_if_one_voter_has_it(simulated, lasting_damage, monkeypatch):
    monkeypatch.setattr(Repair, "run", lambda self: asyncio.Event().wait())

    async def scenario(cluster):
        leader, _, lost = await fill(cluster, ETCD)
        await condemn(cluster, [leader], "etcd")
        cluster.kill(lost)
        await cluster.replace(lost)
        assert await call(cluster, ETCD, [max(cluster.ids)], "get", KEY) == RIGHT

    run(simulated, scenario)


def test_the_leader_keeps_the_only_member_that_serves_a_service(simulated):
    async def scenario(cluster):
        await call(cluster, ETCD, (), "put", KEY, RIGHT)
        intact, *others = await roles(cluster)
        assert (await health(cluster)).tolerates == 1
        with defect(cluster, others, "etcd"):
            await call(cluster, ETCD, [intact], "put", b"poison", RIGHT)
            await until(lambda: host_of(cluster, intact).copies.holders("etcd") == {intact})
            assessed = await health(cluster)
            assert assessed.tolerates == 0 and f"only at n{intact}" in str(assessed.notes)
            metrics = await cluster.download(intact, "/metrics")
            assert b'comitia_intact_copies{service="etcd"} 1.0' in metrics
            assert b"comitia_failures_tolerated 0.0" in metrics
            for learners in ([], [intact]):
                with pytest.raises(OSError, match="--without etcd"):
                    await cluster.admin(
                        intact, "/members", {"voters": others, "learners": learners}
                    )
            change = {"commit": f"n{intact} * n{others[0]}"}
            await cluster.admin(intact, "/quorums", change)  # no quorum had it before, either
            await cluster.admin(intact, "/quorums", {"commit": None})
            change = {"voters": others, "learners": [intact], "without": ["etcd"]}
            await cluster.admin(intact, "/members", change)

    run(simulated, scenario)


@cases("redis", "redis on disk", "etcd", "couchdb")
def test_a_backup_without_a_damaged_service_restores_the_others(simulated, lasting_damage, case):
    async def scenario(cluster):
        for each in (case, SQL):
            await call(cluster, each, (), "put", KEY, RIGHT)
        await condemn(cluster, cluster.ids, case.service)
        await asyncio.sleep(1.5)
        assert (await health(cluster)).tolerates == 0
        assert await take_backup(cluster, 2) is None
        assert await take_backup(cluster, 2, without=["zookeeper"]) is None
        await restore_backup(cluster, await take_backup(cluster, 2, without=[case.service]))
        assert await call(cluster, SQL, (), "get", KEY) == RIGHT
        await call(cluster, case, (), "put", KEY, b"7")
        assert await call(cluster, case, (), "get", KEY) == b"7"

    run(simulated, scenario, case)


def test_wrong_users_cannot_be_left_out(simulated, lasting_damage):
    async def scenario(cluster):
        _, odd, _ = await roles(cluster)
        await condemn(cluster, [odd], "redis", (USERS,))
        assert "users" in host_of(cluster, odd).snapshots.compaction.copy_refusal(["redis"])
        assert "no service sqlite" in host_of(cluster, odd).snapshots.compaction.copy_refusal(
            ["sqlite"]
        )
        await until(lambda: host_of(cluster, odd).repair.record.repaired)

    run(simulated, scenario)


def test_a_version_that_does_not_know_the_omission_cannot_restore_it(simulated):
    async def scenario(cluster):
        await cluster.wait_until_healthy()
        for machine in services_of(host_of(cluster, 1).application.machine).values():
            with pytest.raises(DecodeError):
                machine.restore([OMITTED])

    run(simulated, scenario)
