"""Expressions of TLA+ as Python code: compiled once, and as quick as Python written by hand.

`Compiler.expression` returns Python's syntax tree.  Each place of the specification has a line
number of its own in the generated code, so an error during a search names the place in the file.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from comitia.tla import syntax as s
from comitia.tla import values as v
from comitia.tla.errors import Place, SpecError
from comitia.tla.scopes import (
    Barred,
    ByName,
    Local,
    Meaning,
    Namespace,
    Operator,
    Scope,
    Unknown,
    Value,
    Variable,
)
from comitia.tla.standard import Builtin

FILE = "<TLA+>"
STATE, ACTION, TEMPORAL, LOCAL, IMPURE = 1, 2, 4, 8, 16
"""The things on which an expression may depend; 0 for constants."""
FIRST = 5
"""The bit of the first variable; the others follow, so that it is known which are used."""
NEVER = 1 << 30
FEW = 64
"""Parts of smaller sets are written out at once."""
BUILT_IN = {"BOOLEAN": v.BOOLEAN, "STRING": v.STRING}
COMPARED = {
    "\\subseteq": "included",
    "\\subset": "within",
    "\\supseteq": "covers",
    "\\supset": "exceeds",
}

EVERYTHING = "a checker needs a set here: write \\in"
ANYTHING = (
    "a checker cannot choose from everything: give the set, or replace the definition in the "
    "configuration"
)
"""Both are errors only where the expression is evaluated: most such definitions are replaced."""

UNFOLDED = (
    v.EvalError,
    SpecError,
    ArithmeticError,
    LookupError,
    TypeError,
    RecursionError,
    NameError,  # a recursive operator that is being compiled
)
"""Errors by which a constant expression is found to have no value, or none yet."""


class Unbound:
    """The value of a primed variable that the action has not given yet."""

    def __eq__(self, other: object) -> bool:
        raise v.EvalError("a primed variable is read before the action gives it a value")

    def __hash__(self) -> int:
        raise v.EvalError("a primed variable is read before the action gives it a value")


UNBOUND = Unbound()


class Lazy:
    """A value of LET that is computed when it is first needed."""

    __slots__ = ("_make", "_value")

    def __init__(self, make: Callable[[], Any]) -> None:
        self._make: Callable[[], Any] | None = make

    def __call__(self) -> Any:
        if self._make is not None:
            self._value, self._make = self._make(), None
        return self._value


def choose(values: Any, test: Callable[[Any], Any]) -> Any:
    """`CHOOSE x \\in values : test(x)`, the same for equal sets."""
    for item in v.ordered(values):
        if v.true(test(item)):
            return item
    return v.no_value(f"CHOOSE finds nothing in {v.show(values)}")


def mapping(over: Any, rule: Callable[[Any], Any]) -> Any:
    """`[x \\in over |-> rule(x)]`"""
    if v.is_infinite(over):
        return v.Computed(over, rule)
    return v.function({key: v.plain(rule(key)) for key in v.ordered(over)})


def recursive(over: Any, make: Callable[[Any], Callable[[Any], Any]]) -> v.Computed:
    """A function whose rule uses the function itself."""
    found = v.Computed(over, lambda argument: rule(argument))
    rule = make(found)
    return found


def fixed(make: Callable[[Any], Callable[..., Any]]) -> Callable[..., Any]:
    """An operator of LET that uses itself."""

    def call(*arguments: Any) -> Any:
        return rule(*arguments)

    rule = make(call)
    return call


def union(one: Any, other: Any) -> Any:
    if type(one) is frozenset and type(other) is frozenset:
        return one | other
    if v.is_infinite(one) or v.is_infinite(other):
        name = f"({v.show(one)} \\cup {v.show(other)})"
        return v.Combined(name, lambda item: item in one or item in other)
    return _set(one) | _set(other)


def intersection(one: Any, other: Any) -> Any:
    if v.is_infinite(one):
        one, other = other, one
    if v.is_infinite(other):
        return frozenset([item for item in v.elements(one) if item in other])
    return _set(one) & _set(other)


def difference(one: Any, other: Any) -> Any:
    if v.is_infinite(one):
        name = f"({v.show(one)} \\ {v.show(other)})"
        return v.Combined(name, lambda item: item in one and item not in other)
    if v.is_infinite(other):
        return frozenset([item for item in v.elements(one) if item not in other])
    return _set(one) - _set(other)


def _set(value: Any) -> frozenset[Any]:
    return value if type(value) is frozenset else frozenset(v.elements(value))


def big_union(sets: Any) -> frozenset[Any]:
    return frozenset().union(*map(v.elements, v.elements(sets)))


RUNTIME = {
    "plain": v.plain,
    "same": v.same,
    "at": v.apply,
    "domain": v.domain,
    "changed": v.changed,
    "function": v.function,
    "Function": v.Function,
    "included": v.included,
    "within": lambda a, b: v.included(a, b) and not v.same(a, b),
    "covers": lambda a, b: v.included(b, a),
    "exceeds": lambda a, b: v.included(b, a) and not v.same(a, b),
    "ordered": v.ordered,
    "elements": v.elements,
    "no_value": v.no_value,
    "Subsets": v.Subsets,
    "Functions": v.Functions,
    "Records": v.Records,
    "Tuples": v.Tuples,
    "choose": choose,
    "mapping": mapping,
    "recursive": recursive,
    "fixed": fixed,
    "union": union,
    "intersection": intersection,
    "difference": difference,
    "big_union": big_union,
    "Filtered": v.Filtered,
    "true": v.true,
    "TRUE": v.TRUE,
    "FALSE": v.FALSE,
    "Lazy": Lazy,
    "UNBOUND": UNBOUND,
}


def name(text: str) -> ast.expr:
    return ast.Name(text, ast.Load())


def call(function: str | ast.expr, *arguments: ast.expr) -> ast.expr:
    return ast.Call(name(function) if isinstance(function, str) else function, [*arguments], [])


def const(value: Any) -> ast.expr:
    return ast.Constant(value)


def tuple_(items: Sequence[ast.expr]) -> ast.expr:
    return ast.Tuple([*items], ast.Load())


def function(parameters: Sequence[str], body: ast.expr) -> ast.expr:
    return ast.Lambda(signature(parameters), body)


def signature(parameters: Sequence[str]) -> ast.arguments:
    return ast.arguments([], [ast.arg(p) for p in parameters], None, [], [], None, [])


def target(pattern: str | tuple[str, ...]) -> ast.expr:
    if isinstance(pattern, str):
        return ast.Name(pattern, ast.Store())
    return ast.Tuple([ast.Name(part, ast.Store()) for part in pattern], ast.Store())


@dataclass(slots=True)
class Reader:
    """Where the generated code finds the values of the variables."""

    whole: ast.expr
    """The state, as a tuple."""
    parts: dict[int, ast.expr] | None = None
    """Variables that are found elsewhere: a successor that is not complete yet."""
    barred: Callable[[Barred], ast.expr] | None = None
    """Reads a variable of an instance in an ENABLED."""

    def variable(self, variable: Variable) -> ast.expr:
        if self.parts is not None:
            return self.parts[variable.index]
        return ast.Subscript(self.whole, const(variable.index), ast.Load())


NOW, THEN = Reader(name("s")), Reader(name("t"))


@dataclass(slots=True)
class Around:
    """The surroundings of an expression: the names, this state, and the next one if it has one."""

    scope: Scope
    now: Reader
    then: Reader | None

    def inside(self, scope: Scope) -> Around:
        return Around(scope, self.now, self.then)


class Compiler:
    """Compiles expressions and operators; `code` turns Python's syntax tree into a function."""

    def __init__(self) -> None:
        self.globals: dict[str, Any] = dict(RUNTIME)
        self.places: list[Place] = []
        self._fresh = 0
        self._functions: dict[Operator, tuple[str, int]] = {}
        self._traits: dict[Operator, int] = {}
        self._touched: dict[Operator, int] = {}
        self._open: dict[Operator, int] = {}
        """Operators whose traits are being computed, by their depth."""
        self._deepest = NEVER
        """The outermost of them that was met again."""
        self._still = False
        """Does a variable that an action only leaves unchanged count as unused?"""
        self._priming: dict[Operator, set[int]] = {}
        self._truths: set[str] = set()
        """Operators that are certain to say TRUE or FALSE."""
        self.replaced: dict[Any, Meaning] = {}
        """Definitions for which the configuration gives others, wherever they are used."""
        self.inner: Callable[[s.Definition, Scope], dict[str, Meaning]] = lambda *_: {}
        """Makes the meaning of an INSTANCE within a LET."""
        self.enabled: Callable[[s.Node, Around], ast.expr] = _no_enabled
        self.has_barred: Callable[[], bool] = lambda: False
        """Has an instance variables for which expressions stand?"""

    # Names and places.

    def fresh(self, stem: str = "v") -> str:
        self._fresh += 1
        return f"{stem}_{self._fresh}"

    def constant(self, value: Any) -> ast.expr:
        """Return an expression for a value that is known already."""
        if type(value) in (bool, int, str):
            return const(value)
        if type(value) is v.Truth:
            return const(bool(value))
        key = self.fresh("K")
        self.globals[key] = value
        return name(key)

    def ordered(self, over: ast.expr) -> ast.expr:
        """Return the elements of a set in their order, once and for all if they are known."""
        known = self.globals.get(over.id) if isinstance(over, ast.Name) else None
        if isinstance(known, frozenset | range) and len(known) < FEW:
            return self.constant(tuple(v.ordered(known)))
        return call("ordered", over)

    def mark(self, node: ast.expr, place: Place) -> ast.expr:
        """Give `node` the line number that stands for `place`."""
        self.places.append(place)
        node.lineno = node.end_lineno = len(self.places)
        node.col_offset = node.end_col_offset = 0
        return node

    def code(self, parameters: Sequence[str], body: ast.expr | list[ast.stmt]) -> str:
        """Define a function and return its name."""
        key = self.fresh("F")
        steps: list[ast.stmt] = body if isinstance(body, list) else [ast.Return(body)]
        definition = ast.FunctionDef(key, signature(parameters), steps, [], lineno=1, col_offset=0)
        module = ast.Module([definition], [])
        ast.fix_missing_locations(module)
        exec(compile(module, FILE, "exec"), self.globals)
        return key

    def place_of(self, error: BaseException) -> Place | None:
        """Return the place in the specification at which `error` was raised."""
        trace, found = error.__traceback__, None
        while trace is not None:
            if trace.tb_frame.f_code.co_filename == FILE and trace.tb_lineno <= len(self.places):
                found = self.places[trace.tb_lineno - 1]
            trace = trace.tb_next
        return found

    # What an expression depends on.

    def traits(self, node: s.Node, scope: Scope) -> int:
        """Return what `node` depends on."""
        match node:
            case s.Literal():
                return 0
            case s.Former():
                return self.traits_of(scope.get("@"))
            case s.Except():
                inner = scope.within({"@": Value(None)})
                found = self.traits(node.function, scope)
                for path, value in node.changes:
                    for part in path:
                        found |= self.traits(part, scope)
                    found |= self.traits(value, inner)
                return found
            case s.Apply():
                return self._applied(node, scope)
            case s.Subscripted():
                found = self.traits(node.action, scope) | self.traits(node.subscript, scope)
                return found | ACTION | (TEMPORAL if node.kind in ("WF", "SF") else 0)
            case s.Let():
                inner = scope.within({})
                for definition in node.definitions:
                    if isinstance(definition.body, s.Instance):
                        inner.names.update(self.inner(definition, inner))
                    else:
                        inner.names[definition.name] = Operator(definition, inner)
                return self.traits(node.body, inner)
        found, inner = 0, scope
        for bound, over in _bound(node):
            if over is not None:
                found |= self.traits(over, scope)
            inner = inner.within(dict.fromkeys(bound, Value(None)))
        for part in _parts(node):
            found |= self.traits(part, inner)
        return found

    def touched(self, node: s.Node, scope: Scope) -> int:
        """Return the same for an action, without the variables that it only leaves unchanged."""
        self._still, self._traits, self._touched = True, self._touched, self._traits
        try:
            return self.traits(node, scope)
        finally:
            self._still, self._traits, self._touched = False, self._touched, self._traits

    def only_variables(self, node: s.Node, scope: Scope) -> bool:
        """Is this a variable, or a tuple of variables?"""
        if isinstance(node, s.TupleOf):
            return all(self.only_variables(item, scope) for item in node.items)
        if not isinstance(node, s.Apply) or node.arguments or node.path:
            return False
        try:
            meaning, _ = self.meaning(node, scope)
        except SpecError:
            return False
        match meaning:
            case Variable():
                return True
            case ByName(node=inner, scope=around):
                return self.only_variables(inner, around)
            case Operator(definition=definition, scope=around):
                return isinstance(definition.body, s.Node) and (
                    not definition.function and self.only_variables(definition.body, around)
                )
        return False

    def _applied(self, node: s.Apply, scope: Scope) -> int:
        if (
            self._still
            and node.name == "UNCHANGED"
            and self.only_variables(node.arguments[0], scope)
        ):
            return STATE | ACTION
        found = 0
        for argument in node.arguments:
            found |= self.traits(argument, scope)
        if node.name == "'":
            return found & ~STATE | (ACTION if found & STATE else 0)
        if node.name == "UNCHANGED":
            return found | ACTION
        if node.name == "ENABLED":
            return found & ~ACTION | STATE
        if node.name in ("[]", "<>", "~>"):
            return found | TEMPORAL
        try:
            meaning, arguments = self.meaning(node, scope)
        except SpecError:
            return found
        if self.primes(meaning, node.arguments, scope):
            called = self.resolved(meaning)
            assert called is not None
            fits = len(called.definition.parameters) == len(node.arguments)
            if fits and not self.is_recursive(called):
                body, inner = self.inlined(called, node.arguments, Around(scope, NOW, THEN))
                return self.traits(body, inner.scope)
        for argument in arguments:
            found |= self.traits(argument, scope)
        return found | self.traits_of(meaning)

    def traits_of(self, meaning: Meaning | None) -> int:
        match meaning:
            case Variable():
                return STATE | 1 << FIRST + meaning.index
            case Local():
                return LOCAL
            case ByName():
                return self.traits(meaning.node, meaning.scope)
            case Builtin():
                return 0 if meaning.pure else IMPURE
            case Operator():
                found = self._traits.get(meaning)
                return self._of_operator(meaning) if found is None else found
        return 0

    def _of_operator(self, meaning: Operator) -> int:
        """Operators may use themselves and each other: what is found while an outer one is still
        open holds only for that one."""
        depth = self._open.get(meaning)
        if depth is not None:
            self._deepest = min(self._deepest, depth)
            return 0
        depth = self._open[meaning] = len(self._open)
        outside, self._deepest = self._deepest, NEVER
        bound = dict.fromkeys(_parameters(meaning.definition), Value(None))
        assert isinstance(meaning.definition.body, s.Node)
        try:
            found = self.traits(meaning.definition.body, meaning.scope.within(bound))
            for over in meaning.definition.function or ():
                if over.over is not None:
                    found |= self.traits(over.over, meaning.scope)
        finally:
            del self._open[meaning]
        if self._deepest >= depth:
            self._traits[meaning] = found
            self._deepest = outside
        else:
            self._deepest = min(self._deepest, outside)
        return found

    def is_recursive(self, operator: Operator) -> bool:
        """Does the operator use itself?"""
        body = operator.definition.body
        return isinstance(body, s.Node) and _mentions(body, operator.definition.name)

    # A value that is computed once belongs to one state.  So an argument or a definition of LET
    # that stands under a prime is put in by name.

    def primes(self, meaning: Meaning, arguments: list[s.Node], scope: Scope) -> set[int]:
        """Return the places of the arguments that `meaning` asks for in the next state."""
        called = self.resolved(meaning) if arguments else None
        if called is None:
            return set()
        for parameter, argument in zip(called.definition.parameters, arguments, strict=False):
            handed = self.resolved(ByName(argument, scope)) if parameter.arity else None
            if handed is not None and self._primed_parameters(handed):
                return set(range(len(arguments)))  # it may be applied to any of them
        return self._primed_parameters(called)

    def resolved(self, meaning: Meaning) -> Operator | None:
        """Return the definition or the LAMBDA for which `meaning` stands."""
        match meaning:
            case Operator():
                return meaning
            case ByName(node=s.Lambda() as node):
                definition = s.Definition(node.place, "LAMBDA", node.parameters, node.body)
                return Operator(definition, meaning.scope)
            case ByName(node=s.Apply(arguments=[]) as node):
                with suppress(SpecError):
                    return self.resolved(self.meaning(node, meaning.scope)[0])
        return None

    def _primed_parameters(self, operator: Operator) -> set[int]:
        definition = operator.definition
        if not definition.parameters or not isinstance(definition.body, s.Node):
            return set()
        if operator not in self._priming:
            self._priming[operator] = set()
            names = [parameter.name for parameter in definition.parameters]
            inner = operator.scope.within(dict.fromkeys(names, Value(None)))
            found = self._primed(definition.body, inner, False)
            self._priming[operator] = {at for at, each in enumerate(names) if each in found}
        return self._priming[operator]

    def _primed(self, node: s.Node, scope: Scope, under: bool) -> set[str]:
        """Return the names that `node` asks for in the next state; `under`: it has a prime."""
        if isinstance(node, s.Let):
            scope = scope.within({})
            scope.names.update({d.name: Operator(d, scope) for d in node.definitions})
            found = self._primed(node.body, scope, under)
            for definition in reversed(node.definitions):
                own, body = _parameters(definition), definition.body
                parts = [bound.over for bound in definition.function or () if bound.over]
                parts += [body] if isinstance(body, s.Node) else []
                inner = scope.within(dict.fromkeys(own, Value(None)))
                for part in parts:
                    found |= self._primed(part, inner, under or definition.name in found) - {*own}
            return found
        if isinstance(node, s.Former):
            return {"@"} if under else set()
        found, places = set(), set[int]()
        if isinstance(node, s.Apply):
            if under and not node.path:
                found.add(node.name)
            if node.name in ("'", "UNCHANGED", "ENABLED"):
                under = True
            elif node.arguments and node.name not in CORE:
                with suppress(SpecError):
                    places = self.primes(self.meaning(node, scope)[0], node.arguments, scope)
            # The arguments of an instance follow, and may stand for its variables.
            places = places.union(range(len(node.arguments), len(_all_parts(node))))
        under = under or isinstance(node, s.Subscripted)
        changes = node.changes if isinstance(node, s.Except) else ()
        for at, part in enumerate(_all_parts(node)):
            has_own = any(part is value for _, value in changes)
            found |= self._primed(part, scope, under or at in places) - {"@" if has_own else ""}
        return found

    # Names.

    def meaning(self, node: s.Apply, scope: Scope) -> tuple[Meaning, list[s.Node]]:
        """Return what the name of `node` stands for, and the arguments of a parametrized instance
        that stand before its own."""
        names = scope
        for step, arguments in node.path:
            space = names.get(step)
            while isinstance(space, ByName) and isinstance(space.node, s.Apply):
                space = space.scope.get(space.node.name)
            if node.name.isdigit() and isinstance(space, Operator | ByName):
                return _numbered(space, int(node.name), node.place), []
            if not isinstance(space, Namespace):
                raise SpecError(f"{step} is no instance of a module", node.place)
            names = space.names(arguments, scope)
        found = names.get(node.name)
        if self.replaced and found is not None and not node.path:
            key = found.definition if isinstance(found, Operator) else found
            found = self.replaced.get(key, found)
        if found is None:
            if node.name in BUILT_IN:
                return Value(BUILT_IN[node.name]), []
            raise SpecError(f"{node.name} has no meaning here", node.place)
        return found, []

    # Expressions.

    def expression(self, node: s.Node, around: Around) -> ast.expr:
        """Return Python for `node`; constants are computed at once."""
        if not isinstance(node, s.Literal) and not self.traits(node, around.scope):
            folded = self._folded(node, around)
            if folded is not None:
                return folded
        return self.mark(self._expression(node, around), node.place)

    def _folded(self, node: s.Node, around: Around) -> ast.expr | None:
        """Return the value of a constant expression; None where it has none, which is an error only
        if it is asked for."""
        if isinstance(node, s.Lambda) or (
            isinstance(node, s.Apply) and self._is_operator(node, around.scope)
        ):
            return None
        try:
            body = self.mark(self._expression(node, around), node.place)
            return self.constant(self.globals[self.code((), body)]())
        except UNFOLDED:
            return None

    def _is_operator(self, node: s.Apply, scope: Scope) -> bool:
        """Is it an operator by itself, to be handed to another?"""
        if node.arguments:
            return False
        meaning = scope.get(node.name)
        if isinstance(meaning, Operator):
            return bool(meaning.definition.parameters)
        return isinstance(meaning, Builtin) and meaning.arity > 0

    def truth(self, node: s.Node, around: Around) -> ast.expr:
        """As `expression`; whatever is neither TRUE nor FALSE raises EvalError."""
        found = self.expression(node, around)
        return found if self.is_truth(found) else self.mark(call("true", found), node.place)

    def is_truth(self, found: ast.expr) -> bool:
        """Is it certain that this is TRUE or FALSE?"""
        match found:
            case ast.Constant():
                return isinstance(found.value, bool)
            case ast.Compare() | ast.UnaryOp(op=ast.Not()):
                return True
            case ast.BoolOp():
                return all(map(self.is_truth, found.values))
            case ast.IfExp():
                return self.is_truth(found.body) and self.is_truth(found.orelse)
            case ast.Call(func=ast.Name(id=called)):
                return called in TRUTHS or called in self._truths
        return False

    def plain(self, node: s.Node, around: Around) -> ast.expr:
        """As `expression`, for a part of a value: a set that is only described is written out."""
        found = self.expression(node, around)
        if self.is_truth(found):
            if isinstance(found, ast.Constant):
                return name("TRUE" if found.value else "FALSE")
            return ast.IfExp(found, name("TRUE"), name("FALSE"))
        if isinstance(found, ast.Constant):
            return found
        if isinstance(found, ast.Name) and found.id.startswith("K_"):
            value = v.plain(self.globals[found.id])
            return self.constant(value)
        if isinstance(node, s.SetOf | s.TupleOf | s.Image) or _is_read(found):
            return found
        return call("plain", found)

    def _expression(self, node: s.Node, around: Around) -> ast.expr:
        reader: Callable[[Compiler, Any, Around], ast.expr] = READERS[type(node)]
        return reader(self, node, around)

    def literal(self, node: s.Literal, around: Around) -> ast.expr:
        return const(node.value)

    def junction(self, node: s.Junction, around: Around) -> ast.expr:
        if len(node.items) == 1:
            return self.expression(node.items[0], around)
        kind: ast.boolop = ast.And() if node.conjunction else ast.Or()
        items = list(node.items)
        if node.conjunction and around.then is THEN:
            # Both states are known, and most actions fail at the variables that they leave alone.
            items.sort(key=lambda item: not self._is_frame(item, around.scope))
        return ast.BoolOp(kind, [self.truth(item, around) for item in items])

    def _is_frame(self, node: s.Node, scope: Scope) -> bool:
        """Does `node` only say that some variables are unchanged?  That is quick to answer."""
        return (
            isinstance(node, s.Apply)
            and node.name == "UNCHANGED"
            and self.only_variables(node.arguments[0], scope)
        )

    def apply(self, node: s.Apply, around: Around) -> ast.expr:
        if not node.path and (core := CORE.get(node.name)) is not None:
            return core(self, node, around)
        meaning, _ = self.meaning(node, around.scope)
        return self.applied(meaning, node.arguments, around, node)

    def applied(
        self, meaning: Meaning, arguments: list[s.Node], around: Around, node: s.Apply
    ) -> ast.expr:
        """Return Python for `meaning` with these arguments."""
        match meaning:
            case Variable():
                return around.now.variable(meaning)
            case Value():
                found = self.constant(meaning.value)
                return self._called(found, arguments, around) if arguments else found
            case Local():
                found = name(meaning.python)
                if meaning.lazy:
                    found = call(found)
                return self._called(found, arguments, around) if arguments else found
            case Barred() if around.now.barred is not None:
                return around.now.barred(meaning)
            case ByName():
                inner = around.inside(meaning.scope)
                if not arguments:
                    return self.expression(meaning.node, inner)
                return self._by_name(meaning, arguments, around, node)
            case Builtin():
                return self.built_in(meaning, arguments, around, node)
            case Operator():
                return self.operator(meaning, arguments, around, node)
            case Unknown():
                raise SpecError(
                    f"constant {meaning.name} has no value: give it in the configuration",
                    node.place,
                )
        raise SpecError(f"{node.name} is an instance of a module, and no value", node.place)

    def _called(self, found: ast.expr, arguments: list[s.Node], around: Around) -> ast.expr:
        return call(found, *(self.plain(argument, around) for argument in arguments))

    def _by_name(
        self, meaning: ByName, arguments: list[s.Node], around: Around, node: s.Apply
    ) -> ast.expr:
        """Apply an operator that was handed over by its name or as a LAMBDA."""
        handed = meaning.node
        if isinstance(handed, s.Lambda):
            given = {
                p.name: ByName(argument, around.scope)
                for p, argument in zip(handed.parameters, arguments, strict=True)
            }
            return self.expression(handed.body, around.inside(meaning.scope.within(given)))
        if isinstance(handed, s.Apply) and not handed.arguments:
            target, _ = self.meaning(handed, meaning.scope)
            return self.applied(target, arguments, around, node)
        raise SpecError(f"{node.name} is no operator", node.place)

    def built_in(
        self, meaning: Builtin, arguments: list[s.Node], around: Around, node: s.Apply
    ) -> ast.expr:
        if len(arguments) != meaning.arity:
            if not arguments:
                return self.constant(meaning.call)  # an operator that is handed over
            raise SpecError(f"{node.name} takes {meaning.arity} arguments", node.place)
        found = [self.expression(argument, around) for argument in arguments]
        if meaning.code and all(map(self.is_number, arguments, found)):
            if meaning.code in ARITHMETIC:
                return ast.BinOp(found[0], ARITHMETIC[meaning.code], found[1])
            if meaning.code in COMPARISONS:
                return ast.Compare(found[0], [COMPARISONS[meaning.code]], [found[1]])
        return call(self.constant(meaning.call), *found)

    def is_number(self, node: s.Node, found: ast.expr) -> bool:
        """Is it certain that this is a number?  Else the operator looks."""
        if isinstance(found, ast.Constant):
            return type(found.value) is int
        return isinstance(found, ast.BinOp)

    def operator(
        self, meaning: Operator, arguments: list[s.Node], around: Around, node: s.Apply
    ) -> ast.expr:
        definition = meaning.definition
        if not arguments and definition.parameters:
            return self.handed(meaning)(self, around)
        if len(arguments) != len(definition.parameters):
            raise SpecError(
                f"{definition.name} takes {len(definition.parameters)} arguments, and is given "
                f"{len(arguments)}",
                node.place,
            )
        traits = self.traits_of(meaning)
        primes = self.primes(meaning, arguments, around.scope)
        if (primes or traits & LOCAL) and self.is_recursive(meaning):
            raise SpecError(
                f"{definition.name} is recursive, and a checker cannot follow the primes here: "
                "define it outside of LET and without primes, and give it primed arguments",
                node.place,
            )
        if traits & LOCAL or primes or self._reads_barred(around, traits):
            return self.expression(*self.inlined(meaning, arguments, around))
        key, traits = self.function_of(meaning, traits)
        states = []
        if traits & STATE:
            states.append(around.now.whole)
        if traits & ACTION:
            states.append(self._next(around, node).whole)
        given = [
            self.handed_over(argument, around) if parameter.arity else self.plain(argument, around)
            for parameter, argument in zip(definition.parameters, arguments, strict=True)
        ]
        return call(key, *states, *given)

    def _reads_barred(self, around: Around, traits: int) -> bool:
        """Has the code to read variables that no state has?"""
        then = around.then is not None and around.then.barred is not None
        return bool(traits & (STATE | ACTION)) and (then or around.now.barred is not None)

    def _next(self, around: Around, node: s.Node) -> Reader:
        if around.then is None:
            raise SpecError("there is no next state here for a primed variable", node.place)
        return around.then

    def inlined(
        self, meaning: Operator, arguments: list[s.Node], around: Around
    ) -> tuple[s.Node, Around]:
        """Return the body with the arguments put in by name, and what it is compiled in."""
        body, parameters = meaning.definition.body, meaning.definition.parameters
        assert isinstance(body, s.Node)
        given = {
            parameter.name: _forwarded(argument, around.scope)
            for parameter, argument in zip(parameters, arguments, strict=True)
        }
        if meaning.definition.function is not None:
            body = s.FunctionOf(meaning.definition.place, meaning.definition.function, body)
        return body, around.inside(meaning.scope.within(given))

    def function_of(self, meaning: Operator, traits: int) -> tuple[str, int]:
        """Return the name of the Python function for an operator, and what it depends on."""
        if meaning not in self._functions:
            definition = meaning.definition
            key = self.fresh("O")
            self._functions[meaning] = key, traits
            names = {p.name: Local(self.fresh(), p.arity) for p in definition.parameters}
            states = ["s"] * bool(traits & STATE) + ["t"] * bool(traits & ACTION)
            around = Around(meaning.scope.within(dict(names)), NOW, THEN)
            assert isinstance(definition.body, s.Node)
            try:
                if definition.function is None:
                    body = self.expression(definition.body, around)
                else:
                    body = self.defined(definition, around)
            except SpecError:
                del self._functions[meaning]
                raise
            made = self.code([*states, *(local.python for local in names.values())], body)
            if self.is_truth(body):
                self._truths.add(key)
            self.globals[key] = self.globals[made]
        return self._functions[meaning]

    def defined(self, definition: s.Definition, around: Around) -> ast.expr:
        """`f[x \\in S] == e`, where e may use f."""
        assert definition.function is not None and isinstance(definition.body, s.Node)
        own = self.fresh()
        inner = around.inside(around.scope.within({definition.name: Local(own)}))
        over, rule = self.rule(definition.function, definition.body, around, inner)
        return call("recursive", over, function([own], rule))

    def rule(
        self, bounds: list[s.Bound], body: s.Node, around: Around, inner: Around
    ) -> tuple[ast.expr, ast.expr]:
        """Return the domain of a function, and a Python function of one argument for its values."""
        sets: list[ast.expr] = []
        parameters: list[str | tuple[str, ...]] = []
        names: dict[str, Meaning] = {}
        for bound in bounds:
            assert bound.over is not None
            for pattern in bound.patterns:
                sets.append(self.expression(bound.over, around))
                parameters.append(self._local(pattern, names))
        value = self.plain(body, inner.inside(inner.scope.within(names)))
        if len(parameters) == 1 and isinstance(parameters[0], str):
            return sets[0], function([parameters[0]], value)
        flat = [p if isinstance(p, str) else self.fresh() for p in parameters]
        for parameter, outer in zip(parameters, flat, strict=True):
            if not isinstance(parameter, str):
                value = call(function(parameter, value), ast.Starred(name(outer), ast.Load()))
        if len(flat) == 1:
            return sets[0], function(flat, value)
        key = self.fresh()
        given = ast.Starred(name(key), ast.Load())
        return call("Tuples", *sets), function([key], call(function(flat, value), given))

    def _local(self, pattern: s.Pattern, names: dict[str, Meaning]) -> str | tuple[str, ...]:
        """Return Python's names for the variables of `pattern`, and note them in `names`."""
        if isinstance(pattern, str):
            local = self.fresh()
            names[pattern] = Local(local)
            return local
        found = tuple(self.fresh() for _ in pattern)
        names.update({part: Local(local) for part, local in zip(pattern, found, strict=True)})
        return found

    def handed(self, meaning: Operator) -> Callable[[Compiler, Around], ast.expr]:
        """Return what makes a Python function of an operator that is handed to another."""

        def make(_: Compiler, around: Around) -> ast.expr:
            parameters = meaning.definition.parameters
            locals_ = [Local(self.fresh(), p.arity) for p in parameters]
            names = {p.name: local for p, local in zip(parameters, locals_, strict=True)}
            body = meaning.definition.body
            assert isinstance(body, s.Node)
            inner = around.inside(meaning.scope.within(dict(names)))
            return function([local.python for local in locals_], self.plain(body, inner))

        return make

    def handed_over(self, node: s.Node, around: Around) -> ast.expr:
        """An argument that is an operator, as a Python function."""
        if isinstance(node, s.Lambda):
            return self.lambda_(node, around)
        if isinstance(node, s.Apply) and not node.arguments:
            if (core := CORE_FUNCTIONS.get(node.name)) is not None and not node.path:
                return name(core)
            meaning, _ = self.meaning(node, around.scope)
            while isinstance(meaning, ByName):
                return self.handed_over(meaning.node, around.inside(meaning.scope))
            return self.applied(meaning, [], around, node)
        raise SpecError("expected an operator here", node.place)

    def lambda_(self, node: s.Lambda, around: Around) -> ast.expr:
        names = {p.name: Local(self.fresh(), p.arity) for p in node.parameters}
        inner = around.inside(around.scope.within(dict(names)))
        return function([n.python for n in names.values()], self.plain(node.body, inner))

    def loops(
        self, bounds: list[s.Bound], around: Around, place: Place
    ) -> tuple[list[ast.comprehension], Around]:
        """Return the loops over `bounds`, and what is compiled inside of them."""
        found, names = [], dict[str, Meaning]()
        for bound in bounds:
            for pattern in bound.patterns:
                if bound.over is None:
                    over = self.mark(call("no_value", const(EVERYTHING)), place)
                else:
                    over = self.expression(bound.over, around)
                local = target(self._local(pattern, names))
                found.append(ast.comprehension(local, over, [], 0))
        return found, around.inside(around.scope.within(names))

    def quantified(self, node: s.Quantified, around: Around) -> ast.expr:
        loops, inner = self.loops(node.bounds, around, node.place)
        found = ast.GeneratorExp(self.truth(node.body, inner), loops)
        return call("all" if node.universal else "any", found)

    def choose(self, node: s.Choose, around: Around) -> ast.expr:
        if node.over is None:
            return call("no_value", const(ANYTHING))
        bound = [s.Bound([node.pattern], node.over)]
        over, rule = self.rule(bound, node.body, around, around)
        return call("choose", over, rule)

    def set_of(self, node: s.SetOf, around: Around) -> ast.expr:
        return call("frozenset", tuple_([self.plain(item, around) for item in node.items]))

    def filter(self, node: s.Filter, around: Around) -> ast.expr:
        (loop,), inner = self.loops([s.Bound([node.pattern], node.over)], around, node.place)
        test = self.truth(node.body, inner)
        loop.ifs = [test]
        item = _loaded(loop.target)
        made = call("frozenset", ast.ListComp(item, [loop]))
        if isinstance(loop.iter, ast.Name) and loop.iter.id.startswith("K_"):
            whole = self.globals[loop.iter.id]
            if isinstance(whole, frozenset | range) and len(whole) < FEW:
                return made
        if isinstance(item, ast.Name):
            asks = function([item.id], test)
        else:
            assert isinstance(item, ast.Tuple)
            names, one = [part.id for part in item.elts if isinstance(part, ast.Name)], self.fresh()
            asks = function([one], call(function(names, test), ast.Starred(name(one), ast.Load())))
        over = self.expression(node.over, around)
        return call("Filtered", over, asks, function([], made))

    def image(self, node: s.Image, around: Around) -> ast.expr:
        loops, inner = self.loops(node.bounds, around, node.place)
        return call("frozenset", ast.ListComp(self.plain(node.item, inner), loops))

    def function_like(self, node: s.FunctionOf, around: Around) -> ast.expr:
        over, rule = self.rule(node.bounds, node.body, around, around)
        keys = self.globals.get(over.id) if isinstance(over, ast.Name) else None
        if isinstance(keys, frozenset | range) and isinstance(rule, ast.Lambda) and len(keys):
            # The domain is known: no need to look at it each time.
            items, parameter = v.ordered(keys), rule.args.args[0].arg
            loop = ast.comprehension(target(parameter), self.constant(tuple(items)), [], 0)
            if items == list(range(1, len(items) + 1)):
                return call("tuple", ast.ListComp(rule.body, [loop]))
            return call("Function", ast.DictComp(name(parameter), rule.body, [loop]))
        return call("mapping", over, rule)

    def function_set(self, node: s.FunctionSet, around: Around) -> ast.expr:
        parts = (node.domain, node.range)
        return call("Functions", *(self.expression(part, around) for part in parts))

    def record(self, node: s.RecordOf, around: Around) -> ast.expr:
        read = self.expression if node.of_sets else self.plain
        keys = [const(key) for key, _ in node.fields]
        whole = ast.Dict([*keys], [read(value, around) for _, value in node.fields])
        return call("Records" if node.of_sets else "Function", whole)

    def tuple_of(self, node: s.TupleOf, around: Around) -> ast.expr:
        return tuple_([self.plain(item, around) for item in node.items])

    def at(self, node: s.At, around: Around) -> ast.expr:
        arguments = [self.plain(argument, around) for argument in node.arguments]
        key = arguments[0] if len(arguments) == 1 else tuple_(arguments)
        return call("at", self.expression(node.function, around), key)

    def except_(self, node: s.Except, around: Around) -> ast.expr:
        found = self.expression(node.function, around)
        for path, value in node.changes:
            if "@" in self._primed(value, around.scope, False):
                raise SpecError("Comitia cannot prime @: write out what it stands for", value.place)
            former = self.fresh()
            inner = around.inside(around.scope.within({"@": Local(former)}))
            new = function([former], self.expression(value, inner))
            found = call("changed", found, tuple_([self.plain(k, around) for k in path]), new)
        return found

    def former(self, node: s.Former, around: Around) -> ast.expr:
        found = around.scope.get("@")
        if not isinstance(found, Local):
            raise SpecError("@ has a meaning only in the new value of an EXCEPT", node.place)
        return name(found.python)

    def if_(self, node: s.If, around: Around) -> ast.expr:
        then, other = self.expression(node.then, around), self.expression(node.other, around)
        return ast.IfExp(self.truth(node.test, around), then, other)

    def case(self, node: s.Case, around: Around) -> ast.expr:
        if node.other is not None:
            found = self.expression(node.other, around)
        else:
            found = call("no_value", const("no arm of this CASE is true"))
        for test, value in reversed(node.arms):
            found = ast.IfExp(self.truth(test, around), self.expression(value, around), found)
        return found

    def let(self, node: s.Let, around: Around) -> ast.expr:
        if not node.definitions:
            return self.expression(node.body, around)
        first, rest = node.definitions[0], s.Let(node.place, node.definitions[1:], node.body)
        if isinstance(first.body, s.Instance):
            inner = around.scope.within({})
            inner.names.update(self.inner(first, inner))
            return self.expression(rest, around.inside(inner))
        local = self.local_definition(first, rest, around)
        if local is None:
            inner = around.scope.within({})
            inner.names[first.name] = Operator(first, inner)
            return self.expression(rest, around.inside(inner))
        meaning, value = local
        inner = around.scope.within({first.name: meaning})
        return call(function([meaning.python], self.expression(rest, around.inside(inner))), value)

    def local_definition(
        self, definition: s.Definition, rest: s.Node, around: Around
    ) -> tuple[Local, ast.expr] | None:
        """Return a definition of LET as a Python variable; None where it has to be put in by name:
        one that speaks of the next state, has a prime in the `rest` of the LET, or does not depend
        on what is around it."""
        inner = around.scope.within({})
        operator = Operator(definition, inner)
        inner.names[definition.name] = operator
        traits = self.traits_of(operator)
        if (
            traits & ACTION
            or not traits & (LOCAL | STATE)
            or isinstance(definition.body, s.Instance)
            or self._primed_parameters(operator)
            or (traits & STATE and definition.name in self._primed(rest, inner, False))
        ):
            return None
        own = self.fresh()
        uses = _mentions(definition.body, definition.name)
        if definition.function is not None:
            made = self.defined(definition, around)
            return Local(own, lazy=True), call("Lazy", function([], made))
        if not definition.parameters:
            value = self.plain(definition.body, around)
            return Local(own, lazy=True), call("Lazy", function([], value))
        names: dict[str, Meaning] = {
            p.name: Local(self.fresh(), p.arity) for p in definition.parameters
        }
        parameters = [local.python for local in names.values() if isinstance(local, Local)]
        itself = Local(own, len(parameters))
        scope = around.scope.within({definition.name: itself}).within(names)
        made = function(parameters, self.plain(definition.body, around.inside(scope)))
        return itself, call("fixed", function([own], made)) if uses else made

    def subscripted(self, node: s.Subscripted, around: Around) -> ast.expr:
        if node.kind not in ("[]", "<>"):
            raise SpecError("fairness is no state predicate: name it in PROPERTY", node.place)
        action = self.expression(node.action, around)
        still = self.unchanged(node.subscript, around)
        if node.kind == "[]":
            return ast.BoolOp(ast.Or(), [action, still])
        return ast.BoolOp(ast.And(), [action, ast.UnaryOp(ast.Not(), still)])

    def unchanged(self, node: s.Node, around: Around) -> ast.expr:
        after = Around(around.scope, self._next(around, node), None)
        return call("same", self.plain(node, around), self.plain(node, after))

    # Operators of the language itself.

    def primed(self, node: s.Apply, around: Around) -> ast.expr:
        after = self._next(around, node)
        return self.expression(node.arguments[0], Around(around.scope, after, None))

    def equal(self, node: s.Apply, around: Around) -> ast.expr:
        one, other = (self.expression(argument, around) for argument in node.arguments)
        found = call("same", one, other)
        return ast.UnaryOp(ast.Not(), found) if node.name == "#" else found

    def member(self, node: s.Apply, around: Around) -> ast.expr:
        kind: ast.cmpop = ast.In() if node.name == "\\in" else ast.NotIn()
        item, whole = node.arguments
        return ast.Compare(self.plain(item, around), [kind], [self.expression(whole, around)])

    def negated(self, node: s.Apply, around: Around) -> ast.expr:
        return ast.UnaryOp(ast.Not(), self.truth(node.arguments[0], around))

    def implied(self, node: s.Apply, around: Around) -> ast.expr:
        one, other = (self.truth(argument, around) for argument in node.arguments)
        return ast.BoolOp(ast.Or(), [ast.UnaryOp(ast.Not(), one), other])

    def equivalent(self, node: s.Apply, around: Around) -> ast.expr:
        one, other = (self.truth(argument, around) for argument in node.arguments)
        return ast.Compare(one, [ast.Eq()], [other])

    def by_function(self, node: s.Apply, around: Around) -> ast.expr:
        found = [self.expression(argument, around) for argument in node.arguments]
        return call(CORE_FUNCTIONS[node.name], *found)

    def product(self, node: s.Apply, around: Around) -> ast.expr:
        return call("Tuples", *(self.expression(part, around) for part in node.arguments))

    def still(self, node: s.Apply, around: Around) -> ast.expr:
        return self.unchanged(node.arguments[0], around)

    def is_enabled(self, node: s.Apply, around: Around) -> ast.expr:
        return self.enabled(node.arguments[0], around)

    def temporal(self, node: s.Apply, around: Around) -> ast.expr:
        raise SpecError(f"{node.name} speaks of whole runs: name it in PROPERTY", node.place)


def _no_enabled(node: s.Node, around: Around) -> ast.expr:
    raise SpecError("ENABLED has no meaning here", node.place)


def _is_read(found: ast.expr) -> bool:
    """Is this the value of a variable, which is plain already?"""
    return isinstance(found, ast.Subscript) or (
        isinstance(found, ast.Name) and found.id.startswith(("v_", "p_"))
    )


def _loaded(node: ast.expr) -> ast.expr:
    if isinstance(node, ast.Tuple):
        return tuple_([_loaded(part) for part in node.elts])
    assert isinstance(node, ast.Name)
    return name(node.id)


def _forwarded(node: s.Node, scope: Scope) -> Meaning:
    """An argument put in by name; a mere name is followed, so that chains stay short."""
    if isinstance(node, s.Apply) and not node.arguments and not node.path:
        found = scope.get(node.name)
        if isinstance(found, Local | ByName | Value | Variable):
            return found
    return ByName(node, scope)


def _parameters(definition: s.Definition) -> list[str]:
    names = [parameter.name for parameter in definition.parameters]
    for bound in definition.function or ():
        for pattern in bound.patterns:
            names += [pattern] if isinstance(pattern, str) else pattern
    return names


def _bound(node: s.Node) -> list[tuple[list[str], s.Node | None]]:
    """The names that `node` binds in its body, and the sets they come from."""
    match node:
        case s.Quantified() | s.Image() | s.FunctionOf():
            bounds = node.bounds
        case s.Choose() | s.Filter():
            bounds = [s.Bound([node.pattern], node.over)]
        case s.Lambda():
            return [([parameter.name for parameter in node.parameters], None)]
        case _:
            return []
    found: list[tuple[list[str], s.Node | None]] = []
    for bound in bounds:
        names: list[str] = []
        for pattern in bound.patterns:
            names += [pattern] if isinstance(pattern, str) else pattern
        found.append((names, bound.over))
    return found


def _parts(node: s.Node) -> list[s.Node]:
    """The expressions directly in `node`, in which the names of `_bound` are bound."""
    match node:
        case s.Junction() | s.SetOf() | s.TupleOf():
            return node.items
        case s.Quantified() | s.Choose() | s.Filter() | s.FunctionOf() | s.Lambda():
            return [node.body]
        case s.Image():
            return [node.item]
        case s.FunctionSet():
            return [node.domain, node.range]
        case s.RecordOf():
            return [value for _, value in node.fields]
        case s.At():
            return [node.function, *node.arguments]
        case s.Except():
            found = [node.function]
            for path, value in node.changes:
                found += [*path, value]
            return found
        case s.If():
            return [node.test, node.then, node.other]
        case s.Case():
            arms = [part for arm in node.arms for part in arm]
            return [*arms, node.other] if node.other is not None else arms
    return []


def _all_parts(node: s.Node) -> list[s.Node]:
    """Every expression directly in `node`, with those in its bounds and definitions."""
    found = _parts(node) + [over for _, over in _bound(node) if over is not None]
    match node:
        case s.Apply():
            found += node.arguments
            for _, arguments in node.path:
                found += arguments
        case s.Subscripted():
            found += [node.action, node.subscript]
        case s.Let():
            found.append(node.body)
            found += [d.body for d in node.definitions if isinstance(d.body, s.Node)]
    return found


def _numbered(space: Operator | ByName, number: int, place: Place) -> ByName:
    """`Inv!2`, the second part of a definition."""
    body = space.definition.body if isinstance(space, Operator) else space.node
    parts = body.arguments if isinstance(body, s.Apply) else _parts(body)  # type: ignore[arg-type]
    if not 0 < number <= len(parts):
        raise SpecError(f"there is no part {number} here", place)
    return ByName(parts[number - 1], space.scope)


def _mentions(node: s.Node, named: str) -> bool:
    """Does `node` use the name, and mean what surrounds it?"""
    if isinstance(node, s.Apply) and node.name == named and not node.path:
        return True
    if any(named in names for names, _ in _bound(node)):
        return any(over is not None and _mentions(over, named) for _, over in _bound(node))
    if isinstance(node, s.Let) and any(d.name == named for d in node.definitions):
        return False
    return any(_mentions(part, named) for part in _all_parts(node))


ARITHMETIC: dict[str, ast.operator] = {"+": ast.Add(), "-": ast.Sub(), "*": ast.Mult()}
COMPARISONS: dict[str, ast.cmpop] = {
    "<": ast.Lt(), ">": ast.Gt(), "<=": ast.LtE(), ">=": ast.GtE(),
}  # fmt: skip
CORE_FUNCTIONS = {
    "\\cup": "union", "\\cap": "intersection", "\\": "difference", "SUBSET": "Subsets",
    "UNION": "big_union", "DOMAIN": "domain", **COMPARED,
}  # fmt: skip
TRUTHS = frozenset(["all", "any", "same", "true", *COMPARED.values()])
"""Functions of the generated code that say TRUE or FALSE."""
CORE: dict[str, Callable[[Compiler, s.Apply, Around], ast.expr]] = {
    "'": Compiler.primed,
    "=": Compiler.equal,
    "#": Compiler.equal,
    "\\in": Compiler.member,
    "\\notin": Compiler.member,
    "~": Compiler.negated,
    "=>": Compiler.implied,
    "<=>": Compiler.equivalent,
    "\\X": Compiler.product,
    "UNCHANGED": Compiler.still,
    "ENABLED": Compiler.is_enabled,
    "[]": Compiler.temporal,
    "<>": Compiler.temporal,
    "~>": Compiler.temporal,
    **dict.fromkeys(CORE_FUNCTIONS, Compiler.by_function),
}
READERS: dict[type[s.Node], Callable[[Compiler, Any, Around], ast.expr]] = {
    s.Literal: Compiler.literal,
    s.Junction: Compiler.junction,
    s.Apply: Compiler.apply,
    s.Quantified: Compiler.quantified,
    s.Choose: Compiler.choose,
    s.SetOf: Compiler.set_of,
    s.Filter: Compiler.filter,
    s.Image: Compiler.image,
    s.FunctionOf: Compiler.function_like,
    s.FunctionSet: Compiler.function_set,
    s.RecordOf: Compiler.record,
    s.TupleOf: Compiler.tuple_of,
    s.At: Compiler.at,
    s.Except: Compiler.except_,
    s.Former: Compiler.former,
    s.If: Compiler.if_,
    s.Case: Compiler.case,
    s.Let: Compiler.let,
    s.Lambda: Compiler.lambda_,
    s.Subscripted: Compiler.subscripted,
}
