"""An import hook that resolves deprecated names, and warns the programs that use them.

The module `aliases` maps each deprecated name to the current one.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import FrameType, ModuleType
from typing import TYPE_CHECKING, Any

from comitia._deprecated.aliases import MODULES, NAMES

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # Python needs only the methods, and `importlib.abc` is slow to import

_ROOT = "comitia."

_NOW_PACKAGES = {old for old, new in MODULES.items() if new.startswith(f"{old}.")}
"""Modules that have moved into a package of their old name."""

_WITH_OLD_NAMES = (
    {name.rpartition(".")[0] for name in NAMES}
    | ({old.rpartition(".")[0] for old in MODULES} - MODULES.keys())
    | _NOW_PACKAGES
)
"""Existing modules that need a `__getattr__` for the old names of their members and submodules."""


def install() -> None:
    """Put an `AliasFinder` first in `sys.meta_path`.

    It replaces any `AliasFinder` that an earlier import of Comitia has left there.
    """
    others = [each for each in sys.meta_path if type(each).__module__ != __name__]
    sys.meta_path[:] = [AliasFinder(), *others]
    for name in _WITH_OLD_NAMES:
        if module := sys.modules.get(_ROOT + name):  # another finder or thread came first
            _add_old_names(module)


def warn(old: str, new: str) -> None:
    """Issue a DeprecationWarning that the name `old` is now `new`.

    The warning points to the line of the user's program that has used `old`.
    """
    level, _ = _calling_frame()
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, level)


def _calling_frame() -> tuple[int, FrameType]:
    """Return (stack level, frame) of the user code that has triggered an alias, for a warning.

    Frames of this package and of Python's import machinery are skipped.
    """
    level, frame = 1, sys._getframe(1)
    while frame.f_back and (
        (module := frame.f_globals.get("__name__", "")).startswith(("importlib", __package__))
        or module in ("pkgutil", "_frozen_importlib", "dataclasses", "abc")
    ):
        level += "importlib._bootstrap" not in frame.f_code.co_filename  # `warnings` skips those
        frame = frame.f_back
    return level, frame


def _in_star_import() -> bool:
    """Return whether the current attribute lookup on a module comes from `from ... import *`.

    It also returns True, wrongly, while `from package import name` checks that the name exists.
    That is harmless: Python then looks the name up a second time, and gets False.
    """
    from opcode import opname

    _, frame = _calling_frame()
    instruction = opname[frame.f_code.co_code[frame.f_lasti]]
    return instruction in ("IMPORT_NAME", "IMPORT_STAR", "CALL_INTRINSIC_1")


class AliasFinder:
    """An import hook for modules that have moved, or in which a top-level name has changed."""

    def __init__(self) -> None:
        self._searching: set[str] = set()  # Python holds its import lock while it calls a finder

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the import spec of the module `name`, if the module has moved or has deprecated
        names.

        For any other module, return None, so that Python tries its other finders.
        """
        if not name.startswith(_ROOT) or name in self._searching:
            return None
        module = name.removeprefix(_ROOT)
        if module in _WITH_OLD_NAMES:
            self._searching.add(name)  # another hook may ask all finders too, and so this one
            try:
                for finder in sys.meta_path:
                    modern = hasattr(finder, "find_spec")  # Python 3.11 allows `find_module` too
                    if modern and (spec := finder.find_spec(name, path, target)):
                        spec.loader = _GetattrLoader(spec.loader)
                        return spec
            finally:
                self._searching.remove(name)
        if module in MODULES:
            return ModuleSpec(name, _ProxyLoader(), is_package=True)
        return None


class _ProxyLoader(Loader):
    """An import loader that creates a proxy when a renamed module is imported by its old name."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        proxy = _Proxy(spec.name)
        proxy.__path__ = []  # with the real path, Python would load submodules a second time
        return proxy

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__.removeprefix(_ROOT)
        _current(module)
        parent, _, child = module.__name__.rpartition(".")
        package = sys.modules[parent]
        if type(package) is ModuleType and child in vars(package):
            package.__class__ = _GuardedPackage
        if not any(each.startswith(f"{old}.") for each in MODULES):  # one warning for each import
            warn(_ROOT + old, _ROOT + MODULES[old])


class _PicklableModule(ModuleType):
    """A module subclass that is pickled by name, and imported again when it is unpickled.

    cloudpickle does this for ordinary modules, but not for subclasses of `ModuleType`.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return import_module, (self.__name__,)


class _GuardedPackage(_PicklableModule):
    """A package that protects its attributes from being overwritten by deprecated submodules.

    For example, `raft.view` used to be a submodule and is now a function.  If a program imports the
    old submodule, Python assigns that module to `raft.view`.  This class ignores the assignment,
    which keeps the function.
    """

    def __setattr__(self, name: str, value: object) -> None:
        if not (isinstance(value, _Proxy) and name in vars(self)):
            super().__setattr__(name, value)


class _Proxy(_PicklableModule):
    """A proxy for a renamed module: it forwards attribute reads and writes from the old module name
    to the new module.
    """

    def __getattr__(self, name: str) -> Any:
        if f"{self.__name__}.{name}".removeprefix(_ROOT) in MODULES:
            return import_module(f"{self.__name__}.{name}")
        module = _current(self)
        if name == "__all__" and not hasattr(module, name):
            return _public_names(module)
        return getattr(module, name)

    def __setattr__(self, name: str, value: object) -> None:
        if name.startswith("__") or isinstance(value, _Proxy):  # set by the import system
            super().__setattr__(name, value)
        else:
            setattr(_current(self), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(_current(self), name)

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        return vars(_current(self))  # for `dir`, and for tools that undo a patch


def _current(proxy: ModuleType) -> ModuleType:
    return import_module(_ROOT + MODULES[proxy.__name__.removeprefix(_ROOT)])


class _GetattrLoader(Loader):
    """An import loader that wraps the ordinary one, and adds a module-level `__getattr__` that
    resolves deprecated names.

    The `__getattr__` is added at run time for the sake of mypy.  If the module's source defined it,
    mypy would not report misspelt imports from that module.
    """

    def __init__(self, loader: Loader | None) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None and self._loader is not None
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        _add_old_names(module)


def _add_old_names(module: ModuleType) -> None:
    name = module.__name__.removeprefix(_ROOT)
    vars(module).setdefault("__getattr__", partial(_resolve, name))
    if "__all__" in vars(module):  # so that `import *` binds the old names as well
        vars(module)["__all__"] = list(dict.fromkeys([*module.__all__, *_old_names(name)]))


def _public_names(module: ModuleType) -> list[str]:
    return [name for name in vars(module) if not name.startswith("_")]


def _old_names(module: str) -> list[str]:
    """Return the released names that `module` no longer defines."""
    return [name for home, _, name in (old.rpartition(".") for old in NAMES) if home == module]


def _resolve(module: str, name: str) -> Any:
    """Return the object that the deprecated name `module.name` stands for, and issue a warning.

    There is no warning during `import *`, which fetches all names whether or not the program uses
    them.  Raises AttributeError for an unknown name.
    """
    if name == "__all__" and _in_star_import():
        homes = [module, MODULES[module]] if module in _NOW_PACKAGES else [module]
        return [
            each
            for home in homes
            for each in (*_public_names(import_module(_ROOT + home)), *_old_names(home))
        ]
    old = f"{module}.{name}"
    new = NAMES.get(old)
    if new is None and old in MODULES:  # a package used to import this submodule for the program
        return import_module(_ROOT + old)
    if new is None and module in _NOW_PACKAGES and not _is_submodule_or_special(module, name):
        successor = MODULES[module]
        new = NAMES.get(f"{successor}.{name}")
        if new is None and name in vars(import_module(_ROOT + successor)):
            new = f"{successor}.{name}"
    if new is None:
        raise AttributeError(f"module {_ROOT + module!r} has no attribute {name!r}")
    if not _in_star_import():
        warn(_ROOT + old, _ROOT + new)
    home, _, member = new.rpartition(".")
    return getattr(import_module(_ROOT + home), member)


def _is_submodule_or_special(package: str, name: str) -> bool:
    """Return whether `name` is a dunder name such as `__path__`, or a submodule of `package`."""
    from importlib.util import find_spec

    return name.startswith("__") or find_spec(f"{_ROOT}{package}.{name}") is not None
