"""The requests that change the tree, from their bytes to those of their replies.

A request is decoded into a step before it is executed: a multi must be understood as a whole before
its first step has any effect.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import partial
from typing import Final

from comitia.machines.zookeeper.access import read_acl
from comitia.machines.zookeeper.records import (
    BAD_ARGUMENTS,
    CHECK,
    CREATE,
    CREATE2,
    CREATE_CONTAINER,
    CREATE_TTL,
    DELETE,
    INT,
    MALFORMED,
    MULTI,
    NO_MORE_STEPS,
    NOT_RUN,
    SET_ACL,
    SET_DATA,
    STEP,
    Refused,
    failed_step,
    read_buffer,
    read_string,
    string,
)
from comitia.machines.zookeeper.tree import CONTAINER, Tree

Step = Callable[[Tree, bytes], bytes]
"""Executes a request for the session of this name; returns the reply or raises Refused."""
Decoder = Callable[[bytes, int], tuple[Step, int]]

MAX_TTL_MS: Final = (1 << 40) - 1
_EPHEMERAL, _SEQUENTIAL, _CONTAINER, _TIMED = (1, 3), (2, 3, 6), 4, (5, 6)  # values of the flags
_FLAGS_AND_TTL: Final = struct.Struct(">iq")


def _create(operation: int, request: bytes, at: int) -> tuple[Step, int]:
    path, at = read_string(request, at)
    data, at = read_buffer(request, at)
    acl, at = read_acl(request, at)
    if operation == CREATE_TTL:
        flags, ttl_ms = _FLAGS_AND_TTL.unpack_from(request, at)
        at += 12
    else:
        flags, ttl_ms = INT.unpack_from(request, at)[0], -1
        at += 4

    def step(tree: Tree, session: bytes) -> bytes:
        if not (0 < ttl_ms <= MAX_TTL_MS if flags in _TIMED else 0 <= flags <= 4 and ttl_ms < 0):
            raise Refused(BAD_ARGUMENTS)
        life = CONTAINER if flags == _CONTAINER else ttl_ms if flags in _TIMED else 0
        owner = int.from_bytes(session) if flags in _EPHEMERAL else 0
        made, stat = tree.create(path, data, acl, flags in _SEQUENTIAL, owner, life)
        return string(made) if operation == CREATE else string(made) + stat

    return step, at


def _versioned(
    rule: Callable[[Tree, bytes, int], None], request: bytes, at: int
) -> tuple[Step, int]:
    path, at = read_string(request, at)
    (version,) = INT.unpack_from(request, at)

    def step(tree: Tree, session: bytes) -> bytes:
        rule(tree, path, version)
        return b""

    return step, at + 4


def _set_data(request: bytes, at: int) -> tuple[Step, int]:
    path, at = read_string(request, at)
    data, at = read_buffer(request, at)
    (version,) = INT.unpack_from(request, at)
    return lambda tree, session: tree.set_data(path, data, version), at + 4


def _set_acl(request: bytes, at: int) -> tuple[Step, int]:
    path, at = read_string(request, at)
    acl, at = read_acl(request, at)
    (version,) = INT.unpack_from(request, at)
    return lambda tree, session: tree.set_acl(path, acl, version), at + 4


_CREATES: Final = (CREATE, CREATE2, CREATE_CONTAINER, CREATE_TTL)
_STEPS: Final[dict[int, Decoder]] = {
    **{operation: partial(_create, operation) for operation in _CREATES},
    DELETE: partial(_versioned, Tree.delete),
    CHECK: partial(_versioned, Tree.check),
    SET_DATA: _set_data,
}


def _multi(request: bytes, at: int) -> tuple[Step, int]:
    steps: list[tuple[int, Step]] = []
    while True:
        operation, ended, _ = STEP.unpack_from(request, at)
        at += STEP.size
        if ended:
            return partial(_all_or_none, steps), at
        if operation not in _STEPS:
            raise Refused(MALFORMED)
        step, at = _STEPS[operation](request, at)
        steps.append((CREATE2 if operation in _CREATES[1:] else operation, step))


def _all_or_none(steps: list[tuple[int, Step]], tree: Tree, session: bytes) -> bytes:
    """Execute the steps of a multi.  Its reply has no error of its own: each step has one."""
    results: list[bytes] = []
    mark = tree.begin()
    try:
        for operation, step in steps:
            results.append(STEP.pack(operation, False, 0) + step(tree, session))
    except Refused as refused:
        tree.roll_back(mark)
        before, after = len(results), len(steps) - len(results) - 1
        results = [failed_step(0) * before, failed_step(refused.code), failed_step(NOT_RUN) * after]
    tree.commit()
    return b"".join(results) + NO_MORE_STEPS


WORDS: Final = {
    CREATE: b"CREATE",
    CREATE2: b"CREATE2",
    CREATE_CONTAINER: b"CREATECONTAINER",
    CREATE_TTL: b"CREATETTL",
    DELETE: b"DELETE",
    SET_DATA: b"SETDATA",
    SET_ACL: b"SETACL",
    MULTI: b"MULTI",
}
"""The names of the writes in the log, by operation."""

WRITES: Final[dict[bytes, Decoder]] = {
    word: (_STEPS | {SET_ACL: _set_acl, MULTI: _multi})[operation]
    for operation, word in WORDS.items()
}
