"""A solution of the Paxos lab that stays close to section 2.2 of Paxos Made Simple."""

from comitia.kernel import ZERO, Ballot, Codec, Map, Message, Node, Protocol


class Prepare(Message):
    n: Ballot


class Promise(Message):
    n: Ballot
    accepted_n: Ballot
    accepted_value: bytes


class Accept(Message):
    n: Ballot
    value: bytes


class Accepted(Message):
    n: Ballot


class Chosen(Message):
    value: bytes


class Paxos(Node):
    stable = ("promised", "accepted_n", "accepted_value", "n")
    promised: Ballot = ZERO
    accepted_n: Ballot = ZERO
    accepted_value: bytes = b""
    n: Ballot = ZERO

    def __init__(self, id, voters):
        super().__init__(id)
        self.voters, self.learned = voters, False
        self.wish = self.value = b""
        self.promises, self.acceptances = Map(), frozenset()

    def is_majority(self, nodes):
        return 2 * len(nodes) > len(self.voters)

    def on_request(self, request, out):
        if not self.wish and not self.learned:
            self.wish = request.value
            self.on_timer("retry", out)

    def on_timer(self, timer, out):
        self.n, self.value = self.n.next(self.id), b""
        self.promises = Map()
        self.acceptances = frozenset()
        out.broadcast(self.voters, Prepare(self.n))
        out.set_timer("retry", (100, 300))

    def on_message(self, src, message, out):
        match message:
            case Prepare(n) if n > self.promised:
                self.promised = n
                out.send(src, Promise(n, self.accepted_n, self.accepted_value))
            case Accept(n, value) if n >= self.promised:
                self.promised = self.accepted_n = n
                self.accepted_value = value
                out.send(src, Accepted(n))
            case Promise(n) if n == self.n and self.wish and not self.value:
                self.promises = self.promises.set(src, (message.accepted_n, message.accepted_value))
                if self.is_majority(self.promises):
                    _, reported = max(self.promises.values())
                    self.value = reported or self.wish
                    out.broadcast(self.voters, Accept(n, self.value))
            case Accepted(n) if n == self.n and self.value:
                self.acceptances |= {src}
                if self.is_majority(self.acceptances) and not self.learned:
                    self.learn(self.value, out)
                    out.broadcast(self.voters, Chosen(self.value))
            case Chosen(value) if not self.learned:
                self.learn(value, out)

    def learn(self, value, out):
        self.learned = True
        out.cancel_timer("retry")
        out.deliver(1, value)


CODEC = Codec("my_paxos", 1, [Prepare, Promise, Accept, Accepted, Chosen])
PROTOCOL = Protocol("my_paxos", "Paxos Made Simple", CODEC, Paxos)
