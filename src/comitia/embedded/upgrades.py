"""Checks at a member's start that its code fits the stored object, and rehearses the upgrade.

A member whose rehearsal fails does not report the new version.  So no member proposes that version,
and the log stays one that the earlier code can execute.
"""

from __future__ import annotations

import inspect
from typing import Any, Protocol

from comitia.embedded.error_replies import origin, text_of
from comitia.embedded.serialization import UNREADABLE, Serializer
from comitia.embedded.serialization.reduction import GENERIC_ALIAS
from comitia.errors import Error
from comitia.system.logging import Logger

MISSING_ATTRIBUTE = (
    "{0}.__init__ sets self.{1}, but the stored object lacks it, because __init__ runs only once: "
    "give the class a higher version, and set self.{1} in its method upgrade(self, old)"
)

log = Logger("comitia.embedded")


class UpgradeFailed(Error, ValueError):
    """The method `upgrade` of a replicated class raises an exception on the stored object."""


class Upgradable(Protocol):
    """An `ObjectMachine`, which documents these members."""

    object: Any
    shape: int
    declared: tuple[str, ...]
    serializer: Serializer

    @property
    def supported_level(self) -> int: ...

    def upgrade(self, instance: Any, level: int) -> str: ...


def examine(machine: Upgradable) -> str:
    """Upgrade a copy of the object, if the code is newer, and log the attributes that it lacks.

    Return why the upgrade fails, or "".
    """
    instance, serializer = machine.object, machine.serializer
    if machine.shape < machine.supported_level and hasattr(instance, "upgrade"):
        try:
            instance = serializer.unpack(serializer.pack(instance))
        except UNREADABLE:  # the upgrade may be what removes that value
            return ""
        if failure := machine.upgrade(instance, machine.supported_level):
            return failure
    for message in missing_attributes(instance, machine.declared):
        log.error(message)
    return ""


def run_upgrade(instance: Any, old: int) -> str:
    """Call `instance.upgrade(old)`; return a description of its exception, or "" if it has none."""
    try:
        instance.upgrade(old)
    except MemoryError:  # the other members may have enough
        raise
    except BaseException as error:  # noqa: BLE001 - the caller reports it
        raised = f"{type(error).__qualname__}({text_of(error)}) {origin()}"
        return f"{type(instance).__qualname__}.upgrade({old}) has raised {raised}"
    return ""


def attribute_names(instance: object) -> tuple[str, ...]:
    """Return the names of the attributes that `instance` itself has, in slots or otherwise."""
    slots = inspect.getmembers_static(type(instance), inspect.ismemberdescriptor)
    filled = (name for name, _ in slots if hasattr(instance, name))
    names = *getattr(instance, "__dict__", ()), *filled
    return tuple(name for name in names if name != GENERIC_ALIAS)


def missing_attributes(instance: object, declared: tuple[str, ...]) -> list[str]:
    """Return a message for each of the `declared` attributes that `instance` lacks."""
    name = type(instance).__qualname__
    return [MISSING_ATTRIBUTE.format(name, at) for at in declared if not hasattr(instance, at)]
