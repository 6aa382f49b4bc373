"""Admission: which nodes may take part, given what their logs cannot tell about lost or copied
disks.

A protocol is safe as long as every member remembers what it promised.  A member whose disk was
lost, or replaced by an older copy, has forgotten its promises, and its log does not show it.  The
other members can tell:

- Each data folder draws a `disk` id at its first start; each cluster has an id, which follows from
  the disks of its founders.
- When two members connect, and then once per second, each tells the other its identity and how far
  its log has been written (`mark`).  Each remembers what the others said.  A node that returns
  under a known number with another disk, or without a part of its former log, is refused by name.
- A mark alone is not enough: a node that runs on an older copy writes to its log as well, and would
  soon pass the mark that the others remember.  So each process draws an id (`Incarnation`), and a
  returning node lists the processes that wrote its log: the one that the others know must be among
  them.
- A cluster is founded by all its founders or not at all: a founder is `ready` when all have met the
  same disks, and takes part when all are ready.  So members that have lost their disks can never
  start a new cluster beside a survivor that still has the data.

In protocols that tolerate lying members, and so forgetful ones, a member that has lost its disk
rejoins under its old number.  With an empty disk it first `asks` the others which disk they know
under that number.  If it was another one, the member declares that its own disk comes `after` it:
the others then admit the new disk and refuse the lost one.

One case cannot be detected: members that have heard nothing of a disk since it was copied, neither
from its owner nor from another member, take the older copy for the disk itself.

Hosts keep `DiskIdentity` on disk and carry `Introduction`s; simulated hosts use the same class.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from hashlib import blake2b

from comitia.kernel.message import Record, replace
from comitia.kernel.node import NodeId

InitialMembers = tuple[tuple[NodeId, bytes], ...]
"""Members with the ids of their disks, in order."""


class Disk(Record):
    """The disk of another member, as this member knows it."""

    id: bytes
    mark: int = 0
    """The length of the log as last reported.  It grows with every record and never shrinks."""
    life: bytes = b""
    """The id of the process that wrote the log last."""


class Incarnation(Record):
    """One process that wrote a log."""

    id: bytes
    since: int
    """The length of the log when the process started."""


class SourceCluster(Record):
    """A cluster whose data this cluster was made from."""

    id: bytes
    name: str
    lost: bool = False
    """Whether that cluster was given up: its members must then not serve beside this cluster."""


MAX_INCARNATIONS = 50
"""The number of latest lives that a member remembers and sends to others."""


class DiskIdentity(Record):
    """The identity and the knowledge of others that a member keeps beside its log."""

    disk: bytes
    """Drawn at the first start of the data folder."""
    cluster: bytes = b""
    """The cluster's id; empty before it is founded or joined."""
    settled: bool = True
    """False for data older than cluster ids: members then agree on the smallest id drawn."""
    founders: InitialMembers = ()
    """The founders with which this founder is ready; it never agrees to others."""
    known: tuple[tuple[NodeId, Disk], ...] = ()
    """The disks of members, in order; this one is among them only when it is an older copy."""
    lives: tuple[Incarnation, ...] = ()
    """The processes that wrote this log, the present one last."""
    number: NodeId = 0
    """The number given to this member when its configured number was lost with a disk, ..."""
    instead_of: NodeId = 0
    """... and that lost number; 0 where the configuration holds."""
    after: tuple[bytes, ...] = ()
    """The disks that this member had before and has lost, in protocols that let it rejoin."""
    origins: tuple[SourceCluster, ...] = ()
    """The clusters whose data this one was made from, the latest first."""


def without_marks(identity: DiskIdentity) -> tuple[object, ...]:
    """Return the part of `identity` that must be on disk before this member sends anything more.

    The marks of others' logs are left out, because they change with every record.
    """
    known = tuple((id, disk.id) for id, disk in identity.known)
    return identity.disk, identity.cluster, identity.settled, identity.founders, known


class Introduction(Record):
    """The description of itself that a member sends to others."""

    disk: Disk
    cluster: bytes = b""
    settled: bool = True
    founding: bool = False
    """Whether this member waits for its cluster to be founded."""
    founders: InitialMembers = ()
    """The founders this member has met, itself included; empty until it has met them all."""
    ready: bool = False
    known: tuple[tuple[NodeId, Disk], ...] = ()
    lives: tuple[Incarnation, ...] = ()
    after: tuple[bytes, ...] = ()
    asks: bool = False
    """Whether this member waits to learn if it took part before, and takes no part until then."""


class PeerRefusal(Record):
    """Why two nodes do not talk to each other."""

    reason: str
    outdated: NodeId = 0
    """The member that must stop, because it runs on an older copy of its disk."""


def cluster_id(name: str, founders: InitialMembers) -> bytes:
    """Return the id of the cluster that these disks found: the same wherever it is computed."""
    digest = blake2b(name.encode(), digest_size=16)
    for id, disk in founders:
        digest.update(id.to_bytes(8, "big") + disk)
    return digest.digest()


def short(id: bytes) -> str:
    """Return the form of `id` that people see."""
    return id.hex()[:8] or "none"


class Admission:
    """One member's view of which nodes may take part."""

    def __init__(
        self, id: NodeId, name: str, identity: DiskIdentity, founders: Collection[NodeId] = ()
    ) -> None:
        """`founders` are those named in the configuration if this node is among them.

        Otherwise there are none, and the node joins the first cluster it meets.
        """
        self.id, self.name, self.identity = id, name, identity
        self.mark = 0
        """The durable length of this member's own log."""
        self.asks = False
        """Does this member wait to learn whether it had another disk before?"""
        self.members = frozenset(founders)
        """Voters and learners, as far as this member knows."""
        self._founders = frozenset(founders) if not identity.cluster else frozenset()
        self._dialled: dict[NodeId, bytes] = {}  # the disks of founders found at their addresses
        self._heard: dict[NodeId, Introduction] = {}
        self._found()

    def start(self, mark: int, life: bytes) -> PeerRefusal | None:
        """This process, which drew `life`, begins with a log that ends at `mark`.

        Return a refusal if another member has already reported this disk as an older copy.
        """
        refusal = _contradiction(self.id, self.introduction(), dict(self.identity.known))
        if refusal is not None:
            return refusal
        self.mark = mark
        lives = (*self.identity.lives, Incarnation(life, mark))[-MAX_INCARNATIONS:]
        self.identity = replace(self.identity, lives=lives)
        return None

    @property
    def founding(self) -> bool:
        """Whether this member must wait: its cluster is not founded."""
        return bool(self._founders) and not self.identity.cluster

    @property
    def missing(self) -> list[NodeId]:
        """The founders that this member still waits for, while `founding`."""
        ready = [
            id
            for id, intro in self._heard.items()
            if intro.ready and intro.founders == self.identity.founders != ()
        ]
        return sorted(self._founders - {self.id, *ready})

    @property
    def disagreeing(self) -> tuple[NodeId, list[NodeId], list[NodeId]] | None:
        """A founder with another list, while `founding`: its id, its founders, and ours."""
        for id, intro in self._heard.items():
            named = [founder for founder, _ in intro.founders]
            if intro.founding and named and set(named) != self._founders:
                return id, named, sorted(self._founders)
        return None

    def introduction(self) -> Introduction:
        """Return what this member tells others about itself now."""
        identity = self.identity
        return Introduction(
            Disk(identity.disk, self.mark, identity.lives[-1].id if identity.lives else b""),
            identity.cluster,
            identity.settled,
            self.founding,
            identity.founders or self._met(),
            bool(identity.founders),
            identity.known,
            identity.lives,
            identity.after,
            self.asks,
        )

    def refusal(
        self, peer: NodeId, intro: Introduction, dialled: bool = False
    ) -> PeerRefusal | None:
        """Return why this member refuses to talk to `peer`, which sent `intro`; None if it accepts
        it.

        If `dialled`, this member reached `peer` at its configured address; otherwise the caller
        only claims to be `peer`.
        """
        mine = self.identity
        if (
            not dialled
            and self.founding
            and self._dialled.get(peer, intro.disk.id) != intro.disk.id
        ):
            return PeerRefusal(
                f"two nodes say that they are n{peer}: one of them has a wrong number, or wrong "
                "addresses among its members"
            )
        both = mine.cluster and intro.cluster and mine.settled and intro.settled
        if both and mine.cluster != intro.cluster:
            return PeerRefusal(
                f"n{peer} and n{self.id} belong to different clusters, {short(intro.cluster)} and "
                f"{short(mine.cluster)}: one of them has a wrong address among its members"
            )
        own = self.introduction()
        here = _contradiction(peer, intro, dict(mine.known))
        there = _contradiction(self.id, own, dict(intro.known))
        if here or there:
            return here or there
        for one, its, other, others in ((peer, intro, self.id, own), (self.id, own, peer, intro)):
            if its.founding and others.cluster and its.founders != others.founders:
                return PeerRefusal(
                    f"n{one} has an empty disk and is to found a cluster, and n{other} has the "
                    f"data of one: if n{one} lost its disk, replace it: comitia members replace "
                    f"n{one}; if it is new, start it under a new number that is not among --members"
                )
        return None

    def met(self, peer: NodeId, intro: Introduction, dialled: bool = False) -> None:
        """Note `intro` from `peer`, which was accepted; `dialled` if reached at its address."""
        self._heard[peer] = intro
        if dialled and peer in self._founders and intro.founding:
            self._dialled[peer] = intro.disk.id
        if self.founding:
            self._found()
        else:
            self._agree(intro)
        if self.identity.cluster and intro.cluster == self.identity.cluster:
            # A node that is not yet a member has promised nothing; one that peers know was one.
            itself = [(peer, intro.disk)] if peer in self.members or self._knows(peer) else []
            self._remember([*itself, *intro.known], intro.after)
            self._settle()

    def outdated(self, intro: Introduction) -> None:
        """The sender of `intro` knows more of this disk than it holds: the disk is an older copy.

        This member remembers that, since a copy restarted often enough would outlast
        `MAX_INCARNATIONS`.
        """
        newer = dict(intro.known)[self.id]
        known = {**dict(self.identity.known), self.id: newer}
        self.identity = replace(self.identity, known=tuple(sorted(known.items(), key=_number)))

    def lacks(self, known: Disk) -> bool:
        """Does `known`, a record of this member's disk, show another or a newer disk?"""
        return _contradiction(self.id, self.introduction(), {self.id: known}) is not None

    def _knows(self, peer: NodeId) -> bool:
        return any(id == peer for id, _ in self.identity.known)

    def _met(self) -> InitialMembers:
        """Return the disks of all founders, or nothing until this member has met them all."""
        disks = {**self._dialled, self.id: self.identity.disk}
        return tuple(sorted(disks.items())) if disks.keys() == self._founders else ()

    def _found(self) -> None:
        """Take the next step in founding the cluster that the other founders' progress allows."""
        if not self._founders:
            return
        others = [self._heard.get(id) for id in sorted(self._founders - {self.id})]
        for intro in filter(None, others):
            founded = self.identity.founders and intro.cluster == self._cluster()
            if founded and intro.founders == self.identity.founders:
                self._begin()
                return
        met = self._met()
        alike = all(intro is not None and intro.founders == met for intro in others)
        if not self.identity.founders and met and alike:
            self.identity = replace(self.identity, founders=met)
        if self.identity.founders and all(
            intro is not None and intro.ready and intro.founders == self.identity.founders
            for intro in others
        ):
            self._begin()

    def _cluster(self) -> bytes:
        return cluster_id(self.name, self.identity.founders)

    def _begin(self) -> None:
        known = tuple((id, Disk(disk)) for id, disk in self.identity.founders if id != self.id)
        self.identity = replace(self.identity, cluster=self._cluster(), known=known)

    def _agree(self, intro: Introduction) -> None:
        """Join the sender's cluster, or settle on one id where the data are older than such ids."""
        mine = self.identity
        if not intro.cluster or intro.cluster == mine.cluster:
            return
        if not mine.cluster or (
            not mine.settled and (intro.settled or intro.cluster < mine.cluster)
        ):
            self.identity = replace(mine, cluster=intro.cluster, settled=intro.settled)

    def _settle(self) -> None:
        """The id stands once every member has it."""
        if not self.identity.settled:
            others = [self._heard.get(id) for id in self.members - {self.id}]
            if all(
                intro is not None and intro.cluster == self.identity.cluster for intro in others
            ):
                self.identity = replace(self.identity, settled=True)

    def _remember(
        self, disks: Collection[tuple[NodeId, Disk]], lost: Collection[bytes] = ()
    ) -> None:
        known = dict(self.identity.known)
        for id, disk in disks:
            old = known.get(id)
            if id == self.id:
                continue
            if old is None or old.id in lost or (old.id == disk.id and old.mark < disk.mark):
                known[id] = disk
        if len(known) != len(self.identity.known) or known != dict(self.identity.known):
            self.identity = replace(self.identity, known=tuple(sorted(known.items(), key=_number)))


def _number(item: tuple[NodeId, Disk]) -> NodeId:
    return item[0]


def _contradiction(
    id: NodeId, intro: Introduction, known: Mapping[NodeId, Disk]
) -> PeerRefusal | None:
    """Return why n`id`, which sent `intro`, contradicts what is known of it; None if it agrees."""
    old = known.get(id)
    if old is None or (old.id != intro.disk.id and (intro.asks or old.id in intro.after)):
        return None
    if old.id != intro.disk.id and not intro.cluster:
        return PeerRefusal(
            f"n{id} comes with an empty disk, and what n{id} of this cluster had promised is "
            f"forgotten; if its disk was lost, replace it: comitia members replace n{id}; if it is "
            "of another cluster, one of the two has a wrong address among its members"
        )
    if old.id != intro.disk.id:
        return PeerRefusal(
            f"n{id} has another disk than the n{id} of this cluster: its number is taken; "
            f"start it under a new one"
        )
    if _forgot(intro, old):
        return PeerRefusal(
            f"n{id} runs on an older copy of its disk and has forgotten what it promised since; "
            f"while a majority of the others serves, replace it: comitia members replace n{id}; "
            "else stop all, and make a new cluster of their data: comitia rescue",
            outdated=id,
        )
    return None


def _forgot(intro: Introduction, old: Disk) -> bool:
    """Does the log behind `intro` lack a part that its disk is known to have held (`old`)?"""
    lives = intro.lives
    if not old.life:
        return intro.disk.mark < old.mark
    for place, life in enumerate(lives):
        if life.id == old.life:
            # That process's writes are still there, as far as the later processes found them.
            return any(later.since < old.mark for later in lives[place + 1 :])
    return len(lives) < MAX_INCARNATIONS or lives[0].since < old.mark
