"""Makes a user's own module importable, without letting it shadow the standard library."""

from __future__ import annotations

import os
import sys
from importlib.util import find_spec
from pathlib import Path

from comitia.errors import Error


class UserModuleError(Error):
    """A module of the user cannot be imported, or lacks the object that was asked for."""


def importable(path: str) -> str:
    """Put the directory of a module on `sys.path`, and return the module's name.

    `path` is a `.py` file, or the name of a module in the current directory.  The directory goes
    after the standard library and before the installed packages.  Raises UserModuleError if
    another module of the same name would be imported instead.
    """
    is_file = path.endswith(".py")
    module = Path(path).stem if is_file else path
    directory = Path(path).parent.absolute() if is_file else Path.cwd()
    stdlib = (Path(os.__file__).parent.name, "lib-dynload")
    place = 1 + max((at for at, it in enumerate(sys.path) if Path(it).name in stdlib), default=-1)
    if str(directory) not in sys.path[place : place + 1]:
        sys.path.insert(place, str(directory))
    top = module.partition(".")[0]
    for file in (directory / top / "__init__.py", directory / f"{top}.py"):
        if top and file.is_file():
            _check_not_shadowed(top, file)
            break
    return module


def _check_not_shadowed(module: str, file: Path) -> None:
    """Raise UserModuleError if importing `module` would not load the user's `file`."""
    if module in sys.stdlib_module_names:
        raise UserModuleError(f"{file} has the name of Python's module {module}: rename it")
    if module in sys.modules:
        found = getattr(sys.modules[module], "__file__", None) or ""
        if "-packages" not in found:
            return  # not an installed package: a campaign's worker has its own copy of the file
    else:
        found = getattr(find_spec(module), "origin", None) or file
    if Path(found).resolve() != file.resolve():
        raise UserModuleError(f"{file} has the name of the module {found}: rename it")
