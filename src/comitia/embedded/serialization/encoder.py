"""Converts a Python value to the nodes of `layout.py`, without recursion."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache
from inspect import getattr_static
from itertools import chain, count, repeat
from operator import attrgetter, ne
from typing import Any, NamedTuple

from comitia.embedded.record_fields import fields
from comitia.embedded.serialization.errors import NeedsPieces, SerializationError, TooManyEntries
from comitia.embedded.serialization.frozen_records import RecordInterner, is_frozen
from comitia.embedded.serialization.layout import (
    CALL,
    CLASS,
    CONVERTED,
    DICT,
    FROZEN,
    INT,
    LIST,
    MADE,
    MAP,
    MAX_LEVELS,
    NAMED,
    NESTED_LEVELS,
    NOTE_PLACES,
    OBJECT,
    PIECE,
    PIECE_LEVELS,
    PIECES,
    REF,
    SCALARS,
    SET,
    SHAPE,
    TEXT,
    TUPLE,
    Classes,
    Field,
)
from comitia.embedded.serialization.reduction import (
    complete_attributes,
    is_constant,
    is_row,
    is_simple,
    is_unordered,
    lists_fields,
    reduce,
)
from comitia.embedded.serialization.repetitions import BYTES_PER_ENTRY, Repetitions, text_bytes

BULK = 8
"""From this many instances of one class on, it pays to encode them together."""


class Options(NamedTuple):
    """How to encode one value; `Serializer.pack` explains the first four."""

    entries: float = math.inf
    without: Collection[Field] = ()
    by_value: bool = False
    classes: set[Any] | None = None
    levels: int = NESTED_LEVELS
    """A deeper value needs the layout in pieces."""
    in_pieces: bool = False
    for_signing: bool = False
    """Whether to write every NaN alike, and equal frozen records once."""
    careful: bool = False
    """Whether to look for huge integers and invalid Unicode, which MessagePack lacks."""
    bounded: bool = False
    """Whether the limits of `repetitions.py` apply."""


class Encoder:
    """Encodes one value.

    A node is created before its children.  Its method leaves these on `_pending`, together with the
    list that is to receive their nodes.
    """

    def __init__(
        self, classes: Classes, options: Options, ordered: Callable[[Collection[Any]], list[Any]]
    ) -> None:
        """`ordered` returns the elements of a set in the order in which they are written."""
        self._classes, self._options, self._ordered = classes, options, ordered
        self._left, self._without = options.entries, options.without
        self._by_value, self._found = options.by_value, options.classes
        self.places: dict[int, int] = {}
        """The number of each value that has been written, by its id."""
        self._held: list[Any] = []  # keeps the objects alive, so that no id is used twice
        self._shapes: dict[tuple[type, tuple[str, ...]], int] = {}
        self._notes: dict[tuple[str, ...], int] = {}
        self._pending: list[tuple[Iterator[Any], list[Any], int]] = []
        self._level = 0
        self._simple: dict[type, bool] = {}
        self._scalars = SCALARS - {int, str} if options.careful else SCALARS
        self._as_is = self._scalars - {float} if options.for_signing else self._scalars
        # Without it, a list of frozen blocks that form a chain would take quadratic space.
        interns = options.for_signing or (options.by_value and options.in_pieces)
        self._intern = RecordInterner().intern if interns else None
        self._repetitions = Repetitions() if options.bounded else None

    def encode(self, root: Any) -> Any:
        """Return the node of `root`.  Raises SerializationError, TooManyEntries and NeedsPieces."""
        pieces: list[Any] = []
        pending, as_is, node_of = self._pending, self._as_is, self._node
        in_pieces = self._options.in_pieces
        max_level = MAX_LEVELS if in_pieces else self._options.levels
        result: list[Any] = []
        pending.append((iter((root,)), result, 0))
        while pending:
            values, nodes, level = current = pending[-1]
            if level > max_level:
                if in_pieces:
                    raise SerializationError(f"a value may have at most {MAX_LEVELS:,} levels")
                raise NeedsPieces
            self._level = level + 1
            for value in values:
                if type(value) in as_is:
                    nodes.append(value)
                    continue
                nodes.append(node_of(value))
                if pending[-1] is not current:
                    if in_pieces and level % PIECE_LEVELS == PIECE_LEVELS - 1:
                        pieces.append(nodes[-1])
                        nodes[-1] = PIECE, len(pieces)
                    break
            else:
                pending.pop()
        return (PIECES, result + pieces) if in_pieces else result[0]

    def _node(self, value: Any) -> Any:
        kind: Any = type(value)
        if kind is tuple or kind is frozenset:
            if self._repetitions is not None:
                self._repetitions.add_tuple(value)
            return (TUPLE, self._each(value)) if kind is tuple else (FROZEN, self._elements(value))
        if kind in SCALARS:
            node = _scalar(value)
            if kind is int and node is not value:
                self._count(0, node)
            return node
        by_value = self._by_value
        if self._intern is not None and fields(kind):
            value, by_value = self._intern(value), False
        identity = id(value)
        if identity in self.places and not (by_value and is_constant(kind)):
            return REF, self.places[identity]
        self.places[identity] = len(self._held)
        self._held.append(value)
        if kind is list:
            return LIST, self._each(value)
        if kind is dict:
            return self._dict(value)
        if self._is_simple(kind):
            if self._by_value and fields(kind):
                return self._object(kind, complete_attributes(value))
            return self._object(kind, self._kept(value, value.__dict__))
        if kind is set:
            return SET, self._elements(value)
        if isinstance(value, type):
            return CLASS, self._classes.name(value)
        return self._made(value)

    def _is_simple(self, kind: Any) -> bool:
        """Return whether instances are written by their attributes; also record the class."""
        simple = self._simple.get(kind)
        if simple is None:
            is_converted = self._classes.types.converter_for(kind) is not None
            simple = self._simple[kind] = is_simple(kind) and not is_converted
            if self._found is not None:
                self._found.add(kind)
        return simple

    def _count(self, entries: int, values: Iterable[Any] = ()) -> None:
        """Count `entries`, and the texts among `values`."""
        size = 0 if self._repetitions is None else text_bytes(values)
        self._left -= entries + size / BYTES_PER_ENTRY
        if self._left < 0:
            raise TooManyEntries
        if size and self._repetitions is not None:
            self._repetitions.add_text(size)

    def _are_flat(self, values: Sequence[Any]) -> bool:
        """Return whether MessagePack can write all `values` as they are."""
        return self._as_is.issuperset(map(type, values)) or (
            self._as_is is not self._scalars
            and self._scalars.issuperset(map(type, values))
            and not any(map(ne, values, values))  # no NaN
        )

    def _each(self, values: Sequence[Any], is_next: bool = True) -> Sequence[Any]:
        """Return the list that will hold the nodes of `values`.

        `is_next` says that no other value is written before them.
        """
        self._count(len(values), values)
        if self._are_flat(values):
            return values
        nodes = self._in_bulk(values) if is_next and len(values) >= BULK else []
        self._pending.append((iter(() if nodes else values), nodes, self._level))
        return nodes

    def _in_bulk(self, values: Sequence[Any]) -> list[Any]:
        """Return the nodes of `values` if they are new, flat instances of one shape, or else [].

        This is a fast path: its loops run in C.
        """
        kind: Any = type(values[0])
        if self._without or not is_simple(kind) or len(set(map(type, values))) > 1:
            return []
        if not self._is_simple(kind) or not self._are_flat([*values[0].__dict__.values()]):
            return []
        if self._intern is not None and is_frozen(kind):
            values = [*map(self._intern, values)]
        attributes = [*map(attrgetter("__dict__"), values)]
        names = tuple(attributes[0])
        if self._by_value and fields(kind) and names != _stored_fields(kind):
            return []
        rows = [*map(tuple, map(dict.values, attributes))]
        places = dict(zip(map(id, values), count(len(self._held))))
        if (
            len(places) < len(values)
            or not self.places.keys().isdisjoint(places.keys())
            or not all(map(names.__eq__, map(tuple, attributes)))
            or not self._are_flat([*chain.from_iterable(rows)])
        ):
            return []
        self.places.update(places)
        self._held += values
        first = self._object(kind, attributes[0])
        self._count(len(names) * (len(rows) - 1), chain.from_iterable(rows[1:]))
        return [first, *zip(repeat(OBJECT), repeat(self._shapes[kind, names]), rows[1:])]

    def _dict(self, value: dict[Any, Any]) -> Any:
        as_is = self._as_is
        if as_is.issuperset(map(type, value.values())) and as_is.issuperset(map(type, value)):
            self._count(len(value), chain(value, value.values()))
            return MAP, value
        self._count(len(value))
        keys = [*value]
        values = self._each([*value.values()], is_next=self._are_flat(keys))
        return DICT, self._each(keys), values  # the last pending list is written first

    def _elements(self, elements: Collection[Any]) -> Sequence[Any]:
        self._count(len(elements))
        return self._each(self._ordered(elements))

    def _object(self, kind: type, attributes: dict[str, Any]) -> Any:
        """Encode an instance of `kind` by its `attributes`.

        The class name and the attribute names are written only once.  Later instances with the same
        names refer to them by number.
        """
        shape = kind, tuple(attributes)
        if (number := self._shapes.get(shape)) is not None:
            return OBJECT, number, self._each([*attributes.values()])
        self._shapes[shape] = len(self._shapes)
        return SHAPE, self._classes.name(kind), shape[1], self._each([*attributes.values()])

    def _made(self, value: Any) -> Any:
        """Encode how to construct `value`, its class, arguments, state, items and pairs."""
        kind: Any = type(value)
        way, name, arguments, state, items, pairs = reduce(value, self._classes)
        names: tuple[str, ...] = ()
        if way == NAMED:
            arguments = self._kept(value, arguments)
        elif way != CONVERTED and is_unordered(kind) and self._must_sort(value):
            arguments = [self._ordered(value)]
        if way not in (NAMED, CONVERTED) and is_row(kind) and len(arguments) == len(fields(kind)):
            names, arguments = self._row(value, arguments)
        elif state is not None and isinstance(state, list | tuple) and lists_fields(kind):
            names, state = self._row(value, state)
        elif state is not None and fields(kind):
            state = self._kept_state(value, state)
        parts: list[Any] = [arguments if isinstance(arguments, dict) else list(arguments)]
        if state is not None or items or pairs or names:
            parts.append(state)
        elif way != NAMED and self._are_flat(parts[0]):  # a fast path, as for dates and decimals
            self._held.append(None)
            self._count(len(parts[0]), parts[0])
            return MADE, way, name, (LIST, parts[0])
        if not names and (items or pairs):
            parts += list(items or ()), list(pairs or ())
        self._count(0, parts)
        node = [MADE, way, name]
        children = self._before_names(parts, names, node) if names else iter(parts)
        self._pending.append((children, node, self._level))
        return node

    def _must_sort(self, elements: Collection[Any]) -> bool:
        """The order of integers depends on the history of their set, but on no hash seed."""
        return self._classes.sorts_all_sets or set(map(type, elements)) != {int}

    def _before_names(
        self, parts: list[Any], names: tuple[str, ...], node: list[Any]
    ) -> Iterator[Any]:
        """Yield `parts`; once they are written, add the field `names` to their `node`."""
        yield from parts
        node += self._encode_names(names), b""

    def _row(self, value: Any, row: Sequence[Any]) -> tuple[tuple[str, ...], list[Any]]:
        """Return the names and the values of those fields of `value` that are to be serialized.

        `row` holds the values of all fields, in the order of declaration.  The argument `without`
        of `Serializer.pack` names the fields to omit.
        """
        kind: Any = type(value)
        kept = self._kept(value, dict(zip(fields(kind), row, strict=True)))
        return tuple(kept), list(kept.values())

    def _encode_names(self, names: tuple[str, ...]) -> Any:
        """Encode the field `names` of a class that stores its fields by position, like NamedTuple.

        The names are stored in the position where older versions of Comitia expect an object's list
        items.  They are encoded as `deque(names, maxlen=0)`, so that those versions decode an empty
        sequence and ignore them.
        """
        if (place := self._notes.get(names)) is not None:
            return [REF, place]
        self._notes[names] = len(self._held)
        self._held += [None] * NOTE_PLACES
        return [MADE, CALL, "collections:deque", [LIST, [[LIST, list(names)], 0]]]

    def _kept(self, value: Any, given: dict[str, Any]) -> dict[str, Any]:
        """Return the dict `given` of the fields of `value`, without the fields to be omitted.

        The argument `without` of `Serializer.pack` names the fields to omit.  Raises
        SerializationError if such a field does not have its default value.
        """
        if not self._without:
            return given
        kind: Any = type(value)
        name, kept = self._classes.name(kind), {}
        for field, each in given.items():
            if (name, field) not in self._without:
                kept[field] = each
            elif (default := fields(kind).get(field)) is None or default(value) != each:
                raise SerializationError(f"{kind.__qualname__}.{field}")
        return kept

    def _kept_state(self, value: Any, state: Any) -> Any:
        """Return the pickle `state` of `value`, without the fields that the caller wants omitted.

        Those fields are the argument `without` of `Serializer.pack`.  This method understands the
        pickle state of attrs classes, pydantic classes, and classes with slots.
        """
        if not self._without:
            return state
        if isinstance(state, tuple):
            return tuple(each and self._kept(value, each) for each in state)
        if isinstance(own := state.get("__dict__"), dict):
            kept = self._kept(value, own)
            sets = {name: each for name, each in state.items() if name.endswith("fields_set__")}
            sets = {name: {field for field in each if field in kept} for name, each in sets.items()}
            return {**state, **sets, "__dict__": kept}
        return self._kept(value, state)


class EntryCounter(Encoder):
    """Only counts entries, and passes over values that cannot be written."""

    def _node(self, value: Any) -> Any:
        try:
            return super()._node(value)
        except (TooManyEntries, MemoryError):
            raise
        except Exception:  # noqa: BLE001 - the caller has such an error already
            return None


def _scalar(value: Any) -> Any:
    if type(value) is float:
        return math.nan if math.isnan(value) else value
    if type(value) is int:
        return value if -(1 << 63) <= value < 1 << 64 else (INT, hex(value))
    return value if value.isascii() else (TEXT, value.encode("utf-8", "surrogatepass"))


@cache
def _stored_fields(kind: Any) -> tuple[str, ...] | None:
    """Return the names of the fields of `kind`, or None if code computes one of their values."""
    is_computed = kind.__getattribute__ is not object.__getattribute__ or any(
        hasattr(getattr_static(kind, name, None), "__set__") for name in fields(kind)
    )
    return None if is_computed else tuple(fields(kind))
