"""Counts the votes of a comparison."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence

from comitia.kernel import NodeId
from comitia.machines.contents import SCHEMA, USERS
from comitia.node.content_report import ServiceComparison, Verdict
from comitia.service.contents.messages import Digests, Vote

Quorum = Callable[[int], int]
"""Returns how many of so many voters must have the same contents for these to be right."""
NAMED_PARTS = 5


def majority(voters: int) -> int:
    """The `Quorum` for members that may be damaged, but do not lie."""
    return voters // 2 + 1


def witnesses(group: Collection[NodeId], votes: Mapping[NodeId, Vote]) -> int:
    """Return how many independent copies the members of `group` have.

    A member that has just installed a snapshot only repeats its source.  If it counted, a damaged
    leader and one new member would outvote the member that is right.
    """
    return len({votes[id].source or id for id in group if votes[id].source not in group})


def tally(
    service: str,
    own_id: NodeId,
    votes: Mapping[NodeId, Vote],
    voters: Collection[NodeId],
    learners: Collection[NodeId] = (),
    quorum: Quorum = majority,
) -> ServiceComparison:
    """Return the result for `service` at the member `own_id`.  Learners are judged, not counted."""
    members = sorted({*voters, *learners})
    quorum_size = quorum(len(voters))
    by_member = _comparable(service, own_id, votes, members)
    groups = [
        [id for id in by_member if by_member[id] == digests] for digests in by_member.values()
    ]
    # This member's group, or the first one if it has abstained.
    agreeing = next((group for group in groups if own_id in group), groups[0] if groups else [])
    verdict: Verdict
    if len(agreeing) == len(by_member):
        verdict = "agreed" if len({*by_member} & {*voters}) >= quorum_size else "unconfirmed"
    else:
        quorum_groups = {
            (*group,) for group in groups if witnesses({*group} & {*voters}, votes) >= quorum_size
        }
        verdict = "disputed"
        if len(quorum_groups) == 1:
            verdict, agreeing = "outvoted", [*quorum_groups.pop()]
    return ServiceComparison(
        verdict,
        votes[own_id].slot,
        tuple(agreeing),
        tuple(id for id in by_member if id not in agreeing),
        tuple(id for id in members if id not in by_member),
        differing_parts([*by_member.values()]),
    )


def _comparable(
    service: str, own_id: NodeId, votes: Mapping[NodeId, Vote], members: Sequence[NodeId]
) -> dict[NodeId, Digests]:
    """Return the members' digests in the format of the member `own_id`, or else of the first."""
    by_member = {id: d for id in members if id in votes and (d := votes[id].services.get(service))}
    return {
        id: d
        for id, d in by_member.items()
        if _same_format(d, by_member.get(own_id, by_member[min(by_member)]))
    }


def _same_format(one: Digests, other: Digests) -> bool:
    """Return whether the digests are comparable: their formats and common schemas are equal."""
    schemas = (name for name in one.parts if name.startswith(SCHEMA) and name in other.parts)
    return one.format == other.format and all(one.parts[n] == other.parts[n] for n in schemas)


def differing_parts(digests: Sequence[Digests]) -> tuple[str, ...]:
    """Return the first few names of the parts that are not the same in all `digests`."""
    others = [each for each in digests[1:] if each != digests[0]]
    names = {name for each in others for name, _ in each.parts.items() ^ digests[0].parts.items()}
    # `USERS` comes first, so that it is never cut off: its damage concerns all services.
    return tuple(sorted(names, key=lambda name: (name != USERS, name))[:NAMED_PARTS])
