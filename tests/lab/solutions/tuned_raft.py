"""A solution of the Raft lab in another style: one ticking timer, one class of messages, pre-vote,
a leader that checks its quorum, a no-op, batches, fast backup and ReadIndex.
"""

from comitia.kernel import Codec, Log, Map, Message, Node, Propose, Protocol, Read, View

PRE_VOTE = True
CHECK_QUORUM = True
NO_OP = True
EAGER = True
"""Whether entries leave at the end of the turn, or only with the next heartbeat."""
MAX_ENTRIES = 1
TICK_MS, BEAT_TICKS, MIN_TICKS = 25, 2, 8


class Rpc(Message):
    kind: str
    era: int
    index: int = 0
    index_era: int = 0
    ok: bool = False
    items: tuple[tuple[int, bytes], ...] = ()
    decided: int = 0
    probe: int = 0


class Peer(Node):
    stable = ("era", "ballot", "items")
    era: int = 0
    ballot: int = 0
    items: Log[tuple[int, bytes]] = Log()

    def __init__(self, id, voters):
        super().__init__(id)
        self.everyone, self.rest = voters, tuple(each for each in voters if each != id)
        self.mode, self.boss, self.backers = "follower", None, frozenset()
        self.decided = self.ticks = self.patience = self.probe = 0
        self.cursor = self.stored = self.probed = Map()
        self.waiting, self.dirty = (), False

    def era_at(self, index):
        return self.items[index][0] if index else 0

    def enough(self, nodes):
        return 2 * len({self.id, *nodes}) > len(self.everyone)

    def rewind(self, out):
        self.ticks, self.patience = 0, out.choose(range(MIN_TICKS, 2 * MIN_TICKS, 2))

    def on_start(self, out):
        self.rewind(out)
        out.set_timer("tick", (TICK_MS, TICK_MS))

    def on_timer(self, timer, out):
        out.set_timer("tick", (TICK_MS, TICK_MS))
        self.ticks += 1
        if self.mode != "leader":
            if self.ticks >= self.patience:
                self.run_for_office("pre-candidate" if PRE_VOTE else "candidate", out)
            return
        if self.ticks % BEAT_TICKS == 0:
            self.push_to_all(out)
        if self.ticks >= MIN_TICKS:
            if CHECK_QUORUM and not self.enough(self.backers):
                self.submit_to(None, out)
            self.ticks, self.backers = 0, frozenset()

    def run_for_office(self, mode, out):
        self.rewind(out)
        self.mode, self.boss, self.backers = mode, None, frozenset()
        if mode == "candidate":
            self.era, self.ballot = self.era + 1, self.id
        kind, era = ("vote?", self.era) if mode == "candidate" else ("poll?", self.era + 1)
        out.broadcast(self.rest, Rpc(kind, era, self.items.last, self.era_at(self.items.last)))

    def submit_to(self, boss, out):
        if self.mode == "leader":
            self.rewind(out)
        for _, _, read in self.waiting:
            out.refuse(read, "deposed")
        self.mode, self.boss, self.waiting, self.dirty = "follower", boss, (), False

    def on_message(self, src, rpc, out):
        current = (rpc.index_era, rpc.index) >= (self.era_at(self.items.last), self.items.last)
        if rpc.kind == "poll?":
            loyal = self.mode == "leader" or (self.boss is not None and self.ticks < MIN_TICKS)
            ok = rpc.era > self.era and current and not loyal
            out.send(src, Rpc("poll", rpc.era if ok else self.era, ok=ok))
            return
        if rpc.kind == "poll" and rpc.ok:
            if self.mode == "pre-candidate" and rpc.era == self.era + 1:
                self.backers |= {src}
                if self.enough(self.backers):
                    self.run_for_office("candidate", out)
            return
        if rpc.era > self.era:
            self.era, self.ballot = rpc.era, 0
            self.submit_to(None, out)
        if rpc.kind == "vote?":
            if ok := rpc.era == self.era and current and self.ballot in (0, src):
                self.ballot = src
                self.rewind(out)
            out.send(src, Rpc("vote", self.era, ok=ok))
        elif rpc.era < self.era:
            if rpc.kind == "push":
                out.send(src, Rpc("pushed", self.era, self.items.last + 1))
        elif rpc.kind == "vote" and rpc.ok and self.mode == "candidate":
            self.backers |= {src}
            if self.enough(self.backers):
                self.take_office(out)
        elif rpc.kind == "push":
            self.on_push(src, rpc, out)
        elif rpc.kind == "pushed" and self.mode == "leader":
            self.on_pushed(src, rpc, out)

    def take_office(self, out):
        self.mode, self.boss, self.ticks, self.probe = "leader", self.id, 0, 0
        self.cursor = Map((peer, self.items.last + 1) for peer in self.rest)
        self.stored = self.probed = Map((peer, 0) for peer in self.rest)
        if NO_OP:
            self.items = self.items.append([(self.era, b"")])
        self.push_to_all(out)

    def on_request(self, request, out):
        if self.mode != "leader" or not isinstance(request, Propose | Read):
            out.refuse(request, "not here")
            return
        self.dirty = True
        if isinstance(request, Propose):
            self.items = self.items.append([(self.era, request.value)])
            return
        if self.era_at(self.items.last) != self.era:
            self.items = self.items.append([(self.era, b"")])
        self.probe += 1
        self.waiting += ((self.probe, self.decided, request),)

    def on_turn(self, out):
        if self.dirty and EAGER:
            self.push_to_all(out)

    def push_to_all(self, out):
        self.dirty = False
        for peer in self.rest:
            self.push(peer, out)

    def push(self, peer, out):
        prev = self.cursor[peer] - 1
        items = self.items.slice(prev + 1, min(self.items.last, prev + MAX_ENTRIES))
        fields = {"items": items, "decided": self.decided, "probe": self.probe}
        out.send(peer, Rpc("push", self.era, prev, self.era_at(prev), **fields))

    def on_push(self, src, rpc, out):
        self.submit_to(src, out)
        self.rewind(out)
        if rpc.index > self.items.last or self.era_at(rpc.index) != rpc.index_era:
            retry = min(rpc.index, self.items.last + 1)
            while 1 < retry <= self.items.last and self.era_at(retry - 1) == self.era_at(retry):
                retry -= 1
            out.send(src, Rpc("pushed", self.era, retry, probe=rpc.probe))
            return
        for index, item in enumerate(rpc.items, rpc.index + 1):
            if index > self.items.last or self.era_at(index) != item[0]:
                self.items = self.items.cut_after(index - 1).append([item])
        end = rpc.index + len(rpc.items)
        self.decide(min(rpc.decided, end), out)
        out.send(src, Rpc("pushed", self.era, end, ok=True, probe=rpc.probe))

    def on_pushed(self, src, rpc, out):
        self.backers |= {src}
        self.probed = self.probed.set(src, max(self.probed[src], rpc.probe))
        before = self.cursor[src]
        if rpc.ok:
            self.stored = self.stored.set(src, max(self.stored[src], rpc.index))
        wanted = max(before, rpc.index + 1) if rpc.ok else min(before, rpc.index)
        self.cursor = self.cursor.set(src, max(wanted, self.stored[src] + 1))
        if before != self.cursor[src] <= self.items.last:
            self.push(src, out)
        index = sorted([self.items.last, *self.stored.values()])[(len(self.everyone) - 1) // 2]
        if self.era_at(index) == self.era:
            self.decide(index, out)
        while self.waiting and self.era_at(self.decided) == self.era:
            probe, _, read = self.waiting[0]
            if not self.enough(peer for peer in self.rest if self.probed[peer] >= probe):
                break
            out.answer(read, self.decided)
            self.waiting = self.waiting[1:]

    def decide(self, index, out):
        for slot in range(self.decided + 1, index + 1):
            self.decided = slot
            out.deliver(slot, self.items[slot][1])


class Counter:
    def __init__(self):
        self.responses = {}

    def increment(self, client, serial):
        return self.responses.setdefault((client, serial), len(self.responses) + 1)


def view(node):
    return View(node.mode, node.era, node.boss, node.items.last, node.decided, node.everyone)


PROTOCOL = Protocol("tuned", "Ongaro's thesis", Codec("tuned", 1, [Rpc]), Peer, view=view)
