"""Compares the code of a method on two members, as far as that is possible from the outside."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache
from hashlib import blake2b
from types import CodeType
from typing import Any

from comitia.embedded.decorators import ReplicatedMethod

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
"""Other versions of Python compile the same text to other code."""


@cache
def _digest(function: Callable[..., Any]) -> str:
    digest = blake2b(digest_size=6)

    def add(code: CodeType) -> None:
        digest.update(code.co_code)
        digest.update(repr(code.co_names).encode())
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                add(constant)
            elif not isinstance(constant, frozenset):  # their order differs between processes
                digest.update(repr(constant).encode())

    add(function.__code__)
    return digest.hexdigest()


@cache
def code_signature(mark: ReplicatedMethod[..., Any], level: int) -> bytes:
    """Return a signature that equal code of a method shares, at `level` of its class."""
    since, body = next((s, b) for s, b in mark.bodies if s <= max(1, level))
    return f"{PYTHON} {since} {_digest(body)}".encode()


def signatures_differ(one: bytes, other: bytes) -> bool:
    """Return whether these signatures show different code; incomparable ones do not."""
    (*like, mine), (*alike, theirs) = one.split(), other.split()
    return like == alike and mine != theirs
