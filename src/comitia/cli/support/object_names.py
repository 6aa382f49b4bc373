"""Names on the command line: a protocol that comes with Comitia, or an object of the user.

`raft` is one of ours.  `counter:PROTOCOL` is the name PROTOCOL in counter.py, which lies in the
current folder or can be imported from anywhere; `path/to/counter.py:PROTOCOL` works as well.
"""

from __future__ import annotations

import importlib
import os
import sys
import traceback
from importlib.util import find_spec
from pathlib import Path
from types import FunctionType
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from comitia.kernel import Protocol


def protocol_named(name: str) -> Protocol:
    """Return the protocol with this name, ours or from a module.  Raises UsageError."""
    from comitia import protocols
    from comitia.kernel import Protocol

    if ":" in name:
        found = load_object(name)
        if not isinstance(found, Protocol):
            raise click.UsageError(f"{name} is a {type(found).__name__}, and no Protocol")
        return found
    try:
        return protocols.load(name)
    except LookupError as error:
        module = name.removesuffix(".py")
        own = f"{module}:NAME, for a protocol of yours" if Path(f"{module}.py").exists() else ""
        raise click.UsageError(f"{error}; or {own or 'MODULE:NAME, one of your own'}") from error


def with_refinement(protocol: Any, file: str, in_model: bool = False) -> Protocol:
    """Return `protocol`, which then also promises that its steps are allowed by the specification
    in `file`, by default its own.  Raises UsageError."""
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
    """Return the object that `MODULE:NAME` names.  Raises UsageError, which lists the choices."""
    from comitia.kernel.error_origin import RAISED

    path, _, name = target.rpartition(":")
    module = importable(path)
    try:
        loaded = importlib.import_module(module)
    except ModuleNotFoundError as error:
        raise click.UsageError(f"no {target}: {error}") from error
    except RAISED as error:
        last = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{Path(last.filename).name}, line {last.lineno}"
        text = f"{type(error).__name__}: {error} ({where})"
        if isinstance(error, ImportError) and error.name in sys.stdlib_module_names:
            text += f"; {error.name} is Python's module, so a file of yours needs another name"
        raise click.UsageError(f"{path} cannot be imported: {text}") from error
    if not hasattr(loaded, name):
        choices = ", ".join(_checkable_names(loaded)) or "nothing of the kind"
        raise click.UsageError(f"no {target}: {path} has {choices}")
    return getattr(loaded, name)


def importable(path: str) -> str:
    """Return the name of a module, given as a name or a file, and let Python find it.

    Its folder comes after Python's own modules, which the user's files must never replace, and
    before the installed packages.  Raises UsageError if the name belongs to another module.
    """
    is_file = path.endswith(".py")
    module = Path(path).stem if is_file else path
    folder = Path(path).parent.absolute() if is_file else Path.cwd()
    pythons = (Path(os.__file__).parent.name, "lib-dynload")
    place = 1 + max((at for at, it in enumerate(sys.path) if Path(it).name in pythons), default=-1)
    if str(folder) not in sys.path[place : place + 1]:
        sys.path.insert(place, str(folder))
    top = module.partition(".")[0]
    for file in (folder / top / "__init__.py", folder / f"{top}.py"):
        if top and file.is_file():
            _must_be_found(top, file)
            break
    return module


def _must_be_found(module: str, file: Path) -> None:
    """Raise UsageError if the import of `module` would not load the user's `file`."""
    if module in sys.stdlib_module_names:
        raise click.UsageError(f"{file} has the name of Python's module {module}: rename it")
    if module in sys.modules:
        found = getattr(sys.modules[module], "__file__", None) or ""
        if "-packages" not in found:
            return  # no library: a worker of a campaign has its own copy of the user's file
    else:
        found = getattr(find_spec(module), "origin", None) or file
    if Path(found).resolve() != file.resolve():
        raise click.UsageError(f"{file} has the name of the module {found}: rename it")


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
