"""Resolves names on the command line to a built-in protocol, or to an object in a user's module.

`raft` is built in.  `counter:PROTOCOL` is the object PROTOCOL in the module `counter`, which is in
the current directory or installed; `path/to/counter.py:PROTOCOL` works as well.
"""

from __future__ import annotations

import importlib
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from types import FunctionType
from typing import TYPE_CHECKING, Any

import click

from comitia.system.user_modules import UserModuleError, importable

if TYPE_CHECKING:
    from comitia.kernel import Protocol


def protocol_named(name: str) -> Protocol:
    """Return the built-in protocol `name`, or the user's MODULE:NAME.  Raises UsageError."""
    from comitia import protocols
    from comitia.kernel import Protocol

    if ":" in name:
        found = load_object(name)
        if not isinstance(found, Protocol):
            raise click.UsageError(f"{name} is a {type(found).__name__}, not a Protocol")
        return found
    try:
        return protocols.load(name)
    except LookupError as error:
        module = name.removesuffix(".py")
        own = f"{module}:NAME, for a protocol of yours" if Path(f"{module}.py").exists() else ""
        raise click.UsageError(f"{error}; or {own or 'MODULE:NAME, one of your own'}") from error


def replicated_class(
    target: str,
    protocol: Protocol,
    embedded: bool = False,
    data: Path | None = None,
) -> Callable[[], Any] | None:
    """Return what `--object` names, or None if `target` is empty.  Raises UsageError.

    `embedded` means that the class is one for `comitia.open`, and not for PBFT.  With `data`,
    this process will execute the log of the replica in that directory.
    """
    if not target:
        return None
    if protocol.keys is None and not embedded:
        raise click.UsageError(
            f"--object needs --protocol pbft, not {protocol.name}; on raft, programs replicate "
            "an object themselves, with comitia.open"
        )
    if not all(target.rpartition(":")):
        raise click.UsageError(f"--object {target}: want MODULE:CLASS, such as stock:Stock")
    if data is not None and not embedded and _is_own_process():
        from comitia.bft.objects.environment import prepare_process

        try:
            prepare_process(data, may_write=sys.argv[1] == "serve")
        except (OSError, UnicodeDecodeError) as error:
            raise click.UsageError(f"data: {error}") from error
    from comitia.bft.objects.machine import BftObjectMachine
    from comitia.embedded.lifecycle import check_class

    make: Callable[[], Any] = load_object(target)
    try:
        if embedded:
            check_class(type(make()))
        else:
            BftObjectMachine(make)
    except Exception as error:  # also those of the user's constructor
        raise click.UsageError(f"--object {target}: {type(error).__name__}: {error}") from error
    return make


def _is_own_process() -> bool:
    """Return whether this process runs only the present command, and is no program or test."""
    return sys.argv[1:2] == [click.get_current_context().info_name]


def with_refinement(protocol: Any, file: str, in_model: bool = False) -> Protocol:
    """Return `protocol` with the added invariant that it refines a TLA+ specification.

    If `file` is empty, the protocol's own specification is used.  Set `in_model` if the result is
    for the model checker; only then may the specification refer to messages.  Raises UsageError.
    """
    from comitia.kernel import Protocol
    from comitia.tla import SpecError
    from comitia.tla.checking.refinement import ONLY_MODELS, refining, sees_messages

    if not isinstance(protocol, Protocol):
        raise click.UsageError(f"--refines wants a Protocol, and not a {type(protocol).__name__}")
    if sees_messages(protocol) and not in_model:
        raise click.UsageError(ONLY_MODELS)
    try:
        return refining(protocol, file or None)
    except SpecError as error:
        raise click.UsageError(str(error)) from error


def load_object(target: str) -> Any:
    """Import and return the object MODULE:NAME.  Raises UsageError."""
    from comitia.kernel.error_origin import USER_ERRORS

    path, _, name = target.rpartition(":")
    try:
        module = importable(path)
    except UserModuleError as error:
        raise click.UsageError(str(error)) from error
    try:
        loaded = importlib.import_module(module)
    except ModuleNotFoundError as error:
        raise click.UsageError(f"no {target}: {error}") from error
    except USER_ERRORS as error:
        last = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{Path(last.filename).name}, line {last.lineno}"
        text = f"{type(error).__name__}: {error} ({where})"
        if isinstance(error, ImportError) and error.name in sys.stdlib_module_names:
            text += f"; {error.name} is Python's module, so a file of yours needs another name"
        raise click.UsageError(f"{path} cannot be imported: {text}") from error
    if not hasattr(loaded, name):
        choices = ", ".join(_checkable_names(loaded)) or "nothing of the kind"
        raise click.UsageError(f"no {target}: {path} defines no {name}, but has {choices}")
    return getattr(loaded, name)


def _checkable_names(module: Any) -> list[str]:
    """Return the names in `module` that can be simulated or checked."""
    from comitia.check import System
    from comitia.kernel import Model, Protocol

    return [
        name
        for name, value in vars(module).items()
        if isinstance(value, Protocol | Model | System)
        or (isinstance(value, FunctionType) and value.__module__ == module.__name__)
    ]
