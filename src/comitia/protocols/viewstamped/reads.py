"""Reads that are not run through the log: section 6.3, "fast reads at the primary".

A read may be served from a state that holds all ops committed before the read began, provided that
the primary was still primary after the read began.  With `reads="index"`, f backups confirm this in
a heartbeat round.  Otherwise the primary relies on a lease: a backup that hears the primary joins
no view change for one timeout (`loyal`).  So once f backups have answered a heartbeat, the primary
has a lease that counts from the moment it *sent* that heartbeat.
"""

from __future__ import annotations

from comitia.kernel import MAX_READS, Map, NodeId, Out, Read, fired, received
from comitia.protocols.viewstamped.messages import CommitOk, ReadReply, ReadRequest
from comitia.protocols.viewstamped.section import Section

ROUNDS = 16
"""How many unconfirmed rounds a primary tracks for its lease: the oldest ones and the newest."""


class Reads(Section):
    """Serves linearizable reads without a log entry."""

    def forget_lease(self) -> None:
        """Reset the read lease when a new view begins, since heartbeat replies from an earlier view
        must not count towards it.
        """
        self.rounds, self.confirmed, self.lease_from = (), Map(), None

    def next_round(self, out: Out) -> int:
        self.round += 1
        self.round_due = False
        # Keep older rounds too: otherwise slow answers would never start a lease.
        self.rounds = (*self.rounds[: ROUNDS - 1], (self.round, out.now))
        return self.round

    @received(CommitOk)
    def on_commit_ok(self, src: NodeId, message: CommitOk, out: Out) -> None:
        if not self.is_primary or message.view != self.view:
            return
        if message.round > self.confirmed.get(src, 0):
            self.confirmed = self.confirmed.set(src, message.round)
            reached = self.quorum.reached(lambda n: self.confirmed.get(n, 0))
            sent = [when for number, when in self.rounds if number <= reached]
            if sent:
                self.lease_from = sent[-1]
                self.rounds = tuple(r for r in self.rounds if r[0] > reached)
                self.hear(out)
            self.answer_waiting(reached, out)
        self.note_prepared(src, message.op_number, out)

    def has_lease(self, out: Out) -> bool:
        if self.options.reads != "lease" or self.lease_from is None:
            return False
        lasts_ms = self.options.view_change_timeout_ms - self.options.clock_drift_ms
        return 0 <= out.now - self.lease_from < lasts_ms * 1000

    def on_read(self, request: Read, out: Out) -> None:
        if self.is_full:
            out.refuse(request, "too many reads are waiting")
        elif self.is_primary:
            self.ask_primary(self.id, request, out)
        elif self.leader is None:
            out.refuse(request, "there is no primary at the moment")
        else:
            self.put_question(request)
            self.question_due = True

    @property
    def is_full(self) -> bool:
        return len(self.questions) + len(self.waiting) >= MAX_READS

    def ask_primary(self, who: NodeId, question: Read | ReadRequest, out: Out) -> None:
        op_number = max(self.commit_number, self.view_start)
        if self.has_lease(out):
            self.reply_read(who, question, op_number, out)
        else:
            self.round_due = True
            self.waiting += ((self.round + 1, op_number, who, question),)

    def answer_waiting(self, reached: int, out: Out) -> None:
        waiting, self.waiting = self.waiting, ()
        for item in waiting:
            number, op_number, who, question = item
            if number <= reached:
                self.reply_read(who, question, op_number, out)
            else:
                self.waiting += (item,)

    def reply_read(
        self, who: NodeId, question: Read | ReadRequest, op_number: int, out: Out
    ) -> None:
        # Early: a quorum has answered a COMMIT of this view, which left once the view was durable.
        if isinstance(question, Read):
            out.answer_early(question, op_number)
        else:
            out.send_early(who, ReadReply(question.lifetime, question.sequence, op_number))

    @received(ReadRequest)
    def on_read_request(self, src: NodeId, message: ReadRequest, out: Out) -> None:
        if self.is_primary and message.view == self.view and not self.is_full:
            self.ask_primary(src, message, out)

    @received(ReadReply)
    def on_read_reply(self, src: NodeId, message: ReadReply, out: Out) -> None:
        if message.lifetime != self.lifetime:
            return
        self.learn_read_index(message.sequence, message.op_number, out)

    @fired("question")
    def send_question(self, out: Out) -> None:
        """Send the primary one ReadRequest for all waiting reads, and set a timer that resends it
        until it is answered.

        The resend must not be triggered by the primary's heartbeats (COMMIT): every ReadRequest
        causes a heartbeat, so the two would trigger each other for ever.
        """
        self.question_due = False
        if self.questions and self.leader is not None:
            question = ReadRequest(self.view, self.lifetime, self.sequence)
            self.ask_for_read_index(self.leader, question, out)
            out.set_timer("question", after=(self.options.commit_ms, 2 * self.options.commit_ms))

    def drop_reads(self, reason: str, out: Out) -> None:
        for _, _, _, question in self.waiting:
            if isinstance(question, Read):
                out.refuse(question, reason)
        self.waiting = ()
        self.refuse_questions(reason, out)
        out.cancel_timer("question")
