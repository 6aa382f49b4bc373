"""The probability of a lone attack, if each messenger is caught with the same probability."""

from __future__ import annotations

from fractions import Fraction


def chance_of_lone_attack(handshake: int, loss: Fraction) -> Fraction:
    """Return the probability that one attacks alone, if each needs all expected messengers.

    A messenger leaves only when the previous one has arrived, so at most one is caught.  The
    generals decide differently only if it is the last one: all that its sender expected have come,
    but not all that its receiver expected.
    """
    assert handshake >= 1
    assert 0 <= loss <= 1
    return (1 - loss) ** (handshake - 1) * loss


def chance_of_lone_attack_with_copies(copies: int, loss: Fraction) -> Fraction:
    """Return the probability that a general who sends `copies` messengers attacks alone.

    He attacks in any case, so he is alone only if all of them are caught.
    """
    assert copies >= 1
    assert 0 <= loss <= 1
    return loss**copies
