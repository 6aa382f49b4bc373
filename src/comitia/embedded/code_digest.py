"""Digests of bytecode, which reveal that two members run different code for a method."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache
from hashlib import blake2b
from types import CodeType
from typing import Any

from comitia.embedded.decorators import ReplicatedMethod

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
"""Digests are comparable only within one Python version, since bytecode differs between them."""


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
def code_signature(method: ReplicatedMethod[..., Any], level: int) -> bytes:
    """Return a fingerprint of the code of `method`, as of version `level` of the user's class.

    It has three parts: the Python version, the class version that introduced this code, and a hash
    of the bytecode.
    """
    since, body = next((s, b) for s, b in method.bodies if s <= max(1, level))
    return f"{PYTHON} {since} {_digest(body)}".encode()


def signatures_differ(one: bytes, other: bytes) -> bool:
    """Return whether two members' fingerprints of a method show that its code differs.

    Fingerprints from different Python versions, or from different declared versions of the method,
    cannot be compared.  The result is then False.
    """
    (*like, mine), (*alike, theirs) = one.split(), other.split()
    return like == alike and mine != theirs
