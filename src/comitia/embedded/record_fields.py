"""The declared fields of a class: dataclasses, attrs, pydantic, NamedTuple and msgspec have them.

Values are saved with the names of their fields, so that another version of the class can assign
them: a new field gets its default, and the class's `__upgrade__` handles renamed and removed
fields.
"""

from __future__ import annotations

import dataclasses
import sys
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Any

import msgspec

Default = Callable[[Any], Any]
"""Returns the default value of a field."""


@cache
def fields(kind: Any) -> Mapping[str, Default | None]:
    """Return the declared fields of `kind`, if any, each with its default or None."""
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
            name: (lambda made, value=defaults[name]: value) if name in defaults else None
            for name in kind._fields
        }
    if "pydantic" in sys.modules and isinstance(found := getattr(kind, "__fields__", None), dict):
        return {  # of the first version
            name: None if field.required else (lambda made, field=field: field.get_default())
            for name, field in found.items()
        }
    return {}


def _made_by(default: Any, factory: Any, missing: Any) -> Default | None:
    if factory is not missing:
        return lambda made: factory()
    return None if default is missing else lambda made: default


def _of_attrs(default: Any) -> Default | None:
    attr = sys.modules["attr"]
    if default is attr.NOTHING:
        return None
    if isinstance(default, attr.Factory):
        return default.factory if default.takes_self else lambda made: default.factory()
    return lambda made: default


def _of_pydantic(field: Any) -> Default | None:
    if field.is_required():
        return None
    if getattr(field, "default_factory_takes_validated_data", False):
        return lambda made: field.default_factory(vars(made))
    return lambda made: field.get_default(call_default_factory=True)


def fill_defaults(made: Any, kind: type) -> None:
    """Add the fields to `made` that its class did not have when the object was saved."""
    for name, default in fields(kind).items():
        if default is not None and not hasattr(made, name):
            object.__setattr__(made, name, default(made))


def fields_by_position(kind: type, values: Sequence[Any]) -> dict[str, Any]:
    """Return the fields of `kind` for `values` that were saved without names.

    Released versions saved some values so.  Raises LookupError if a value seems to belong to
    another field.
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
    """Return whether `value` fits a field with this `hint`.  In doubt it does."""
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
