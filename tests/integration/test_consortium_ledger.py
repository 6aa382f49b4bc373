"""The check at the end of a consortium's life rejects each kind of false journal."""

import pytest
from consortium_ledger import Entry, Payment, Payments

FIRST, SECOND = Entry("first", "c1", 5, -5, "first"), Entry("second", "c2", 7, -8, "with a fee")
UNANSWERED, REFUSED = Entry("unanswered", "c3", 1, -1, "first"), Entry("no", "c4", 1, -1, "first")


def violations(journal, second_ended_s=4):
    payments = Payments()
    payments.calls = [
        Payment("first", "c1", 5, began_s=1, ended_s=2, result=(0, -5, "first")),
        Payment("second", "c2", 7, 0, second_ended_s, result=(1, -8, "with a fee")),
        Payment("unanswered", "c3", 1, began_s=0),
        Payment("no", "c4", 1, began_s=0, refused=True),
    ]
    return "\n".join(payments.violations(journal, payments.acknowledged()))


def test_an_unanswered_call_may_or_may_not_be_in_the_journal():
    assert violations([FIRST, SECOND]) == violations([FIRST, SECOND, UNANSWERED]) == ""


@pytest.mark.parametrize(
    ("journal", "finding"),
    [
        ([FIRST], "lost"),
        ([FIRST, SECOND._replace(amount=6)], "lost"),
        ([FIRST, SECOND, SECOND], "repeated"),
        ([FIRST, SECOND, REFUSED], "refused"),
        ([FIRST, SECOND, UNANSWERED._replace(payer="c1")], "forged"),
        ([FIRST, SECOND, UNANSWERED._replace(balance=0)], "should be -1"),
    ],
)
def test_a_false_journal_is_rejected(journal, finding):
    assert finding in violations(journal)


def test_a_call_cannot_follow_one_that_began_after_its_end():
    assert "ordered behind" in violations([FIRST, SECOND], second_ended_s=0.5)
