"""Rebuilds a Python value from the nodes of `layout.py`, without recursion."""

from __future__ import annotations

import enum
from collections.abc import Callable, Generator, Iterator, Sequence
from types import GeneratorType
from typing import Any

from comitia.embedded.record_fields import fields, fields_by_position, fill_defaults
from comitia.embedded.serialization.cycle_repair import CycleRepair
from comitia.embedded.serialization.exceptions import (
    has_own_reduction,
    new_exception,
    set_attributes,
)
from comitia.embedded.serialization.layout import (
    CLASS,
    CONVERTED,
    DICT,
    FROZEN,
    INT,
    LIST,
    MADE,
    MAP,
    NAMED,
    NEW,
    NOTE_PLACES,
    OBJECT,
    PIECE,
    PIECES,
    REF,
    SET,
    SHAPE,
    TEXT,
    TUPLE,
    Classes,
    SchemaUsage,
)
from comitia.embedded.serialization.reduction import is_atom, is_row, lists_fields

Node = list[Any]
Builder = Generator[Sequence[Any], list[Any], Any]
"""Builds one value: it yields lists of nodes, receives their values, and returns the result."""

_UNBUILT = object()
"""Holds the place of an instance while the arguments of its constructor are read."""


def decode(node: Node, classes: Classes, usage: SchemaUsage | None) -> Any:
    """Return the value of `node`."""
    repair = CycleRepair()
    value = repair.finish(_Decoder(classes, usage, repair).run(node))
    repair.check()
    return value


class _Decoder:
    """Has a method for each tag, which returns the value, or a `Builder` if it has children."""

    def __init__(self, classes: Classes, usage: SchemaUsage | None, repair: CycleRepair) -> None:
        self._classes, self._usage, self._repair = classes, usage, repair
        self._refs = repair.values
        self._shapes: list[tuple[str, Any, list[str], bool]] = []
        self._kinds: dict[tuple[int, str], Any] = {}
        self._pieces: dict[int, Any] | None = None

    def run(self, root: Node) -> Any:
        waiting: list[tuple[Any, Iterator[Any], list[Any]]] = []
        builder: Any = None
        nodes: Iterator[Any] = iter((root,))
        values: Any = []
        while True:
            for node in nodes:
                value = _READ[node[0]](self, node) if type(node) is list else node
                if type(value) is GeneratorType:
                    waiting.append((builder, nodes, values))
                    builder, values = value, None
                    break
                values.append(value)
            else:
                if builder is None:
                    return values[0]
            try:
                nodes, values = iter(builder.send(values)), []
            except StopIteration as done:
                builder, nodes, values = waiting.pop()
                values.append(done.value)

    def _all_pieces(self, node: Node) -> Builder:
        if self._usage is not None:
            self._usage.names.add(("pieces",))  # so that the other members are asked about them
        self._pieces = dict(enumerate(node[1]))
        return self._piece([PIECE, 0])

    def _piece(self, node: Node) -> Builder:
        if self._pieces is None:
            raise ValueError("a piece of no value")
        return (yield [self._pieces.pop(node[1])])[0]

    def _ref(self, node: Node) -> Any:
        self._repair.has_references = True
        value = self._refs[node[1]]
        return self._repair.placeholder(node[1]) if value is _UNBUILT else value

    def _list(self, node: Node) -> Any:
        is_flat = list not in map(type, node[1])
        made = node[1] if is_flat else []
        self._refs.append(made)
        return made if is_flat else self._fill_list(made, node[1])

    def _fill_list(self, made: list[Any], nodes: list[Any]) -> Builder:
        made += yield nodes
        return made

    def _tuple(self, node: Node) -> Any:
        return self._nested_tuple(node[1]) if list in map(type, node[1]) else tuple(node[1])

    def _nested_tuple(self, nodes: list[Any]) -> Builder:
        return tuple((yield nodes))

    def _set(self, node: Node) -> Builder:
        made: set[Any] = set()
        self._refs.append(made)
        self._repair.fill(made, (yield node[1]) if list in map(type, node[1]) else node[1])
        return made

    def _frozen(self, node: Node) -> Builder:
        elements = yield node[1]
        made = frozenset(elements)
        self._repair.watch(made, elements)
        return made

    def _map(self, node: Node) -> Any:
        self._refs.append(node[1])
        return node[1]

    def _dict(self, node: Node) -> Builder:
        _, keys, values = node
        made: dict[Any, Any] = {}
        self._refs.append(made)
        if list in map(type, keys):
            keys = yield keys
            self._repair.fill(made, keys, (yield values))
        else:
            made.update(zip(keys, (yield values), strict=True))
        return made

    def _class(self, node: Node) -> type:
        kind = self._classes.named(node[1])
        self._refs.append(kind)
        return kind

    def _int(self, node: Node) -> int:
        return int(node[1], 16)

    def _text(self, node: Node) -> Any:
        return node[1].decode("utf-8", "surrogatepass")

    def _shape(self, node: Node) -> Any:
        _, name, attributes, row = node
        kind = self._classes.named(name)
        if self._usage is not None:
            self._usage.names.add((name, *attributes))
        same = not (declared := fields(kind)) or declared.keys() == set(attributes)
        self._shapes.append((name, kind, attributes, same))
        return self._object([OBJECT, len(self._shapes) - 1, row])

    def _object(self, node: Node) -> Any:
        _, number, row = node
        _, kind, attributes, same = self._shapes[number]
        if len(row) != len(attributes):
            raise ValueError(f"a {kind.__qualname__} has {len(row)} values for {attributes}")
        made = kind.__new__(kind)
        self._refs.append(made)
        if not same or list in map(type, row):
            return self._fill_object(made, number, row)
        made.__dict__.update(zip(attributes, row))  # noqa: B905 - checked above, which is faster
        return made

    def _fill_object(self, made: Any, number: int, row: list[Any]) -> Builder:
        name, kind, attributes, same = self._shapes[number]
        own = made.__dict__
        if self._pieces is not None:  # a frozenset in a cycle may need its hash before the end
            own.update(
                each for each in zip(attributes, row, strict=True) if type(each[1]) is not list
            )
        given = zip(attributes, (yield row), strict=True)
        if self._pieces is not None:
            own.clear()
        if same:
            own.update(given)
        else:
            own.update(self._adapted(name, kind, dict(given)))
            fill_defaults(made, kind)
        return made

    def _made(self, node: Node) -> Any:
        way, name, arguments = node[1:4]
        if (kind := self._kinds.get((way, name))) is None:
            kind = self._kinds[way, name] = self._constructor(way, name)
        if len(node) > 4 or arguments[0] != LIST or list in map(type, arguments[1]):
            return self._build(kind, *node[1:])
        made = self._construct(kind, way, name, arguments[1], None)  # as for dates and decimals
        self._refs += made, None
        if way != CONVERTED:
            fill_defaults(made, kind)
        return made

    def _constructor(self, way: int, name: str) -> Any:
        if way == CONVERTED:
            return self._classes.types.converter_named(name).load
        kind = self._classes.named(name)
        if way != NEW and not self._classes.may_call(kind):
            raise LookupError(f"{kind.__qualname__} is no class of values")
        return kind

    def _construct(
        self, kind: Any, way: int, name: str, arguments: Any, names: Sequence[str] | None
    ) -> Any:
        if way != CONVERTED and is_row(kind):
            given = arguments if way == NAMED else self._row(kind, names, arguments)
            given = self._adapted(name, kind, given, keeps=False)
            made = _tuple_of(kind, given) if issubclass(kind, tuple) else kind(**given)
        elif way == NEW:
            is_error = issubclass(kind, BaseException)
            made = new_exception(kind, arguments) if is_error else kind.__new__(kind, *arguments)
        else:
            made = kind(**arguments) if way == NAMED else kind(*arguments)
        if self._usage is not None:
            used = (made.name or "",) if isinstance(made, enum.Enum) else names or ()
            self._usage.names.add((name, *used))
        return made

    def _build(
        self,
        kind: Any,
        way: int,
        name: str,
        arguments: Any,
        state: Any = None,
        items: Any = None,
        pairs: Any = None,
    ) -> Builder:
        place = len(self._refs)
        self._refs.append(_UNBUILT)
        if arguments[0] == LIST:  # nothing else refers to this list
            self._refs.append(None)
            arguments = yield arguments[1]
        else:
            (arguments,) = yield [arguments]
        has_names = pairs == b""
        names = self._names(items) if has_names and is_row(kind) else None
        made = self._refs[place] = self._construct(kind, way, name, arguments, names)
        if state is None and items is None and way != CONVERTED and is_atom(kind):
            return made  # a fast path, as for a time with a zone
        self._repair.on_constructed(made, arguments)
        if way == CONVERTED:
            return made
        if state is not None:
            (state,) = yield [state]
            if has_names and names is None:  # only now: an instance within the state may have them
                names = self._names(items)
                if self._usage is not None:
                    self._usage.names.add((name, *names))
            if isinstance(made, BaseException) and not has_own_reduction(kind):
                set_attributes(made, state)
            elif isinstance(state, list | tuple) and lists_fields(kind):
                given = self._adapted(name, kind, self._row(kind, names, state), keeps=False)
                for field, value in given.items():
                    object.__setattr__(made, field, value)
            else:
                _set_state(made, self._adapted_state(name, kind, state))
                self._repair.require_kept(made, state)
        if names is not None:
            self._register_names(items, names)
        elif items is not None:
            for item in (yield [items])[0]:
                made.append(item)
            (pairs,) = yield [pairs]
            if pairs:
                self._repair.fill(made, [key for key, _ in pairs], [value for _, value in pairs])
        fill_defaults(made, kind)
        return made

    def _adapted(
        self, name: str, kind: Any, given: dict[str, Any], keeps: bool = True
    ) -> dict[str, Any]:
        """Return the deserialized fields `given`, migrated to the current definition of `kind`.

        If `given` has fields that the class does not declare, the class's `__upgrade__` hook
        converts them.  Fields that are still unknown after that are kept if `keeps` is true, and
        otherwise raise LookupError.  When the value is only being checked for compatibility with
        this member's code, unknown fields are recorded and raise nothing.
        """
        declared = fields(kind)
        if given.keys() <= declared.keys():
            return given
        if (upgrade := getattr(kind, "__upgrade__", None)) is not None:
            given = upgrade(dict(given))
        if unknown := given.keys() - declared.keys():
            if self._usage is not None:
                self._usage.unknown_fields.update((name, field) for field in unknown)
            elif not keeps:
                raise LookupError(
                    f"{kind.__qualname__} has no field {min(unknown)!r}; if it was renamed or "
                    f"removed, let {kind.__qualname__}.__upgrade__ say what becomes of it"
                )
            if not keeps:
                return {field: value for field, value in given.items() if field not in unknown}
        return given

    def _row(self, kind: type, names: Sequence[str] | None, row: Sequence[Any]) -> dict[str, Any]:
        """Return a dict from field names to the deserialized values in `row`.

        If no `names` were stored, the values are matched to the fields of `kind` by position.
        """
        return (
            fields_by_position(kind, row) if names is None else dict(zip(names, row, strict=True))
        )

    def _names(self, encoded: list[Any]) -> Sequence[str]:
        """Return the field names that `Encoder._encode_names` has written."""
        if encoded[0] == REF:
            names: Sequence[str] = self._refs[encoded[1]]
        else:
            names = encoded[3][1][0][1]
        return names

    def _register_names(self, encoded: list[Any], names: Sequence[str]) -> None:
        if encoded[0] != REF:
            self._refs += [names] * NOTE_PLACES

    def _adapted_state(self, name: str, kind: Any, state: Any) -> Any:
        """Migrate an object's stored pickle `state` to the current fields of its class `kind`.

        Return the migrated state.  This handles attrs and pydantic classes, and classes with slots.
        """
        if self._usage is not None:
            self._usage.names.add((name, *_names_in(state)))
        if not fields(kind):
            return state
        if isinstance(state, tuple):
            attributes, slots = state
            return attributes, slots and self._adapted(name, kind, slots, keeps=False)
        if isinstance(own := state.get("__dict__"), dict):
            return {**state, "__dict__": self._adapted(name, kind, own)}
        return self._adapted(name, kind, state, keeps=False)


def _tuple_of(kind: Any, given: dict[str, Any]) -> Any:
    """Build an instance of the `NamedTuple` class `kind` from the field values in `given`.

    A field that is missing from `given` gets its default.
    """
    row = []
    for name, default in fields(kind).items():
        if name not in given and default is None:
            raise LookupError(
                f"{kind.__qualname__}.{name} has no default, and was not written down"
            )
        row.append(given[name] if name in given else default(None))  # type: ignore[misc]
    return kind.__new__(kind, *row)


def _names_in(state: Any) -> list[str]:
    """Return the attribute names in an object's pickle `state`."""
    if isinstance(state, tuple):
        return [name for each in state for name in each or ()]
    if isinstance(state, dict):
        own = state.get("__dict__")
        return [*(own if isinstance(own, dict) else state)]
    return []


def _set_state(made: Any, state: Any) -> None:
    if hasattr(made, "__setstate__"):
        made.__setstate__(state)
        return
    attributes, slots = state if isinstance(state, tuple) else (state, None)
    if attributes:
        made.__dict__.update(attributes)
    for name, value in (slots or {}).items():
        object.__setattr__(made, name, value)


_READ: dict[int, Callable[[_Decoder, Node], Any]] = {
    REF: _Decoder._ref,
    LIST: _Decoder._list,
    TUPLE: _Decoder._tuple,
    SET: _Decoder._set,
    FROZEN: _Decoder._frozen,
    MAP: _Decoder._map,
    DICT: _Decoder._dict,
    SHAPE: _Decoder._shape,
    OBJECT: _Decoder._object,
    MADE: _Decoder._made,
    CLASS: _Decoder._class,
    INT: _Decoder._int,
    TEXT: _Decoder._text,
    PIECES: _Decoder._all_pieces,
    PIECE: _Decoder._piece,
}
