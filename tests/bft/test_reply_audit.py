"""Replicas sign their replies, a client compares them, and the replicas judge its report."""

from __future__ import annotations

import pytest
from test_replica_service import CLIENT, Host

from comitia.bft.messages import ReplicaQuery, timestamp
from comitia.bft.reply_audit import ReplyAudit
from comitia.machines.exactly_once import MAX_KEPT
from comitia.protocols.pbft import make


def auditing_hosts() -> list[Host]:
    hosts = [Host(id) for id in (1, 2, 3, 4)]
    for host in hosts:
        host.node = make(host.node.id, (1, 2, 3, 4), audit_ms=1000)
    return hosts


def accused_after(hosts: list[Host]) -> list[int]:
    """Compare the last reply of each host, and return whom the first then accuses."""
    judge = hosts[0]
    audit = ReplyAudit(lambda payload: judge.service.application_message(CLIENT, payload))
    audit.expect(judge.told[-1].timestamp)
    assert len({host.told[-1].digest[:32] for host in hosts}) > 1
    for host in hosts:
        audit.add(host.node.id, host.told[-1], needed=2)
    for request in judge.service.requests():
        judge.node.on_request(request, None)
    return [each.replica for each in judge.node.evidence if judge.node.verifier.proves(each)]


def test_a_false_reply_is_proved_even_if_it_comes_last() -> None:
    hosts = auditing_hosts()
    for host in hosts:
        host.apply(1, b"INCRBY", b"k", b"666" if host is hosts[3] else b"1")
    assert accused_after(hosts) == [4]


def test_a_stale_read_is_no_false_reply() -> None:
    hosts = auditing_hosts()
    for host in hosts[:3]:
        host.apply(1, b"SET", b"k", b"1")
    for host in hosts:
        host.ask(ReplicaQuery(-1, [(b"GET", b"k")]))
    assert accused_after(hosts) == []


def test_a_tentative_reply_is_not_held_against_the_committed_ones() -> None:
    hosts = auditing_hosts()
    hosts[3].execute_tentatively(1, b"INCRBY", b"k", b"2")
    for host in hosts[:3]:
        host.apply(1, b"INCRBY", b"k", b"1")
    assert accused_after(hosts) == []


def test_a_reply_that_a_snapshot_has_omitted_is_no_false_reply() -> None:
    hosts = auditing_hosts()
    for host in hosts:
        host.apply(1, b"SET", b"k", bytes(2 * MAX_KEPT))
        host.apply(2, b"GET", b"k")
    hosts[3].service.restore(list(hosts[0].service.snapshot()))
    hosts[3].ask(ReplicaQuery(timestamp(1, 2)))
    assert accused_after(hosts) == []


@pytest.mark.heavy
def test_neither_reads_nor_restores_change_what_a_replica_attests() -> None:
    writes = (
        "HSET h a 1 b 2,SADD s x y z 1 2,ZADD z 1.5 a 2 b,RPUSH l a b,XADD x * a b,PFADD p a b,"
        "SET e 1 PX 900,SET k 1,DEL k,SET k 2,SPOP s,HGETALL h,SMEMBERS s,ZRANGE z 0 -1 WITHSCORES,"
        "ZSCORE z a,XRANGE x - +,LRANGE l 0 -1,RANDOMKEY,KEYS *,SCAN 0,INCR h,MEMORY USAGE h,"
        "OBJECT ENCODING s,OBJECT IDLETIME k,DUMP z,EVAL return(tostring({})) 0,TIME"
    )
    reads = (
        "RANDOMKEY,SRANDMEMBER s,PFCOUNT p,HSCAN h 0,SSCAN s 0,TOUCH k,GET e,EVAL_RO return(1) 0"
    )
    steady, disturbed, *_ = auditing_hosts()
    for sequence, write in enumerate(writes.split(","), 1):
        for host in (steady, disturbed):
            host.apply(sequence, *write.encode().split())
        disturbed.service.restore(list(disturbed.service.snapshot()))
        for read in reads.split(","):
            disturbed.ask(ReplicaQuery(-1, [read.encode().split()], 1500))
        again = disturbed.ask(ReplicaQuery(timestamp(1, sequence)))
        assert again.attestation.digest == steady.told[-1].attestation.digest, write
        assert list(disturbed.service.snapshot()) == list(steady.service.snapshot()), write
