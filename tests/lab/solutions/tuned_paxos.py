"""A solution of the Paxos lab in another style: numbers as integers, rejections, a proposer that
waits before it begins and calls its own acceptor, and acceptors that tell every learner.
"""

from comitia.kernel import Codec, Message, Node, Protocol


class Note(Message):
    kind: str
    number: int
    vote: tuple[int, bytes] = (0, b"")


class Priest(Node):
    stable = ("floor", "vote", "decree")
    floor: int = 0
    vote: tuple[int, bytes] = (0, b"")
    decree: bytes = b""

    def __init__(self, id, voters):
        super().__init__(id)
        self.size, self.rest = len(voters), tuple(each for each in voters if each != id)
        self.wish, self.number, self.seen = b"", 0, 0
        self.reports = self.votes = frozenset()

    def on_start(self, out):
        if self.decree:
            out.deliver(1, self.decree)

    def on_request(self, request, out):
        self.wish = request.value
        out.set_timer("go", (1, 20))

    def on_timer(self, timer, out):
        if not self.decree:
            self.number = (max(self.floor, self.seen) // 10 + 1) * 10 + self.id
            self.reports = frozenset()
            out.set_timer("go", (50, 400))
            self.tell_all(Note("1a", self.number), out)

    def tell_all(self, note, out):
        out.broadcast(self.rest, note)
        self.on_message(self.id, note, out)

    def tell(self, to, note, out):
        if to == self.id:
            self.on_message(to, note, out)
        else:
            out.send(to, note)

    def on_message(self, src, note, out):
        self.seen = max(self.seen, note.number)
        if note.kind in ("1a", "2a") and self.decree:
            self.tell(src, Note("decree", 0, (0, self.decree)), out)
        elif note.kind in ("1a", "2a") and note.number < self.floor:
            self.tell(src, Note("no", self.floor), out)
        elif note.kind == "1a":
            self.floor = note.number
            self.tell(src, Note("1b", note.number, self.vote), out)
        elif note.kind == "2a":
            self.floor, self.vote = note.number, note.vote
            self.tell_all(Note("2b", note.number, note.vote), out)
        elif note.kind == "1b" and note.number == self.number:
            self.reports |= {(note.vote, src)}
            if 2 * len({voter for _, voter in self.reports}) > self.size:
                (_, value), _ = max(self.reports)
                self.number = 0
                self.tell_all(Note("2a", note.number, (note.number, value or self.wish)), out)
        elif note.kind == "2b":
            self.votes |= {(note.number, src)}
            if 2 * sum(number == note.number for number, _ in self.votes) > self.size:
                self.learn(note.vote[1], out)
        elif note.kind == "decree":
            self.learn(note.vote[1], out)

    def learn(self, value, out):
        if not self.decree:
            self.decree = value
            out.deliver(1, value)


PROTOCOL = Protocol("tuned", "The Part-Time Parliament", Codec("tuned", 1, [Note]), Priest)
