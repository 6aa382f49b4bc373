"""Unreadable, damaged and outvoted data are examined again; in virtual time."""

import asyncio
import json

import pytest
from changed_data import CASES, KEY, RIGHT, WRONG, change_files, change_redis, request
from scenario_helpers import roles, until

from comitia import protocols
from comitia.clients.errors import IndeterminateOutcome, RequestRefused
from comitia.cluster_sim.backups import take_backup
from comitia.cluster_sim.faults import TROUBLES
from comitia.cluster_sim.plan import ClusterSettings, draw_plan
from comitia.cluster_sim.run import run
from comitia.engine.messages import encode
from comitia.engine.sql.database import SqlDatabase
from comitia.machines.contents import USERS
from comitia.system import disk

pytestmark = pytest.mark.slow
REDIS, SQL, COUCHDB = CASES["redis"], CASES["sql"], CASES["couchdb"]
with_pages = pytest.mark.parametrize("case", [SQL, COUCHDB], ids=["sql", "couchdb"])
with_files = pytest.mark.parametrize("name", ["sql", "couchdb", "redis on disk"])


def settings_of(case):
    if case.store:
        pytest.importorskip("rocksdict")
    return {"store": case.store} if case.store else {}


async def call(cluster, case, ids, method, *arguments):
    return await request(case, cluster.targets(case.service, *ids), method, *arguments)


async def prepare(cluster, case):
    """Store the value in the main files of all members, and let them take a checkpoint."""
    await call(cluster, case, (), "put", KEY, RIGHT)
    await asyncio.sleep(3)
    await check_files(cluster, cluster.ids)
    await call(cluster, case, (), "put", b"later", b"1")
    for host in cluster.hosts().values():
        host.snapshots.request_checkpoint()
    await until(lambda: all(host.snapshots.durable_slot for host in cluster.hosts().values()))
    return await roles(cluster)


async def check_files(cluster, ids):
    hosts = cluster.hosts()
    await asyncio.gather(
        *(cluster.machine(id).run(hosts[id].file_checks.check_now()) for id in ids)
    )


def files_of(cluster, id, case):
    return cluster.disk(id).directory / case.service


def findings(cluster):
    hosts = cluster.hosts().items()
    return {id: each.finding for id, host in hosts for each in host.repair.damaged.values()}


def ended(cluster):
    """Return how the last verdict of each member has ended."""
    return {
        id: "acquitted" if each.acquitted else "repaired"
        for id, host in cluster.hosts().items()
        for each in host.repair.record.repaired
    }


async def all_serve(cluster, case, ids=None):
    for id in ids or cluster.ids:
        assert await call(cluster, case, [id], "get", KEY) == RIGHT
    await until(lambda: not findings(cluster))


async def is_refused(cluster, case, id):
    with pytest.raises((RequestRefused, IndeterminateOutcome)):
        await case.client(cluster.targets(case.service, id)).get(KEY)
    return True


@with_files
@pytest.mark.parametrize(("count", "lasts_s"), [(1, 2), (3, 2), (3, 40)])
def test_read_errors_that_pass_only_stall_a_service(simulated, name, count, lasts_s):
    case = CASES[name]

    async def scenario(cluster):
        ids = (await prepare(cluster, case))[:count]
        for id in ids:
            cluster.disk(id).read_failures = 1
        await check_files(cluster, ids)
        await cluster.compare_contents(ids[0])
        await asyncio.sleep(lasts_s)
        assert all(case.service in cluster.hosts()[id].application.stalls.reports for id in ids)
        for id in ids:
            cluster.disk(id).read_failures = 0
        await all_serve(cluster, case)
        assert not ended(cluster)

    simulated(scenario, seeds=1, **settings_of(case))


@with_pages
def test_files_that_are_missing_everywhere_for_a_while_only_stall_a_service(simulated, case):
    async def scenario(cluster):
        await prepare(cluster, case)
        paths = [files_of(cluster, id, case) / "main.sqlite" for id in cluster.ids]
        for path in paths:
            path.rename(path.with_name("away"))
        await check_files(cluster, cluster.ids)
        await asyncio.sleep(20)
        assert await is_refused(cluster, case, 1) and not findings(cluster)
        assert not await take_backup(cluster, 1)
        assert await take_backup(cluster, 1, without=[case.service])
        for path in paths:
            path.with_name("away").rename(path)
        await all_serve(cluster, case)
        assert not ended(cluster)

    simulated(scenario, seeds=1)


@with_pages
@pytest.mark.parametrize("count", [1, 2])
def test_files_that_stay_missing_are_fetched_from_a_member_that_has_them(simulated, case, count):
    async def scenario(cluster):
        ids = (await prepare(cluster, case))[:count]
        for id in ids:
            (files_of(cluster, id, case) / "main.sqlite").unlink()
        await check_files(cluster, ids)
        await until(lambda: "unreadable" in findings(cluster).values())
        await all_serve(cluster, case)
        assert ended(cluster) == dict.fromkeys(ids, "repaired")

    simulated(scenario, seeds=1)


def test_a_sector_that_no_restart_reads_is_repaired_if_it_stays_unreadable(simulated):
    async def scenario(cluster):
        odd = (await prepare(cluster, SQL))[1]
        pread = disk.pread

        def failing(fd, size, offset):
            data = pread(fd, size, offset)
            is_victim = cluster.world.running.machine is cluster.machine(odd)
            if (
                is_victim
                and RIGHT in data
                and not (cluster.disk(odd).directory / "damaged").exists()
            ):
                raise OSError(5, "Input/output error")
            return data

        disk.pread = failing  # the run has a process of its own
        await check_files(cluster, [odd])
        await until(lambda: ended(cluster) == {odd: "repaired"})
        assert cluster.hosts()[odd].repair.record.repaired[0].finding == "unreadable"

    simulated(scenario, seeds=1)


async def spoil(cluster, case, ids):
    for id in ids:
        assert change_files(files_of(cluster, id, case))
    await check_files(cluster, ids)
    assert findings(cluster) == dict.fromkeys(ids, "checksum")


@with_pages
def test_one_intact_copy_repairs_two_with_a_bad_page(simulated, case):
    async def scenario(cluster):
        ids = (await prepare(cluster, case))[:2]
        await spoil(cluster, case, ids)
        await all_serve(cluster, case)
        assert ended(cluster) == dict.fromkeys(ids, "repaired")

    simulated(scenario, seeds=1)


def test_the_checksums_of_a_bad_page_confirm_a_donor_while_the_third_member_is_down(simulated):
    async def scenario(cluster):
        donor, odd, away = await prepare(cluster, SQL)
        cluster.kill(away)
        await spoil(cluster, SQL, [odd])
        await all_serve(cluster, SQL, [donor, odd])
        assert ended(cluster) == {odd: "repaired"}

    simulated(scenario, seeds=1)


def test_the_checksums_of_two_damaged_members_outvote_other_pages(simulated):
    async def scenario(cluster):
        *ids, wrong = await prepare(cluster, SQL)
        contents = SqlDatabase.contents

        def other_pages(database):
            is_wrong = cluster.world.running.machine is cluster.machine(wrong)
            return iter([("pages", encode("other"))]) if is_wrong else contents(database)

        SqlDatabase.contents = other_pages  # the run has a process of its own
        await spoil(cluster, SQL, ids)
        await until(lambda: findings(cluster).get(wrong) == "outvoted")
        assert not ended(cluster)  # nobody has taken its copy
        SqlDatabase.contents = contents
        await all_serve(cluster, SQL)

    simulated(scenario, seeds=1)


@with_pages
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_bad_page_is_refused_until_an_operator_puts_one_file_right(simulated, case, nodes):
    async def scenario(cluster):
        first, *others = await prepare(cluster, case)
        await spoil(cluster, case, cluster.ids)
        await asyncio.sleep(40)
        assert await is_refused(cluster, case, first) and not ended(cluster)
        assert change_files(files_of(cluster, first, case), WRONG, RIGHT)
        await all_serve(cluster, case)
        assert ended(cluster) == {first: "acquitted"} | dict.fromkeys(others, "repaired")

    simulated(scenario, seeds=1, nodes=nodes)


def test_a_verdict_that_no_comparison_can_end_does_not_keep_the_members_hashing(simulated):
    async def scenario(cluster):
        first, *_ = await prepare(cluster, SQL)
        await spoil(cluster, SQL, cluster.ids)
        await asyncio.sleep(10)
        comparison = cluster.hosts()[first].application.contents.comparison
        count = comparison.count
        await asyncio.sleep(40)
        assert comparison.count == count
        assert change_files(files_of(cluster, first, SQL), WRONG, RIGHT)
        await all_serve(cluster, SQL)

    simulated(scenario, seeds=1, compare_ms=0)


def test_wrong_users_close_all_services_of_a_member_that_was_damaged_before(simulated):
    async def scenario(cluster):
        _, odd, _ = await roles(cluster)
        host = cluster.hosts()[odd]

        async def report():
            host.repair.report("redis", "a checksum is wrong")
            host.repair.report("redis", "its contents differ", (USERS,), "outvoted")
            return host.application.unavailable, host.snapshots.compaction.copy_refusal(["redis"])

        unavailable, refusal = await cluster.machine(odd).run(report())
        assert "etcd" in unavailable and "users" in refusal
        await until(lambda: ended(cluster))

    simulated(scenario, seeds=1)


@with_files
def test_the_verdict_that_an_older_version_stored_after_a_read_error_ends(simulated, name):
    case = CASES[name]
    damage = {"service": case.service, "reason": "the disk cannot read offset 0", "found_ms": 1}
    stored = json.dumps({"damaged": {case.service: damage | {"kept": "damaged/old"}}}).encode()

    async def scenario(cluster):
        for id in await prepare(cluster, case):
            (cluster.disk(id).directory / "damage").write_bytes(stored)
            cluster.kill(id)
        for id in cluster.ids:
            cluster.start(id)
        await all_serve(cluster, case)
        assert ended(cluster) == dict.fromkeys(cluster.ids, "acquitted")

    simulated(scenario, seeds=1, compare_ms=0, **settings_of(case))


def test_an_outvoted_member_serves_again_once_a_majority_agrees_with_it(simulated):
    async def scenario(cluster):
        sound, odd, away = await prepare(cluster, REDIS)
        change_redis(cluster.hosts()[odd].application.machine)
        cluster.hosts()[odd].repair.report("redis", "its contents differ", finding="outvoted")
        cluster.kill(away)
        await asyncio.sleep(10)
        assert await is_refused(cluster, REDIS, odd)
        assert not cluster.hosts()[sound].repair.record.disputed
        await call(cluster, REDIS, [sound], "put", KEY, RIGHT)
        await all_serve(cluster, REDIS, [odd])
        assert ended(cluster) == {odd: "acquitted"}

    simulated(scenario, seeds=1, compare_ms=1000)


def test_outvoted_data_do_not_help_to_outvote_the_member_that_is_right(simulated):
    async def scenario(cluster):
        sound, odd, second = await prepare(cluster, REDIS)
        for id in (odd, second):
            change_redis(cluster.hosts()[id].application.machine)
        cluster.hosts()[odd].repair.report("redis", "its contents differ", finding="outvoted")
        await asyncio.sleep(10)
        assert findings(cluster) == {odd: "outvoted"} and not ended(cluster)
        await call(cluster, REDIS, [sound], "put", KEY, RIGHT)
        await all_serve(cluster, REDIS)

    simulated(scenario, seeds=1, compare_ms=1000)


@pytest.mark.parametrize("trouble", TROUBLES)
def test_a_trouble_of_several_members_passes_without_an_operator(trouble):
    settings = ClusterSettings(faults=(trouble,), service="couchdb", nodes=3, seconds=1)
    # With most seeds the hang holds up the event loop too, which then has nothing left to report.
    # With some, a full disk stops the log before it can stall a service.
    plan = draw_plan({"disk-hang": 4, "no-space": 2}.get(trouble, 1), settings)
    (fault,) = plan.faults
    result = run(protocols.load("raft"), plan._replace(faults=(fault._replace(lasts_s=3),)))
    assert result.violation is None
    assert result.marks.get("wal.disk-hangs" if trouble == "disk-hang" else "stall.ended")


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_write_ahead_log_that_is_damaged_everywhere_is_never_cut_short(simulated, nodes):
    async def scenario(cluster):
        await call(cluster, COUCHDB, (), "put", KEY, RIGHT)
        await call(cluster, COUCHDB, (), "put", b"later", b"1")
        await asyncio.sleep(1)
        await spoil(cluster, COUCHDB, cluster.ids)
        await asyncio.sleep(20)
        assert await is_refused(cluster, COUCHDB, 1) and not ended(cluster)
        assert change_files(files_of(cluster, 1, COUCHDB), WRONG, RIGHT)
        await all_serve(cluster, COUCHDB)

    simulated(scenario, seeds=1, nodes=nodes)
