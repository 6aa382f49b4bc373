"""The variables of MultiPaxos.tla in the class `MultiPaxos`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from comitia.kernel.specification import Specification, number, one_by_one, text
from comitia.protocols.multipaxos.messages import PValue
from comitia.protocols.multipaxos.multipaxos import MultiPaxos
from comitia.quorums.table import minimal_quorums


def constants(nodes: Mapping[int, MultiPaxos]) -> dict[str, Any]:
    founders = next(iter(nodes.values())).configurations[0]
    return {
        "Acceptor": {*founders.voters},
        "Quorum": {*minimal_quorums(founders.quorum.reads)},
        "Ballot": int,
        "Slot": int,
        "Command": str,
    }


def variables(member: MultiPaxos, former: Mapping[str, Any]) -> dict[str, Any]:
    held, performed, decisions = member.accepted, former["performed"], former["decisions"]
    # A slot that is performed may hold a decision that this acceptor never accepted.
    accepted = {
        (number(p.ballot_num), p.slot, text(p.command.value))
        for p in held.slice(max(member.slot_out, held.first), held.last)
        if p is not None
    }
    if member.performed > len(performed):
        if held.first > len(performed) + 1:  # a snapshot has replaced the slots before
            performed = decisions[: held.first - 1]
        news = held.slice(len(performed) + 1, member.performed)
        performed += tuple(text(p.command.value) for p in news if isinstance(p, PValue))
    return {
        "ballotNum": number(member.ballot_num),
        "accepted": one_by_one(former["accepted"], former["accepted"] | accepted),
        "performed": one_by_one(former["performed"], performed),
        "decisions": one_by_one(decisions, max(decisions, performed, key=len)),
    }


SPECIFICATION = Specification(
    __package__,
    "MultiPaxos.tla",
    constants,
    variables,
    shared=frozenset({"decisions"}),
    spared=frozenset({"membership", "replace"}),
    watch=("configurations", "ballot_num", "accepted", "slot_out"),
)
