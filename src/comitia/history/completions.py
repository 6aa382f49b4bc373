"""Distinguishes clients' answers from mere repetitions of the question.

Jepsen writes every `ok` with the argument of its call, unless the answer says more: `add 5` is
completed by `add 5`.  That is an echo, which shows only that the operation took place.  But a
client that records its server's answers writes the same line for a counter that has reached 5.  So
all answers of a function together show whether it echoes: it does if each one repeats its argument,
and if either the file has Jepsen's format or one of them cannot be an answer.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from comitia.history.model import Model
from comitia.history.models import (
    INSERTS,
    MODELS,
    READS,
    REMOVES,
    WRITES,
    AppendLog,
    Bank,
    Counter,
    Lock,
    PriorityQueue,
    Queue,
    Register,
    Set,
    SetFull,
    Stack,
    Store,
    UnorderedQueue,
)
from comitia.history.operation import UNKNOWN, HistoryError, Operation
from comitia.history.strict_equality import has_confusable_types, to_strict
from comitia.kernel.message import replace

OutputParser = Callable[[Any], Any]
"""Converts an answer that a client recorded into the form that the model compares; raises
ValueError for an impossible answer.
"""


def _boolean(output: Any) -> Any:
    if output is None or isinstance(output, bool):
        return output
    if isinstance(output, int) and output in (0, 1):
        return output == 1
    raise ValueError("true or false")


def _required_boolean(output: Any) -> Any:
    if output is None:
        raise ValueError("true or false")
    return _boolean(output)


def _number(output: Any) -> Any:
    if output is None or (isinstance(output, int | float) and not isinstance(output, bool)):
        return output
    if isinstance(output, str) and output.removeprefix("-").isdecimal():
        return int(output)  # GET answers with text for a counter
    raise ValueError("a number")


def _token(output: Any) -> Any:
    return output if isinstance(output, bool) else _number(output)


def _outcome(output: Any) -> Any:
    """Convert a refusal, which scripts answer as text, too."""
    return False if output in ("0", b"0", "false", "False") else output


def _items(output: Any) -> Any:
    if output is None or isinstance(output, tuple | frozenset):
        return output
    raise ValueError("a list")


def _each(functions: Collection[str], heard: OutputParser | None) -> dict[str, OutputParser | None]:
    return dict.fromkeys(functions, heard)


_REGISTER = {**_each(READS | WRITES, None), "cas": _outcome}
_CONTAINER = _each(INSERTS | REMOVES, None)
_OUTPUT_PARSERS: dict[type[Model], Mapping[str, OutputParser | None]] = {
    Register: _REGISTER,
    Store: {**_REGISTER, **_each(("append", "delete"), None)},
    AppendLog: {**_each(READS, _items), "append": None},
    Set: {
        **_each(READS, _items),
        **_each(("add", "remove"), _boolean),
        "contains": _required_boolean,
    },
    Queue: {**_CONTAINER, "drain": _items},
    UnorderedQueue: {**_CONTAINER, "drain": _items},
    SetFull: {**_each(READS, _items), "add": None},
    Bank: {**_each(READS, None), "transfer": None},
    Stack: _CONTAINER,
    PriorityQueue: _CONTAINER,
    Counter: _each(READS | {"add", "incr", "inc", "decr", "dec"}, _number),
    Lock: {"acquire": _token, "release": _boolean},
}
"""The possible answers of each function of each model; None: anything, and the model decides."""

_SHOWN = READS | REMOVES - {"remove"}
"""Functions whose answers contain values that were put in."""

_SHOW = _SHOWN | {"contains", "drain", "txn"}
"""Functions whose answer may equal the argument and still be an observation."""

_PUT_IN = WRITES | INSERTS | {"append"}
"""Functions that put in nothing if they have no argument."""

_KEEPS = (Register, Store, AppendLog, Set, SetFull, Queue, UnorderedQueue, Stack)
"""Models that return any value exactly as it was put in."""


def normalize_history(
    operations: Iterable[Operation], model: Model, *, whole: bool = True
) -> tuple[Operation, ...]:
    """Return the operations as `model` compares them.

    Raises HistoryError for a function that the model lacks, wherever it occurs, and for an answer
    that the function cannot give.  A user's own model gets all answers as recorded.  If the
    operations are not the `whole` history, the rest may contain other kinds of values.
    """
    history = tuple(operations)
    table = _OUTPUT_PARSERS.get(type(model))
    if table is None:
        return history
    functions = {operation.f for operation in history}
    if not functions <= table.keys():
        raise HistoryError(_unsupported_message(model, functions, functions - table.keys()))
    telling = {f: heard for f in functions if (heard := table[f]) is not None}
    if telling:
        history = _parse_outputs(history, telling)
    first = model.initial(None) if isinstance(model, Register) else None
    if type(model) in _KEEPS and (not whole or has_confusable_types((first, *_values(history)))):
        return tuple([_exact(o) for o in history])
    return history


def _parse_outputs(
    history: tuple[Operation, ...], telling: Mapping[str, OutputParser]
) -> tuple[Operation, ...]:
    """Return the operations with their answers converted for the model."""
    for f in echoing_functions(history) & telling.keys():
        if any(_is_invalid(telling[f], o.output) for o in history if o.f == f and _has_output(o)):
            history = without_echoes(history, {f})
    if "drain" in telling:
        history = _expand_drains(history)
    return tuple([_parse_output(o, telling[o.f]) if o.f in telling else o for o in history])


def _values(operations: Iterable[Operation]) -> Iterator[Any]:
    """Yield all values that were put in or observed."""
    for o in operations:
        yield o.value
        if o.f in _SHOWN:
            yield o.output


def _exact(o: Operation) -> Operation:
    """Return an operation whose booleans equal no number, and whose maps equal no list."""
    output = to_strict(o.output) if o.f in _SHOWN else o.output
    return replace(o, value=to_strict(o.value), output=output)


def echoing_functions(operations: Sequence[Operation]) -> set[str]:
    """Return the functions whose answers all repeat the argument."""
    repeat: dict[str, bool] = {}
    for o in operations:
        if o.value is not None and o.f not in _SHOW and _has_output(o):
            repeat[o.f] = repeat.get(o.f, True) and _same(o.output, o.value)
    return {f for f, always in repeat.items() if always}


def without_echoes(
    operations: Iterable[Operation], functions: Collection[str]
) -> tuple[Operation, ...]:
    """Return the operations without the answers of these functions, which are echoes."""
    return tuple(
        [
            replace(o, output=None) if o.f in functions and o.output == o.value else o
            for o in operations
        ]
    )


def resolve_jepsen_echoes(operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations of a history in which every `ok` repeats the completed call.

    An `ok` that only repeats the call is not an answer.  If the call does not name the value that
    was put in, the `ok` does: the client may have chosen it at random.
    """
    named = [
        replace(o, value=o.output) if o.f in _PUT_IN and o.value is None and _has_output(o) else o
        for o in operations
    ]
    return list(without_echoes(named, echoing_functions(named)))


def ambiguous_function(operations: Sequence[Operation], model: Model) -> str | None:
    """Return a function whose answers may be real ones or echoes, if there is one.

    Two sums, tokens or booleans that each equal an argument by chance are as rare as a server that
    loses data, which a checker must detect.
    """
    table = _OUTPUT_PARSERS.get(type(model), {})
    for f in sorted(echoing_functions(operations)):
        heard = table.get(f)
        answers = [o.output for o in operations if o.f == f and _has_output(o)]
        if heard in (_number, _token, _boolean) and len(answers) > 1:
            assert heard is not None
            if not any(_is_invalid(heard, answer) for answer in answers):
                return f
    return None


def resolve_echoes(
    operations: list[Operation], model: Model, echoes: bool, told: bool | None
) -> list[Operation]:
    """Return the operations without echoes; raise HistoryError if echoes look like answers.

    `echoes`: the file has Jepsen's format.  `told`: the user's word on it, which decides.
    """
    if echoes if told is None else told:
        return resolve_jepsen_echoes(operations)
    if told is None and (f := ambiguous_function(operations, model)) is not None:
        raise HistoryError(
            f"every {f} answers its own argument: say --echo if that only repeats the call, as "
            "Jepsen writes it, or --no-echo if the server answered so"
        )
    return operations


def kind_of(operation: Operation, model: Model) -> tuple[object, ...]:
    """Return all that this module concludes from one operation about the others.

    With two operations of each kind, a part of a history is understood like the whole.
    """
    f, value, output = operation.f, operation.value, operation.output
    if not _has_output(operation):
        return f, value is None
    heard = _OUTPUT_PARSERS.get(type(model), {}).get(f)
    impossible = heard is not None and _is_invalid(heard, output)
    return f, value is None, output == value, _same(output, value), impossible


def _has_output(operation: Operation) -> bool:
    return operation.output is not None and operation.output is not UNKNOWN


def _same(one: Any, two: Any) -> bool:
    return bool(one == two) and type(one) is type(two)


def _is_invalid(heard: OutputParser, output: Any) -> bool:
    """Is `output` an answer that the function cannot give?"""
    try:
        heard(output)
    except ValueError:
        return True
    return False


def _parse_output(operation: Operation, heard: OutputParser) -> Operation:
    if operation.output is UNKNOWN:
        return operation
    try:
        output = heard(operation.output)
    except ValueError as error:
        what = "nothing" if operation.output is None else repr(operation.output)
        raise HistoryError(
            f"process {operation.process}: {operation.f} answered {what[:60]}, and not {error}"
        ) from error
    return operation if output is operation.output else replace(operation, output=output)


def _unsupported_message(model: Model, functions: set[str], lacks: set[str]) -> str:
    if lacks <= {"txn", ""}:
        return "these are transactions, or have no f: say --property serializable"
    able = [
        name for name, kind in MODELS.items() if functions <= _OUTPUT_PARSERS.get(kind, {}).keys()
    ]
    hint = f"; --model {' or '.join(able)} has" if able else ""
    return f"model {model.name} has no function {', '.join(map(repr, sorted(lacks)))}{hint}"


def _expand_drains(operations: Sequence[Operation]) -> tuple[Operation, ...]:
    """Return each drain as its individual removals, one after the other, the last one in vain."""
    drains = [o for o in operations if o.f == "drain"]
    for drain in drains:
        if drain.end is None:
            raise HistoryError(
                f"process {drain.process}: a drain did not return, and nobody knows what it took"
            )
    room = 2 * max(len(drain.output or ()) for drain in drains) + 4
    found: list[Operation] = []
    for o in operations:
        start, end = o.call * room, None if o.end is None else o.end * room
        if o.f != "drain":
            found.append(replace(o, call=start, end=end))
            continue
        # The moment when each of them returned is unknown, so they overlap, and are
        # called in order.
        removed = (*(o.output or ()), None)
        last = o.end * room if o.end is not None else start
        for n, item in enumerate(removed):
            call, back = start + n, max(last, start + len(removed)) - len(removed) + n
            end = max(back, start + len(removed))
            found.append(replace(o, f="dequeue", value=None, output=item, call=call, end=end))
    return tuple(found)
