"""Runs the functions, aggregates and collations of a program when a member calls them."""

from __future__ import annotations

import operator
import sqlite3
import traceback
from collections.abc import Callable
from typing import Any

from comitia.sqlite.values import to_value
from comitia.wire.hrana import Call, Function, Return, Value

MAX_ARGUMENTS = 127

_print_tracebacks = False


def enable_callback_tracebacks(flag: bool, /) -> None:
    """Choose whether exceptions in user-defined functions are printed to standard error."""
    global _print_tracebacks
    _print_tracebacks = flag


def report_exception() -> None:
    """Print the exception of a user's callback that is being handled, if that is enabled."""
    if _print_tracebacks:
        traceback.print_exc()


class FunctionTable:
    """The functions and collations of one connection."""

    def __init__(self) -> None:
        self._entries: dict[tuple[str, int | None], tuple[Function, Callable[..., Any]]] = {}
        self._aggregates: dict[int, Any] = {}  # the running instances, by context

    @property
    def declarations(self) -> list[Function]:
        """What a member must know about the functions."""
        return [function for function, _ in self._entries.values()]

    def register(self, function: Function, code: Callable[..., Any] | None) -> None:
        """Add `function`, implemented by `code`; remove it if `code` is None."""
        if not isinstance(function.name, str):
            raise TypeError(f"the name must be str, not {type(function.name).__name__}")
        # What a member would refuse must fail here, and not in every later statement.
        function.name, function.narg = str.__str__(function.name), operator.index(function.narg)
        if "\0" in function.name:
            raise ValueError("embedded null character")
        if not (-1 <= function.narg <= MAX_ARGUMENTS and 0 < len(function.name.encode()) < 256):
            raise sqlite3.OperationalError("Error creating function")
        key = function.name.lower(), None if function.kind == "collation" else function.narg
        if code is None:
            self._entries.pop(key, None)
        else:
            self._entries[key] = function, code

    def forget_aggregates(self) -> None:
        """Drop the instances that a failed statement has left behind."""
        self._aggregates.clear()

    def answer(self, call: Call) -> Return:
        """Execute `call`, and return its value or the message that `sqlite3` would give."""
        method = {"final": "finalize"}.get(call.method, call.method)
        try:
            code = self._entries[call.name.lower(), None if method == "compare" else call.narg][1]
            if method == "call":
                return Return(_encodable(code(*call.args)))
            if method == "compare":
                order = operator.index(code(*call.args))
                return Return((order > 0) - (order < 0))
            if call.context not in self._aggregates:
                if method == "finalize":  # of no rows
                    return Return(None)
                method, wanted = "__init__", method
                self._aggregates[call.context] = code()
                method = wanted
            instance = self._aggregates[call.context]
            if method == "finalize":
                del self._aggregates[call.context]
            value = getattr(instance, method)(*call.args)
            return Return(_encodable(value) if method in ("value", "finalize") else None)
        except Exception:  # noqa: BLE001 - the statement fails, as in sqlite3
            report_exception()
            if method == "compare":  # a collation cannot fail: sqlite3 takes the texts as equal
                return Return(0)
            if method == "call":
                return Return(error="user-defined function raised exception")
            return Return(error=f"user-defined aggregate's '{method}' method raised error")


def _encodable(result: object) -> Value:
    value = to_value(result)
    if type(value) is str:
        value.encode()  # a surrogate must fail the function, and not the connection
    return value
