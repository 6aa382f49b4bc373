"""The meanings of names: modules put together by EXTENDS and INSTANCE."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import Any, TypeAlias

from comitia.text_files import TextError, text_in
from comitia.tla.errors import CheckerLimitError, Place, SpecError
from comitia.tla.pluscal import DEFAULT, read_module
from comitia.tla.stdlib.catalog import (
    LIBRARY_DIRECTORY,
    MODULES,
    PROOF_MODULES,
    REAL_NUMBER_MODULES,
)
from comitia.tla.stdlib.standard import Builtin
from comitia.tla.syntax import tree as s
from comitia.tla.values import ModelValue


@dataclass(eq=False, slots=True)
class Variable:
    """A variable of the specification; states hold its value at `index`."""

    index: int
    name: str


@dataclass(eq=False, slots=True)
class Value:
    """A constant whose value is known."""

    value: Any


class PassingMode(Enum):
    """How the generated code hands an argument to an operator."""

    PLAIN = auto()
    HELD = auto()
    """Computed before the call, but a large set or function is not written out."""
    LAZY = auto()


@dataclass(eq=False, slots=True)
class Local:
    """A variable of the generated Python code: a bound one, or a parameter."""

    python: str
    arity: int = 0
    lazy: bool = False
    """Is it a function without arguments that computes the value when it is first asked for?"""
    passing: tuple[PassingMode, ...] | None = None
    """For an operator of LET: how it gets each of its arguments."""


@dataclass(eq=False, slots=True)
class Closure:
    """An expression that stands for the name wherever this is used, primed or not."""

    node: s.Node
    scope: Scope


@dataclass(eq=False, slots=True)
class BarredVariable(Closure):
    """A variable of an instance for which an expression stands.

    ENABLED asks for a next value of this variable, and not of those in the expression (*Specifying
    Systems*, section 17.8); `index` is its place behind the variables of the specification.
    """

    index: int = 0


@dataclass(eq=False, slots=True)
class Operator:
    """A definition, and where the names in it are looked up."""

    definition: s.Definition
    scope: Scope


@dataclass(eq=False, slots=True)
class UnsetConstant:
    """A constant that the configuration does not give."""

    name: str


@dataclass(eq=False, slots=True)
class Namespace:
    """`M(a) == INSTANCE N WITH ...`"""

    definition: s.Definition
    scope: Scope
    make: Callable[[s.Instance, Scope], Scope]
    made: dict[s.Node | None, Scope] = field(default_factory=dict)

    def names(self, arguments: list[s.Node], scope: Scope, use: s.Node | None = None) -> Scope:
        """Return what is defined in it, for these arguments.  Each `use` has its own variables."""
        assert isinstance(self.definition.body, s.Instance)
        if not self.definition.parameters:
            if use not in self.made:
                self.made[use] = self.make(self.definition.body, self.scope)
            return self.made[use]
        given = {
            parameter.name: Closure(node, scope)
            for parameter, node in zip(self.definition.parameters, arguments, strict=True)
        }
        return self.make(self.definition.body, self.scope.within(given))


Meaning: TypeAlias = (
    Variable | Value | Local | Closure | Operator | UnsetConstant | Namespace | Builtin
)


@dataclass(eq=False, slots=True)
class Scope:
    """Names, and where to look for others."""

    names: dict[str, Meaning] = field(default_factory=dict)
    outer: Scope | None = None
    barred: tuple[BarredVariable, ...] = ()
    """Those variables of the instances around it for which expressions stand."""

    def get(self, name: str) -> Meaning | None:
        scope: Scope | None = self
        while scope is not None:
            if (found := scope.names.get(name)) is not None:
                return found
            scope = scope.outer
        return None

    def within(self, names: Mapping[str, Meaning]) -> Scope:
        return Scope(dict(names), self, self.barred)


class ModuleLibrary:
    """Modules by name: those of the file's directory first, then those that come with TLA+."""

    def __init__(self, directories: Iterable[Path]) -> None:
        self.directories = list(directories)
        self.known: dict[str, s.Module | None] = {}
        self._appended: dict[str, tuple[str, str]] = {}

    def add_appended(self, module: s.Module) -> None:
        """Let others use the modules that follow `module` in its file."""
        for name, text in module.appended.items():
            self._appended.setdefault(name, (text, module.place.file))

    def load(self, name: str, place: Place | None = None) -> s.Module | None:
        """Return the module, or None for one whose definitions are built in."""
        if name not in self.known:
            found = self.known[name] = self._found(name, place)
            if found is not None:
                self.add_appended(found)
        return self.known[name]

    def _found(self, name: str, place: Place | None) -> s.Module | None:
        path = next((p for f in self.directories if (p := f / f"{name}.tla").exists()), None)
        if name in MODULES and (path is None or name in ("Naturals", "Integers", "Sequences")):
            return None
        if path is not None:
            return read(path)
        if name in self._appended:
            return read_module(*self._appended[name])
        if (path := LIBRARY_DIRECTORY / f"{name}.tla").exists():
            return read(path)
        if name in PROOF_MODULES:
            return None
        if name in REAL_NUMBER_MODULES:
            raise CheckerLimitError(
                f"the module {name} ranges over all real numbers, which a checker cannot "
                "enumerate: count time in whole ticks, with a variable of your own",
                place,
            )
        where = ", ".join(map(str, self.directories))
        raise SpecError(f"there is no module {name}: {name}.tla is not in {where}", place)


def read(path: Path) -> s.Module:
    """Return the module in a file.  Raises SpecError."""
    return read_module(source_in(path), path.name)


def source_in(path: Path) -> str:
    """Return the text of a module or a configuration.  Raises SpecError."""
    try:
        return text_in(path.read_bytes(), "surrogateescape")  # comments may hold any bytes
    except TextError as error:
        raise SpecError(f"{path}, {error}") from error
    except OSError as error:
        raise SpecError(f"{path}: {error.strerror}") from error


class ModuleLinker:
    """A root module with everything that it extends."""

    def __init__(
        self,
        root: s.Module,
        library: ModuleLibrary,
        constants: Mapping[str, Value | str],
        overrides: Mapping[str, Mapping[str, Any]],
    ) -> None:
        """`constants` has a value for each, or the name of the definition that takes its place;
        `overrides[module][name]` is what the configuration puts there in one module alone."""
        self.library, self.constants, self.overrides = library, constants, overrides
        self.variables: list[str] = []
        self.assumptions: list[Closure] = []
        self.unknown: dict[str, int] = {}
        """The constants that are declared, with how many arguments they take."""
        self.barred = 0
        """The number of variables of instances that are expressions."""
        self.scope = Scope()
        self._extend(root, self.scope, {}, None, {})

    def _extend(
        self,
        module: s.Module,
        shared: Scope,
        done: dict[str, Scope],
        given: Callable[[str], Meaning] | None,
        inner: Mapping[str, s.Module],
    ) -> None:
        """Put the definitions of `module` into `shared`.

        `done` has the scopes of the modules that are there already.  `given` says what the
        constants and variables of an instance stand for; None in the root.
        """
        if module.name in done:
            return
        inner = {**inner, **module.modules}
        for name in module.extends:
            extended = inner.get(name) or self.library.load(name, module.place)
            if extended is not None:
                self._extend(extended, shared, done, given, inner)
            else:
                for operator, built_in in MODULES.get(name, {}).items():
                    shared.names.setdefault(operator, built_in)  # a definition comes before it

        def define(name: str, meaning: Meaning, into: Scope) -> None:
            """The first of two equal imports stays.  An operator that is built in gives
            way, except in the modules that use it already."""
            former = shared.names.get(name)
            if isinstance(former, Builtin) and not isinstance(meaning, Builtin):
                for earlier in done.values():
                    earlier.names.setdefault(name, former)
                del shared.names[name]
            into.names.setdefault(name, meaning)

        declared = shared if given is None else shared.outer  # an instance does not export them
        assert declared is not None
        for constant in module.declared("CONSTANT"):
            if given is not None:
                define(constant.name, given(constant.name), declared)
            else:
                self.unknown[constant.name] = constant.arity
                define(constant.name, self._constant(constant.name, module), declared)
        for name in (variable.name for variable in module.declared("VARIABLE")):
            if given is not None:
                found = self._stands_for(given(name), name, module, declared)
                shared.barred += (found,) if isinstance(found, BarredVariable) else ()
                define(name, found, declared)
            elif name not in self.variables:
                define(name, Variable(len(self.variables), name), declared)
                self.variables.append(name)
        own = shared.within({})
        for definition in module.definitions:
            for name, meaning in self._meanings(definition, own, inner):
                if not definition.local:
                    define(name, meaning, shared)
                elif isinstance(own.names.get(name), Builtin | None):
                    own.names[name] = meaning
        done[module.name] = own
        if given is None:
            self.assumptions += [Closure(node, own) for node in module.assumptions]
        for name, other in self.overrides.get(module.name, {}).items():
            # Whoever uses the definition gets the other one; LOCAL definitions are used here alone.
            target = own if name in own.names else shared
            if isinstance(other, str):
                target.names[name] = Closure(s.Apply(module.place, other), self.scope)
            else:
                target.names[name] = Value(other)

    def _stands_for(self, found: Meaning, name: str, module: s.Module, others: Scope) -> Meaning:
        """Return the meaning of a variable of an instance.  It remains a variable of its own if
        the same one stands for it as for one of the `others`."""
        while isinstance(found, Closure) and not isinstance(found, BarredVariable):
            node = found.node
            if not isinstance(node, s.Apply) or node.arguments or node.path:
                break
            other = found.scope.get(node.name)
            if not isinstance(other, Variable | Closure):
                break
            found = other
        if isinstance(found, Variable | BarredVariable) and found not in others.names.values():
            return found
        self.barred += 1
        if isinstance(found, Closure):
            return BarredVariable(found.node, found.scope, self.barred - 1)
        return BarredVariable(s.Apply(module.place, name), Scope({name: found}), self.barred - 1)

    def _constant(self, name: str, module: s.Module) -> Meaning:
        found = self.constants.get(name, UnsetConstant(name))
        if name == DEFAULT and isinstance(found, UnsetConstant):  # PlusCal declares it
            return Value(ModelValue(name))
        if isinstance(found, str):
            return Closure(s.Apply(module.place, found), self.scope)
        return found

    def inner(self, definition: s.Definition, scope: Scope) -> dict[str, Meaning]:
        """Return what an INSTANCE within a LET defines."""
        return dict(self._meanings(definition, scope, {}))

    def _meanings(
        self, definition: s.Definition, scope: Scope, inner: Mapping[str, s.Module]
    ) -> Iterator[tuple[str, Meaning]]:
        def make(instance: s.Instance, around: Scope) -> Scope:
            return self.instance(instance, around, inner)

        if not isinstance(definition.body, s.Instance):
            yield definition.name, Operator(definition, scope)
        elif definition.name:
            yield definition.name, Namespace(definition, scope, make)
        else:
            yield from make(definition.body, scope).names.items()

    def instance(self, instance: s.Instance, scope: Scope, inner: Mapping[str, s.Module]) -> Scope:
        """Return the names of a module in which others stand for its constants and variables."""
        module = inner.get(instance.module) or self.library.load(instance.module, instance.place)
        if module is None:
            return Scope(dict(MODULES.get(instance.module, {})))

        def given(name: str) -> Meaning:
            if (node := instance.substitutions.get(name)) is not None:
                return Closure(node, scope)
            return scope.get(name) or UnsetConstant(name)

        # A module within another one also sees what surrounds it.
        declared = Scope(outer=scope if instance.module in inner else None)
        names = Scope({}, declared, scope.barred)
        self._extend(module, names, {}, given, inner)
        return names
