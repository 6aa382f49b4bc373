"""`comitia.open`, `comitia.close` and `comitia.version_of`: from a class to its members."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar, TypeVar, cast, get_origin, get_type_hints

from comitia.embedded.call import CallTimeout
from comitia.embedded.decorators import CommandMethod, replicated_methods
from comitia.embedded.machine import MAX_BYTES, VERSION, ObjectMachine
from comitia.embedded.member_access import OpenOptions, open_access
from comitia.embedded.proxy import ObjectProxy, access_to
from comitia.embedded.settings import Members, settings
from comitia.embedded.timeouts import left_s
from comitia.node.storage import datadir
from comitia.node.storage.wal import identity_in

T = TypeVar("T")


def open(
    make: Callable[[], T],
    data: str | os.PathLike[str],
    *,
    name: str = "",
    members: Members | None = None,
    node: int | None = None,
    peer: str | None = None,
    advertise: str | None = None,
    http: str | None = None,
    tls: str | os.PathLike[str] | None = None,
    unprotected: bool | None = None,
) -> T:
    """Return the object stored in `data`, or a new one of class `make` if there is none.

    It has the commands and queries of the class.  A command returns when its change is on disk;
    with several members, on the disks of a majority.  It raises the exceptions of the method, and
    NotExecuted or OutcomeUnknown if it got no answer.

    `data` is a folder, created if necessary.  `name` defaults to the name of the class: the other
    members know the object by it, so give a renamed class the `name` that it had.

    `members` are the numbers and addresses of all members, and `node` is the number of this one.
    It listens at `peer`, and others reach it at `advertise`, if not at its address among the
    members; `http` is for operators on this machine.  `tls` is the folder of its certificate
    (`comitia tls`), with which members prove their identity; members on other machines need it,
    unless `unprotected` says that the whole network is trusted.  Missing settings come from
    COMITIA_MEMBERS ("1=host:port,2=host:port"), COMITIA_NODE and so on; without any members the
    object lives in this process alone.
    """
    if not callable(make):
        raise TypeError(f"open a class, not {make!r}: comitia.open(Stock, {str(data)!r})")
    made = make()
    kind = type(made)
    check_class(kind)
    given = {"members": members, "node": node, "peer": peer, "advertise": advertise, "http": http}
    given |= {"tls": None if tls is None else os.fspath(tls), "unprotected": unprotected}
    config, operated = settings(name or kind.__qualname__, Path(data).absolute(), given)
    if (size := len(ObjectMachine(made).begin_with())) > MAX_BYTES:
        raise ValueError(
            f"a new {kind.__qualname__} has {size:,} bytes, at most {MAX_BYTES:,} can be sent at "
            "once: begin with less, and add the rest by commands"
        )
    access = open_access(OpenOptions(kind, lambda: ObjectMachine(make()), config, operated))
    return cast(T, ObjectProxy(access, kind, (reopen, (make, config.data, name, given))))


def reopen(make: Callable[[], T], data: str, name: str, given: dict[str, Any]) -> T:
    """Return the object that `open` returned in the process that passed it to this one.

    Raises FileNotFoundError on another machine, which does not have the data.
    """
    passed = make, data, name, given
    found = _reopened.get(data)
    if found is not None and found.__reduce__()[1] == passed and not access_to(found).closed:
        return cast(T, found)  # it comes with every task for this process
    if identity_in(Path(data) / datadir.WAL) is None:
        raise FileNotFoundError(
            f"a replicated object was passed here, and {data} does not hold it: on another machine "
            "open a member of its own by comitia.open, with the members and its node"
        )
    _reopened[data] = handle = open(make, data, name=name, **given)
    return handle


_reopened: dict[str, Any] = {}
"""The objects passed to this process, by folder."""


def close(handle: object) -> None:
    """Close what `open` returned: its data may be opened again.  So does the end of a program."""
    access_to(handle).close(handle)


def version_of(handle: object) -> int:
    """Return the version of the class that all members run: features marked `since` that version
    are available.

    `handle` is the object that `open` returned.  Raises NotExecuted.
    """
    ask = access_to(handle).ask("local", VERSION, left_s())
    try:
        return cast(int, ask.wait())
    except CallTimeout as late:
        raise access_to(handle).given_up(late.ask) from late


def check_class(kind: type) -> None:
    """Raise TypeError if objects of `kind` cannot be replicated."""
    name = kind.__qualname__
    if not any(isinstance(mark, CommandMethod) for mark in replicated_methods(kind).values()):
        raise TypeError(f"{name} has no command: mark the methods that change it @comitia.command")
    newest = max(mark.since for mark in replicated_methods(kind).values())
    if newest > getattr(kind, "version", 1):
        raise TypeError(f"{name} has methods since version {newest}: say version = {newest} in it")
    for each in kind.__mro__[:-1]:
        for attribute, value in vars(each).items():
            if type(value) in (list, dict, set, deque) and not _is_constant(each, attribute):
                raise TypeError(
                    f"{name}.{attribute} belongs to the class, so it is neither kept nor copied: "
                    f"write self.{attribute} = ... in __init__, or {attribute.upper()} if it never "
                    "changes"
                )


def _is_constant(kind: type, attribute: str) -> bool:
    if attribute.startswith("__") or attribute.isupper():
        return True
    try:
        hints: dict[str, Any] = get_type_hints(kind)
    except (NameError, TypeError):  # names that exist for type checkers only
        return False
    hint = hints.get(attribute)
    return hint is ClassVar or get_origin(hint) is ClassVar
