"""The declared fields of a class: dataclasses, attrs, pydantic, NamedTuple and msgspec have them.

Values are serialized with their field names, so that another version of the class can read them.  A
new field gets its default, and the class's `__upgrade__` handles renamed and removed fields.
"""

from __future__ import annotations

import dataclasses
import sys
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from functools import cache, cached_property
from inspect import getattr_static
from typing import Any

import msgspec

Default = Callable[[Any], Any]
"""A function that returns a field's default value for the object being built."""


@cache
def fields(kind: Any) -> Mapping[str, Default | None]:
    """Return a dict of the fields that the class `kind` declares, by name.

    Each value is a function that produces the field's default, or None if there is no default.
    """
    for name in ("__pydantic_fields__", "model_fields"):  # the latter before version 2.10
        found = getattr(kind, name, None) if hasattr(kind, "__pydantic_validator__") else None
        if isinstance(found, dict):
            return {name: _of_pydantic(field) for name, field in found.items()}
    if issubclass(kind, msgspec.Struct):
        return {
            field.name: _made_by(field.default, field.default_factory, msgspec.NODEFAULT)
            for field in msgspec.structs.fields(kind)
        }
    if dataclasses.is_dataclass(kind):
        return {
            field.name: _made_by(field.default, field.default_factory, dataclasses.MISSING)
            for field in dataclasses.fields(kind)
        }
    if hasattr(kind, "__attrs_attrs__"):
        return {field.name: _of_attrs(field.default) for field in kind.__attrs_attrs__}
    if issubclass(kind, tuple) and hasattr(kind, "_field_defaults"):
        defaults = kind._field_defaults
        return {
            name: (lambda instance, value=defaults[name]: value) if name in defaults else None
            for name in kind._fields
        }
    if "pydantic" in sys.modules and isinstance(found := getattr(kind, "__fields__", None), dict):
        return {  # pydantic 1
            name: None if field.required else (lambda instance, field=field: field.get_default())
            for name, field in found.items()
        }
    return {}


def _made_by(default: Any, factory: Any, missing: Any) -> Default | None:
    if factory is not missing:
        return lambda instance: factory()
    return None if default is missing else lambda instance: default


def _of_attrs(default: Any) -> Default | None:
    attr = sys.modules["attr"]
    if default is attr.NOTHING:
        return None
    if isinstance(default, attr.Factory):
        return default.factory if default.takes_self else lambda instance: default.factory()
    return lambda instance: default


def _of_pydantic(field: Any) -> Default | None:
    if field.is_required():
        return None
    if getattr(field, "default_factory_takes_validated_data", False):
        return lambda instance: field.default_factory(vars(instance))
    return lambda instance: field.get_default(call_default_factory=True)


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the declared fields of `value`, and then its other attributes."""
    kind: Any = type(value)
    found = {
        name: getattr(value, name) for name in declared_attributes(kind) if hasattr(value, name)
    }
    for name, attribute in getattr(value, "__dict__", {}).items():
        if name not in found and not isinstance(getattr_static(kind, name, None), cached_property):
            found[name] = attribute
    return found


@cache
def declared_attributes(kind: Any) -> tuple[str, ...]:
    """Return the names of the fields and slots of the class `kind`."""
    slots = [
        name
        for base in kind.__mro__
        if "__slots__" in vars(base)
        for name, member in vars(base).items()
        if isinstance(member, types.MemberDescriptorType) and not name.startswith("__")
    ]
    return tuple(dict.fromkeys([*fields(kind), *slots]))


def fill_defaults(instance: Any, kind: type) -> None:
    """Give `instance` the defaults of fields that were added after it was serialized."""
    for name, default in fields(kind).items():
        if default is not None and not hasattr(instance, name):
            object.__setattr__(instance, name, default(instance))


def fields_by_position(kind: type, values: Sequence[Any]) -> dict[str, Any]:
    """Return a dict that assigns `values` to the fields of the class `kind`, in their order.

    This reads data that an older version of Comitia serialized without field names.  Raises
    LookupError if the number or types of the values suggest that the fields have changed since.
    """
    names, hints = list(fields(kind)), _hints(kind)
    given = dict(zip(names, values, strict=False))
    wrong = [name for name, value in given.items() if not _fits(value, hints.get(name))]
    free = [hints.get(name) for name in (*wrong, *names[len(values) :])]
    if len(values) > len(names) or any(_fits(given[name], hint) for name in wrong for hint in free):
        raise LookupError(
            f"{kind.__qualname__} has other fields than when it was written down, without their "
            "names: open the data with the class as it was, end the program, and change it then"
        )
    return given


@cache
def _hints(kind: type) -> dict[str, Any]:
    try:
        return typing.get_type_hints(kind)
    except (NameError, TypeError):  # names that exist for type checkers only
        return {}


def _fits(value: Any, hint: Any) -> bool:
    """Return whether `value` matches the type `hint`; when in doubt, return True."""
    if value is None:
        return True
    origin = typing.get_origin(hint) or hint
    if origin in (typing.Union, types.UnionType):
        return any(_fits(value, each) for each in typing.get_args(hint))
    if origin is float:
        return isinstance(value, int | float)
    if origin in (int, str, bytes, bool, list, dict, set, tuple, frozenset):
        return isinstance(value, origin)
    return origin is not types.NoneType
