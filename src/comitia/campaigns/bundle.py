"""The user's own modules, which travel with every task.

Each engine has its own way to ship code, and each way fails differently; a few kilobytes in the
task work everywhere.  A bundle holds the named modules and the modules beside them that they
import.  Installed packages are not shipped: the workers need their own.
"""

from __future__ import annotations

import ast
import hashlib
import io
import sys
import zipfile
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from comitia.campaigns.errors import CampaignError

LARGEST = 8 << 20
"""The most bytes of a packed bundle."""
_SPECIFICATIONS = (".tla", ".cfg")

_unpacked: Path | None = None
"""The folder with the bundle, in a child that has received one."""


@dataclass(frozen=True)
class Bundle:
    """Source files in a zip archive."""

    modules: tuple[str, ...] = ()
    archive: bytes = b""
    digest: str = ""
    """Changes with the name or the content of any file."""

    @classmethod
    def of(cls, modules: Iterable[str], specifications: Iterable[str] = ()) -> Bundle:
        """Pack `modules`, and the files of TLA+ `specifications` with those beside them."""
        files: dict[str, Path] = {}
        own = []
        for module in modules:
            if (root := _root(module)) is not None:
                own.append(module)
                _gather(root, module.partition(".")[0], files)
                files |= {path.name: path for path in _specifications_in(root)}
        for file in specifications:
            files |= {path.name: path for path in _specifications_in(Path(file).parent)}
        if not files:
            return cls()
        archive, digest = io.BytesIO(), hashlib.sha256()
        with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as packed:
            for name, path in sorted(files.items()):
                packed.writestr(name, content := path.read_bytes())
                digest.update(f"{name} {len(content)} ".encode() + content)
        return cls(tuple(own), archive.getvalue(), digest.hexdigest()[:16])

    @classmethod
    def around(cls, function: Callable[..., Any]) -> Bundle:
        """Pack the module that defines `function`."""
        while isinstance(function, partial):
            function = function.func
        return cls.of([function.__module__])

    def unpack(self, folder: Path) -> None:
        """Import the modules from `folder`, whatever other copies this machine has."""
        global _unpacked
        if self.archive:
            zipfile.ZipFile(io.BytesIO(self.archive)).extractall(folder)
            sys.path.insert(0, str(folder))
            _unpacked = folder
        for module in self.modules:
            import_module(module)


def shipped(specification: str) -> str:
    """Return the path under which this process finds the file of a specification."""
    if _unpacked is None or not specification:
        return specification
    return str(_unpacked / Path(specification).name)


def _root(module: str) -> Path | None:
    """Return the folder from which `module` was imported; None if it is installed."""
    if module == "__main__":
        raise CampaignError(
            "workers cannot import the script that starts the campaign: "
            "move the protocol or model into a module, and import it from there"
        )
    top = module.partition(".")[0]
    if top == "comitia" or top in sys.stdlib_module_names:
        return None
    path = Path(import_module(module).__file__ or "").absolute()
    if {"site-packages", "dist-packages"} & set(path.parts):
        return None
    return path.parents[module.count(".") + (path.stem == "__init__")]


def _gather(root: Path, name: str, files: dict[str, Path]) -> None:
    """Add the module or package `name` in `root` to `files`, with all that it imports there."""
    if name == "comitia":
        return
    for path in (root / f"{name}.py", *sorted((root / name).rglob("*"))):
        inside = path.relative_to(root).as_posix()
        if inside not in files and path.suffix in (".py", *_SPECIFICATIONS) and path.is_file():
            files[inside] = path
            for imported in _imports(path):
                _gather(root, imported, files)


def _imports(path: Path) -> Iterator[str]:
    """Yield the top-level names that the file imports, also within functions."""
    try:
        tree = ast.parse(path.read_bytes())
    except SyntaxError:  # Python cannot import this file either
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0]


def _specifications_in(folder: Path) -> list[Path]:
    """Return the TLA+ modules in `folder`, and their configurations."""
    beside = (path.with_suffix(end) for path in folder.glob("*.tla") for end in _SPECIFICATIONS)
    return [path for path in beside if path.is_file()]
