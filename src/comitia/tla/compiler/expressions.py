"""Expressions of TLA+ as Python code: compiled once, and as quick as Python written by hand.

`Compiler.expression` returns Python's syntax tree.  Each place of the specification has a line
number of its own in the generated code, so an error during a search names the place in the file.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise, zip_longest
from typing import Any

from comitia.tla import set_operators, strict_equality
from comitia.tla import values as v
from comitia.tla.compiler import caches
from comitia.tla.compiler.strictness import Strictness
from comitia.tla.errors import Place, SpecError
from comitia.tla.stdlib.standard import PRELUDE, Builtin, Effect, at_level
from comitia.tla.syntax import tree as s
from comitia.tla.syntax.scopes import (
    BarredVariable,
    Closure,
    Local,
    Meaning,
    Namespace,
    Operator,
    PassingMode,
    Scope,
    UnsetConstant,
    Value,
    Variable,
)

FILE = "<TLA+>"
STATE, ACTION, TEMPORAL, LOCAL, FILES, RANDOM, REGISTERS = 1, 2, 4, 8, 16, 32, 64
"""The things on which an expression may depend; 0 for constants."""
IMPURE = RANDOM | REGISTERS
EFFECTS = {None: 0, Effect.READS: FILES, Effect.RANDOM: RANDOM, Effect.OTHER: REGISTERS}
FIRST_VARIABLE = 7
"""The bit of the first variable; the others follow, so that it is known which are used."""
NEVER = 1 << 30
SMALL_SET = 64
"""Parts of smaller sets are written out at once."""
MAX_EAGER_DOMAIN = 1 << 16
"""A function on a larger set computes its values when they are asked for."""
BUILT_IN = {"BOOLEAN": v.BOOLEAN, "STRING": v.STRING}

UNBOUNDED_QUANTIFIER = "a checker needs a set here: write \\in"
UNBOUNDED_CHOOSE = (
    "a checker cannot choose from everything: give the set, or replace the definition in the "
    "configuration"
)
"""Both are errors only where the expression is evaluated: most such definitions are replaced."""

FOLDING_ERRORS = (*v.EVALUATION_ERRORS, NameError)  # the last: a recursive operator being compiled
"""Errors by which a constant expression is found to have no value, or none yet."""


class Unbound:
    """The value of a primed variable that the action has not given yet."""

    def __eq__(self, other: object) -> bool:
        raise v.EvalError("a primed variable is read before the action gives it a value")

    def __hash__(self) -> int:
        raise v.EvalError("a primed variable is read before the action gives it a value")

    def __repr__(self) -> str:
        return "a primed variable that has no value yet"


UNBOUND = Unbound()


class Lazy:
    """An argument, or a value of LET, that is computed when it is first needed."""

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
    if type(over) is not frozenset and v.size_bound(v.as_set(over)) > MAX_EAGER_DOMAIN:
        return v.LazyFunction(over, rule)
    return v.function({key: v.plain(rule(key)) for key in v.ordered(over)})


def recursive(over: Any, make: Callable[[Any], Callable[[Any], Any]]) -> v.LazyFunction:
    """A function whose rule uses the function itself."""
    found = v.LazyFunction(v.as_set(over), lambda argument: rule(argument))
    rule = make(found)
    return found


def fixed(make: Callable[[Any], Callable[..., Any]]) -> Callable[..., Any]:
    """An operator of LET that uses itself."""

    def call(*arguments: Any) -> Any:
        return rule(*arguments)

    rule = make(call)
    return call


def unpacked(item: Any, count: int) -> Any:
    """Return a value for the pattern `<<a, b>>`."""
    if type(item) is not tuple or len(item) != count:
        raise v.EvalError(f"{v.show(item)} is no tuple of {count} values")
    return item


def tuples(over: Any, count: int) -> Any:
    """Return the elements of a set for such a pattern."""
    for item in (found := v.elements(over)):
        unpacked(item, count)
    return found


RUNTIME = {
    "plain": v.plain,
    "held": set_operators.held,
    "same": strict_equality.same,
    "becomes": strict_equality.becomes,
    "distinct": strict_equality.distinct,
    "member": strict_equality.member,
    "subset": strict_equality.subset,
    "at": v.apply,
    "domain": v.domain,
    "changed": v.changed,
    "function": v.function,
    "Function": v.Function,
    "elements": v.elements,
    "no_value": v.no_value,
    "beyond": v.beyond_limit,
    "unpacked": unpacked,
    "tuples": tuples,
    "Subsets": v.Subsets,
    "Functions": v.Functions,
    "Records": v.Records,
    "Tuples": v.Tuples,
    "choose": choose,
    "mapping": mapping,
    "recursive": recursive,
    "fixed": fixed,
    "union": set_operators.union,
    "intersection": set_operators.intersection,
    "difference": set_operators.difference,
    "big_union": set_operators.big_union,
    "union_of": set_operators.union_of,
    "Filtered": v.FilteredSet,
    "true": v.true,
    "TRUE": v.TRUE,
    "FALSE": v.FALSE,
    "Lazy": Lazy,
    "at_level": at_level,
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
class StateAccess:
    """Where the generated code finds the values of the variables."""

    whole: ast.expr
    """The state, as a tuple."""
    parts: dict[int, ast.expr] | None = None
    """Variables that are found elsewhere: a successor that is not complete yet."""
    barred: dict[BarredVariable, ast.expr] = field(default_factory=dict)
    """The variables of an instance, in an ENABLED of that instance."""

    def variable(self, variable: Variable) -> ast.expr:
        if self.parts is not None:
            return self.parts[variable.index]
        return ast.Subscript(self.whole, const(variable.index), ast.Load())


CURRENT, NEXT = StateAccess(name("s")), StateAccess(name("t"))


@dataclass(slots=True)
class Environment:
    """The surroundings of an expression: the names, this state, and the next one if it has one."""

    scope: Scope
    now: StateAccess
    then: StateAccess | None

    def inside(self, scope: Scope) -> Environment:
        return Environment(scope, self.now, self.then)


class Compiler:
    """Compiles expressions and operators; `code` turns Python's syntax tree into a function."""

    def __init__(self) -> None:
        self.globals: dict[str, Any] = dict(RUNTIME)
        self.globals |= {"record": caches.records(), "ordered": caches.orders()}
        self.places: list[Place] = []
        self._fresh = 0
        self._functions: dict[tuple[Operator, tuple[PassingMode, ...]], str] = {}
        self._strictness = Strictness(lambda node, scope: self.meaning(node, scope)[0])
        self._recursive: dict[s.Definition, bool] = {}
        self._drawn_once: set[Operator] = set()
        """Constants of a module that are chosen at random: all uses get the same value."""
        self._held: set[str] = set()
        """The variables of the generated code whose values need not be plain."""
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
        self._numbers: set[str] = set()
        """Those that are certain to give a number."""
        self.replaced: dict[Any, Meaning] = {}
        """Definitions for which the configuration gives others, wherever they are used; those of an
        instance by their names, such as I!Op."""
        self.inner: Callable[[s.Definition, Scope], dict[str, Meaning]] = lambda *_: {}
        """Makes the meanings of a definition within a LET, which may be an INSTANCE."""
        self.enabled: Callable[[s.Node, Environment], ast.expr] = _no_enabled
        self.between: Callable[[s.Apply, Environment], ast.expr] = _no_enabled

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
        known = self.known(over)
        if isinstance(known, frozenset | range) and v.size(known) < SMALL_SET:
            return self.constant(tuple(v.ordered(known)))
        if isinstance(over, ast.Call) and _callee(over) == "elements":
            over = over.args[0]
        return call("ordered", over)

    def known(self, found: ast.expr) -> Any:
        """Return the value of a constant that is no literal; None for other code."""
        is_known = isinstance(found, ast.Name) and found.id.startswith("K_")
        return self.globals[found.id] if is_known else None  # type: ignore[attr-defined]

    def _written(self, found: ast.expr) -> ast.expr:
        """Return the quickest code for a value that is written out at once."""
        match found:
            case ast.Call(func=ast.Name(id="Filtered"), args=[over, _, ast.Lambda(body=made)]):
                if self._is_plain(over):
                    return made
        return found

    def elements(self, over: ast.expr, pattern: s.Pattern) -> ast.expr:
        """Return what a loop runs through; Python would also run through a function."""
        if not isinstance(pattern, str):
            return call("tuples", over, const(len(pattern)))
        known, over = self.known(over), self._written(over)
        is_small = v.is_set(known) and not set_operators.is_large(known)
        return over if is_small or _callee(over) in ENUMERATED_SETS else call("elements", over)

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
            case s.OldValue():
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
            case s.SubscriptedAction():
                found = self.traits(node.action, scope) | self.traits(node.subscript, scope)
                return found | ACTION | (TEMPORAL if node.kind in ("WF", "SF") else 0)
            case s.Let():
                return self.traits(node.body, self.within(node, scope))
        found, inner = 0, scope
        for bound, over in s.bound(node):
            if over is not None:
                found |= self.traits(over, scope)
            inner = inner.within(dict.fromkeys(bound, Value(None)))
        for part in s.parts(node):
            found |= self.traits(part, inner)
        return found

    def within(self, node: s.Let, scope: Scope) -> Scope:
        """Return the scope of the body of a LET, whose definitions are put in by name."""
        inner = scope.within({})
        for definition in node.definitions:
            inner.names.update(self.inner(definition, inner))
        return inner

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
            case Closure(node=inner, scope=around):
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
        if node.name == "\\cdot":
            return found | STATE | ACTION
        if node.name == "UNCHANGED":
            return found | ACTION
        if node.name == "ENABLED":
            return found & ~ACTION | STATE
        if node.name in s.TEMPORAL:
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
                body, inner = self.inlined(
                    called, node.arguments, Environment(scope, CURRENT, NEXT)
                )
                return self.traits(body, inner.scope)
        for argument in arguments:
            found |= self.traits(argument, scope)
        return found | self.traits_of(meaning)

    def traits_of(self, meaning: Meaning | None) -> int:
        match meaning:
            case Variable():
                return STATE | 1 << FIRST_VARIABLE + meaning.index
            case Local():
                return LOCAL
            case Closure():
                return self.traits(meaning.node, meaning.scope)
            case Builtin():
                return EFFECTS[meaning.effect]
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
        bound = dict.fromkeys(s.parameter_names(meaning.definition), Value(None))
        assert isinstance(meaning.definition.body, s.Node)
        try:
            found = self.traits(meaning.definition.body, meaning.scope.within(bound))
            for over in meaning.definition.function or ():
                if over.over is not None:
                    found |= self.traits(over.over, meaning.scope)
        finally:
            del self._open[meaning]
        if found == RANDOM and meaning.definition.outermost and not bound:
            self._drawn_once.add(meaning)
            found = 0
        if self._deepest >= depth:
            self._traits[meaning] = found
            self._deepest = outside
        else:
            self._deepest = min(self._deepest, outside)
        return found

    def is_recursive(self, operator: Operator) -> bool:
        """Does the operator use itself, directly or through others?"""
        definition = operator.definition
        if definition not in self._recursive:
            found = [definition]
            for each in found if definition.recursive else ():  # grows while it is read
                for other in map(operator.scope.get, _names(each.body)):
                    if isinstance(other, Operator) and other.definition not in found:
                        found.append(other.definition)
            self._recursive[definition] = any(definition.name in _names(d.body) for d in found)
        return self._recursive[definition]

    # A value that is computed once belongs to one state.  So an argument or a definition of LET
    # that stands under a prime is put in by name.

    def primes(self, meaning: Meaning, arguments: list[s.Node], scope: Scope) -> set[int]:
        """Return the places of the arguments that `meaning` asks for in the next state."""
        called = self.resolved(meaning) if arguments else None
        if called is None:
            return set()
        for parameter, argument in zip(called.definition.parameters, arguments, strict=False):
            handed = self.resolved(Closure(argument, scope)) if parameter.arity else None
            if handed is not None and self._primed_parameters(handed):
                return set(range(len(arguments)))  # it may be applied to any of them
        return self._primed_parameters(called)

    def resolved(self, meaning: Meaning) -> Operator | None:
        """Return the definition or the LAMBDA for which `meaning` stands."""
        match meaning:
            case Operator():
                return meaning
            case Closure(node=s.Lambda() as node):
                definition = s.Definition(node.place, "LAMBDA", node.parameters, node.body)
                return Operator(definition, meaning.scope)
            case Closure(node=s.Apply(arguments=[]) as node):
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
                own, body = s.parameter_names(definition), definition.body
                parts = [bound.over for bound in definition.function or () if bound.over]
                parts += [body] if isinstance(body, s.Node) else []
                inner = scope.within(dict.fromkeys(own, Value(None)))
                for part in parts:
                    found |= self._primed(part, inner, under or definition.name in found) - {*own}
            return found
        if isinstance(node, s.OldValue):
            return {"@"} if under else set()
        found, places = set(), set[int]()
        if isinstance(node, s.Apply):
            if under and not node.path:
                found.add(node.name)
            if node.name in ("'", "UNCHANGED", "ENABLED", "\\cdot"):
                under = True
            elif node.arguments and node.name not in CORE:
                with suppress(SpecError):
                    places = self.primes(self.meaning(node, scope)[0], node.arguments, scope)
            # The arguments of an instance follow, and may stand for its variables.
            places = places.union(range(len(node.arguments), len(s.all_parts(node))))
        under = under or isinstance(node, s.SubscriptedAction)
        changes = node.changes if isinstance(node, s.Except) else ()
        for at, part in enumerate(s.all_parts(node)):
            has_own = any(part is value for _, value in changes)
            found |= self._primed(part, scope, under or at in places) - {"@" if has_own else ""}
        return found

    # Names.

    def meaning(self, node: s.Apply, scope: Scope) -> tuple[Meaning, list[s.Node]]:
        """Return what the name of `node` stands for, and the arguments of a parametrized instance
        that stand before its own."""
        names = scope
        for at, (step, arguments) in enumerate(node.path):
            space = names.get(step)
            while isinstance(space, Closure) and isinstance(space.node, s.Apply):
                space = space.scope.get(space.node.name)
            if isinstance(space, Operator):
                steps = [*node.path[at:], (node.name, node.arguments)]
                return _selected(space, steps, scope, node.place), []
            if not isinstance(space, Namespace):
                raise SpecError(f"{step} is no instance of a module", node.place)
            names = space.names(arguments, scope)
            if names.barred and any(self.traits(each, scope) & ACTION for each in node.arguments):
                # In I!B(I!A), an ENABLED within B does not bind the variables of the argument.
                names = space.names(arguments, scope, node)
        found = names.get(node.name) or PRELUDE.get(node.name)
        if self.replaced and found is not None:
            key: Any = found.definition if isinstance(found, Operator) else found
            if node.path:
                key = "!".join([*(step for step, _ in node.path), node.name])
            found = self.replaced.get(key, found)
        if found is None:
            if node.name in BUILT_IN:
                return Value(BUILT_IN[node.name]), []
            raise SpecError(f"{node.name} has no meaning here", node.place)
        return found, []

    # Expressions.

    def expression(self, node: s.Node, around: Environment) -> ast.expr:
        """Return Python for `node`.  Constants are computed at once; those that read files, when
        they are first needed."""
        traits = LOCAL if isinstance(node, s.Literal) else self.traits(node, around.scope)
        if not traits and (folded := self._folded(node, around)) is not None:
            return folded
        found = self.mark(self._expression(node, around), node.place)
        if traits == FILES and not isinstance(found, ast.Lambda):
            return call(self.constant(Lazy(self.globals[self.code((), found)])))
        return found

    def _folded(self, node: s.Node, around: Environment) -> ast.expr | None:
        """Return the value of a constant expression; None where it has none, which is an error only
        if it is asked for."""
        try:
            body = self.mark(self._expression(node, around), node.place)
            if isinstance(body, ast.Lambda):
                return body
            value = self.globals[self.code((), body)]()
            is_few = type(value) is range and v.size(value) < SMALL_SET
            return self.constant(frozenset(value) if is_few else value)
        except FOLDING_ERRORS:
            return None

    def truth(self, node: s.Node, around: Environment) -> ast.expr:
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
                return called in PREDICATES or called in self._truths
        return False

    def plain(self, node: s.Node, around: Environment) -> ast.expr:
        """As `expression`, for a part of a value: a set that is only described is written out."""
        found = self._written(self.expression(node, around))
        if self.is_truth(found):
            if isinstance(found, ast.Constant):
                return name("TRUE" if found.value else "FALSE")
            return ast.IfExp(found, name("TRUE"), name("FALSE"))
        if isinstance(found, ast.Constant):
            return found
        if (known := self.known(found)) is not None:
            with suppress(*v.EVALUATION_ERRORS):  # an error only if the code gets here
                return self.constant(v.plain(known))
        if self._is_plain(found):
            return found
        return self.mark(call("plain", found), node.place)

    def _is_plain(self, found: ast.expr) -> bool:
        """Is it certain that this code gives a plain value?"""
        match found:
            case ast.Name(id=python) if python.startswith(("v_", "p_")):
                return python not in self._held
            case ast.Constant() | ast.Subscript() | ast.BinOp() | ast.Call(func=ast.Name(id="at")):
                return True
            case ast.Call(func=ast.Name(id="changed")):
                return self._is_plain(found.args[0])
            case ast.Call(func=ast.Name(id="union")):
                return all(map(self._is_plain, found.args))
        if self.is_number(found) or _callee(found) in (
            *ENUMERATED_SETS,
            "tuple",
            "Function",
            "record",
        ):
            return True
        return isinstance(found, ast.Tuple) or type(self.known(found)) in v.PLAIN

    def held(self, node: s.Node, around: Environment) -> tuple[ast.expr, bool]:
        """Return the value that a name is to hold, and whether it is certain to be plain."""
        found = self.expression(node, around)
        if (known := self.known(found)) is not None:
            with suppress(*v.EVALUATION_ERRORS):
                found = self.constant(set_operators.held(known))
        if self.is_truth(found):
            return ast.IfExp(found, name("TRUE"), name("FALSE")), True
        if self._is_plain(found):
            return found, True
        if self.known(found) is not None or isinstance(found, ast.Name):
            return found, False
        return self.mark(call("held", found), node.place), False

    def lazy(self, node: s.Node, around: Environment) -> ast.expr:
        """Return a function that computes such a value when it is first called."""
        return _delayed(self.held(node, around)[0])

    def _expression(self, node: s.Node, around: Environment) -> ast.expr:
        reader: Callable[[Compiler, Any, Environment], ast.expr] = READERS[type(node)]
        return reader(self, node, around)

    def literal(self, node: s.Literal, around: Environment) -> ast.expr:
        return const(node.value)

    def junction(self, node: s.Junction, around: Environment) -> ast.expr:
        if len(node.items) == 1:
            return self.expression(node.items[0], around)
        kind: ast.boolop = ast.And() if node.conjunction else ast.Or()
        items = list(node.items)
        if node.conjunction and around.then is NEXT:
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

    def apply(self, node: s.Apply, around: Environment) -> ast.expr:
        if not node.path and (core := CORE.get(node.name)) is not None:
            if not node.arguments:
                return self.lambda_(_as_lambda(node, s.OPERATORS[node.name]), around)
            return core(self, node, around)
        meaning, _ = self.meaning(node, around.scope)
        if not node.arguments and (arity := _arity(meaning)):
            return self.lambda_(_as_lambda(node, arity), around)
        return self.applied(meaning, node.arguments, around, node)

    def applied(
        self, meaning: Meaning, arguments: list[s.Node], around: Environment, node: s.Apply
    ) -> ast.expr:
        """Return Python for `meaning` with these arguments."""
        match meaning:
            case Variable():
                return around.now.variable(meaning)
            case Value():
                return self.constant(
                    meaning.value
                )  # in the place of an operator, for all arguments
            case Local():
                found = name(meaning.python)
                if meaning.lazy:
                    found = call(found)
                return self._called(meaning, arguments, around) if arguments else found
            case BarredVariable() if meaning in around.now.barred:
                return around.now.barred[meaning]
            case Closure():
                inner = around.inside(meaning.scope)
                if not arguments:
                    return self.expression(meaning.node, inner)
                return self._by_name(meaning, arguments, around, node)
            case Builtin():
                return self.built_in(meaning, arguments, around, node)
            case Operator():
                return self.operator(meaning, arguments, around, node)
            case UnsetConstant():
                raise SpecError(
                    f"constant {meaning.name} has no value: give it in the configuration",
                    node.place,
                )
        raise SpecError(f"{node.name} is an instance of a module, and no value", node.place)

    def _called(self, meaning: Local, arguments: list[s.Node], around: Environment) -> ast.expr:
        """Apply an operator of LET, or a parameter."""
        given = []
        for argument, passing in zip_longest(arguments, meaning.passing or ()):
            if passing is PassingMode.LAZY:
                given.append(self.lazy(argument, around))
            elif passing is PassingMode.HELD:
                given.append(self.held(argument, around)[0])
            else:
                given.append(self.plain(argument, around))
        return call(meaning.python, *given)

    def _by_name(
        self, meaning: Closure, arguments: list[s.Node], around: Environment, node: s.Apply
    ) -> ast.expr:
        """Apply an operator that was handed over by its name or as a LAMBDA."""
        handed = meaning.node
        if isinstance(handed, s.Lambda):
            given = {
                p.name: Closure(argument, around.scope)
                for p, argument in zip(handed.parameters, arguments, strict=True)
            }
            return self.expression(handed.body, around.inside(meaning.scope.within(given)))
        if isinstance(handed, s.Apply) and not handed.arguments:
            if handed.name in CORE and not handed.path:
                return self.apply(s.Apply(node.place, handed.name, arguments), around)
            target, _ = self.meaning(handed, meaning.scope)
            return self.applied(target, arguments, around, node)
        raise SpecError(f"{node.name} is no operator", node.place)

    def built_in(
        self, meaning: Builtin, arguments: list[s.Node], around: Environment, node: s.Apply
    ) -> ast.expr:
        if len(arguments) != meaning.arity:
            raise SpecError(f"{node.name} takes {meaning.arity} arguments", node.place)
        found = [self.expression(argument, around) for argument in arguments]
        if meaning.lazy:
            found = [function([], each) for each in found]
        if meaning.code and all(map(self.is_number, found)):
            if meaning.code in ARITHMETIC:
                return ast.BinOp(found[0], ARITHMETIC[meaning.code], found[1])
            if meaning.code in COMPARISONS:
                return ast.Compare(found[0], [COMPARISONS[meaning.code]], [found[1]])
        called = self.constant(meaning.call)
        if meaning.code and isinstance(called, ast.Name):
            (self._truths if meaning.code in COMPARISONS else self._numbers).add(called.id)
        return call(called, *found)

    def is_number(self, found: ast.expr) -> bool:
        """Is it certain that this is a number?  Else the operator looks."""
        if isinstance(found, ast.Constant):
            return type(found.value) is int
        return isinstance(found, ast.BinOp) or _callee(found) in self._numbers

    def operator(
        self, meaning: Operator, arguments: list[s.Node], around: Environment, node: s.Apply
    ) -> ast.expr:
        definition = meaning.definition
        if not arguments and definition.parameters:
            return self.handed(meaning, around)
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
        if self._hands_over_lazy(meaning, arguments, around.scope):
            return self._with_operators_by_name(meaning, arguments, around)
        states = []
        if traits & STATE:
            states.append(around.now.whole)
        if traits & ACTION:
            states.append(self._next(around, node).whole)
        given, passing = [], []
        strict = self._strictness.of(meaning)
        for parameter, argument, needed in zip(
            definition.parameters, arguments, strict, strict=True
        ):
            if parameter.arity:
                found, is_plain = self.expression(argument, around), True
            else:
                found, is_plain = self.held(argument, around)
            if parameter.arity or needed or _is_at_hand(found):
                given.append(found)
                passing.append(PassingMode.PLAIN if is_plain else PassingMode.HELD)
            else:
                given.append(_delayed(found))
                passing.append(PassingMode.LAZY)
        return call(self.function_of(meaning, traits, tuple(passing)), *states, *given)

    def _hands_over_lazy(self, meaning: Operator, arguments: list[s.Node], scope: Scope) -> bool:
        """Is one of the arguments an operator that may leave an argument of its own unused?"""
        for parameter, argument in zip(meaning.definition.parameters, arguments, strict=True):
            handed = self.resolved(Closure(argument, scope)) if parameter.arity else None
            if handed is not None and not all(self._strictness.of(handed)):
                return not self.is_recursive(meaning) and not self.traits(argument, scope) & ACTION
        return False

    def _with_operators_by_name(
        self, meaning: Operator, arguments: list[s.Node], around: Environment
    ) -> ast.expr:
        """Return the body of an operator, whose other arguments are computed at most once."""
        body, inner = self.inlined(meaning, arguments, around)
        given = {}
        for parameter, argument in zip(meaning.definition.parameters, arguments, strict=True):
            if not parameter.arity:
                local = inner.scope.names[parameter.name] = Local(self.fresh(), lazy=True)
                given[local.python] = self.lazy(argument, around)
        return call(function([*given], self.expression(body, inner)), *given.values())

    def _parameter(self, parameter: s.Parameter, passing: PassingMode) -> Local:
        local = Local(self.fresh(), parameter.arity, lazy=passing is PassingMode.LAZY)
        if passing is PassingMode.HELD:
            self._held.add(local.python)
        return local

    def _reads_barred(self, around: Environment, traits: int) -> bool:
        """Has the code to read variables that no state has?"""
        barred = around.now.barred or (around.then is not None and around.then.barred)
        return bool(traits & (STATE | ACTION) and barred)

    def _next(self, around: Environment, node: s.Node) -> StateAccess:
        if around.then is None:
            raise SpecError("there is no next state here for a primed variable", node.place)
        return around.then

    def inlined(
        self, meaning: Operator, arguments: list[s.Node], around: Environment
    ) -> tuple[s.Node, Environment]:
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

    def function_of(self, meaning: Operator, traits: int, passing: tuple[PassingMode, ...]) -> str:
        """Return the name of the Python function for an operator that gets its arguments so."""
        if (meaning, passing) not in self._functions:
            definition = meaning.definition
            key = self._functions[meaning, passing] = self.fresh("O")
            pairs = zip(definition.parameters, passing, strict=True)
            names = {p.name: self._parameter(p, how) for p, how in pairs}
            states = ["s"] * bool(traits & STATE) + ["t"] * bool(traits & ACTION)
            around = Environment(meaning.scope.within(dict(names)), CURRENT, NEXT)
            assert isinstance(definition.body, s.Node)
            try:
                if definition.function is None:
                    body = self.expression(definition.body, around)
                else:
                    body = self.defined(definition, around)
            except SpecError:
                del self._functions[meaning, passing]
                raise
            made = self.code([*states, *(local.python for local in names.values())], body)
            if self.is_truth(body):
                self._truths.add(key)
            code = self.globals[made]
            only_state = traits % (1 << FIRST_VARIABLE) == STATE
            if only_state and not definition.parameters and _is_costly(body):
                used = [traits >> at & 1 for at in range(FIRST_VARIABLE, traits.bit_length())]
                code = caches.definition(code, used)
            self.globals[key] = Lazy(code) if meaning in self._drawn_once else code
        return self._functions[meaning, passing]

    def defined(self, definition: s.Definition, around: Environment) -> ast.expr:
        """`f[x \\in S] == e`, where e may use f."""
        assert definition.function is not None and isinstance(definition.body, s.Node)
        own = self.fresh()
        inner = around.inside(around.scope.within({definition.name: Local(own)}))
        over, rule = self.rule(definition.function, definition.body, around, inner)
        return call("recursive", over, function([own], rule))

    def rule(
        self, bounds: list[s.Bound], body: s.Node, around: Environment, inner: Environment
    ) -> tuple[ast.expr, ast.expr]:
        """Return the domain of a function, and a Python function of one argument for its values."""
        overs: list[ast.expr] = []
        parameters: list[str | tuple[str, ...]] = []
        names: dict[str, Meaning] = {}
        for bound in bounds:
            assert bound.over is not None
            for pattern in bound.patterns:
                overs.append(self.expression(bound.over, around))
                parameters.append(self._local(pattern, names))
        value = self.plain(body, inner.inside(inner.scope.within(names)))
        if len(parameters) == 1 and isinstance(parameters[0], str):
            return overs[0], function([parameters[0]], value)
        flat = [p if isinstance(p, str) else self.fresh() for p in parameters]
        for parameter, outer in zip(parameters, flat, strict=True):
            if not isinstance(parameter, str):
                value = _spread(parameter, value, outer)
        if len(flat) == 1:
            return overs[0], function(flat, value)
        key = self.fresh()
        given = ast.Starred(name(key), ast.Load())
        return call("Tuples", *overs), function([key], call(function(flat, value), given))

    def _local(self, pattern: s.Pattern, names: dict[str, Meaning]) -> str | tuple[str, ...]:
        """Return Python's names for the variables of `pattern`, and note them in `names`."""
        if isinstance(pattern, str):
            local = self.fresh()
            names[pattern] = Local(local)
            return local
        found = tuple(self.fresh() for _ in pattern)
        names.update({part: Local(local) for part, local in zip(pattern, found, strict=True)})
        return found

    def handed(self, meaning: Operator, around: Environment) -> ast.expr:
        """Return an operator that is handed to another as a Python function."""
        definition = meaning.definition
        assert isinstance(definition.body, s.Node)
        whole = s.Lambda(definition.place, definition.parameters, definition.body)
        if self.is_recursive(meaning):  # its body may hand it over again
            whole = _as_lambda(s.Apply(definition.place, definition.name), len(whole.parameters))
        return self.lambda_(whole, around.inside(meaning.scope))

    def lambda_(self, node: s.Lambda, around: Environment) -> ast.expr:
        names = {p.name: Local(self.fresh(), p.arity) for p in node.parameters}
        inner = around.inside(around.scope.within(dict(names)))
        return function([n.python for n in names.values()], self.plain(node.body, inner))

    def loops(
        self, bounds: list[s.Bound], around: Environment, place: Place
    ) -> tuple[list[ast.comprehension], Environment]:
        """Return the loops over `bounds`, and what is compiled inside of them."""
        found, names = [], dict[str, Meaning]()
        for bound in bounds:
            for pattern in bound.patterns:
                if bound.over is None:
                    over = self.mark(call("beyond", const(UNBOUNDED_QUANTIFIER)), place)
                else:
                    over = self.elements(self.expression(bound.over, around), pattern)
                local = target(self._local(pattern, names))
                found.append(ast.comprehension(local, over, [], 0))
        return found, around.inside(around.scope.within(names))

    def quantified(self, node: s.Quantifier, around: Environment) -> ast.expr:
        loops, inner = self.loops(node.bounds, around, node.place)
        found = ast.GeneratorExp(self.truth(node.body, inner), loops)
        return call("all" if node.universal else "any", found)

    def choose(self, node: s.Choose, around: Environment) -> ast.expr:
        if node.over is None:
            return call("beyond", const(UNBOUNDED_CHOOSE))
        bound = [s.Bound([node.pattern], node.over)]
        over, rule = self.rule(bound, node.body, around, around)
        return call("choose", over, rule)

    def set_of(self, node: s.SetOf, around: Environment) -> ast.expr:
        found = call("frozenset", tuple_([self.plain(item, around) for item in node.items]))
        return call("distinct", found) if node.items[1:] else found

    def filter(self, node: s.SetFilter, around: Environment) -> ast.expr:
        (loop,), inner = self.loops([s.Bound([node.pattern], node.over)], around, node.place)
        test = self.truth(node.body, inner)
        loop.ifs = [test]
        item = _loaded(loop.target)
        made = call("frozenset", ast.ListComp(item, [loop]))
        whole = self.known(loop.iter)
        if isinstance(whole, frozenset | range) and v.size(whole) < SMALL_SET:
            return made
        if isinstance(item, ast.Name):
            asks = function([item.id], test)
        else:
            assert isinstance(item, ast.Tuple)
            names, one = [part.id for part in item.elts if isinstance(part, ast.Name)], self.fresh()
            asks = function([one], _spread(names, test, one))
        over = self.expression(node.over, around)
        return call("Filtered", over, asks, function([], made))

    def image(self, node: s.SetMap, around: Environment) -> ast.expr:
        loops, inner = self.loops(node.bounds, around, node.place)
        return call(
            "frozenset", ast.ListComp(_by_value(self.plain(node.item, inner), loops), loops)
        )

    def function_like(self, node: s.FunctionOf, around: Environment) -> ast.expr:
        over, rule = self.rule(node.bounds, node.body, around, around)
        keys = self.known(over)
        is_small = isinstance(keys, frozenset | range) and 0 < v.size(keys) <= MAX_EAGER_DOMAIN
        if is_small and isinstance(rule, ast.Lambda):
            # The domain is known: no need to look at it each time.
            items, parameter = v.ordered(keys), rule.args.args[0].arg
            loop = ast.comprehension(target(parameter), self.constant(tuple(items)), [], 0)
            value = _by_value(rule.body, [loop])
            if items == list(range(1, len(items) + 1)):
                return call("tuple", ast.ListComp(value, [loop]))
            return call("Function", ast.DictComp(name(parameter), value, [loop]))
        return call("mapping", over, rule)

    def function_set(self, node: s.FunctionSet, around: Environment) -> ast.expr:
        parts = (node.domain, node.range)
        return call("Functions", *(self.expression(part, around) for part in parts))

    def record(self, node: s.RecordOf, around: Environment) -> ast.expr:
        read = self.expression if node.of_sets else self.plain
        keys = tuple(key for key, _ in node.fields)
        items = [read(value, around) for _, value in node.fields]
        if node.of_sets:
            return call("Records", ast.Dict([*map(const, keys)], items))
        return call("record", const(keys), *items)

    def tuple_of(self, node: s.TupleOf, around: Environment) -> ast.expr:
        return tuple_([self.plain(item, around) for item in node.items])

    def at(self, node: s.FunctionApplication, around: Environment) -> ast.expr:
        arguments = [self.plain(argument, around) for argument in node.arguments]
        key = arguments[0] if len(arguments) == 1 else tuple_(arguments)
        return call("at", self.expression(node.function, around), key)

    def except_(self, node: s.Except, around: Environment) -> ast.expr:
        found = self.expression(node.function, around)
        for path, value in node.changes:
            if "@" in self._primed(value, around.scope, False):
                raise SpecError("Comitia cannot prime @: write out what it stands for", value.place)
            former = self.fresh()
            inner = around.inside(around.scope.within({"@": Local(former)}))
            new = function([former], self.expression(value, inner))
            found = call("changed", found, tuple_([self.plain(k, around) for k in path]), new)
        return found

    def former(self, node: s.OldValue, around: Environment) -> ast.expr:
        found = around.scope.get("@")
        if not isinstance(found, Local):
            raise SpecError("@ has a meaning only in the new value of an EXCEPT", node.place)
        return name(found.python)

    def if_(self, node: s.If, around: Environment) -> ast.expr:
        then, other = self.expression(node.then, around), self.expression(node.other, around)
        return ast.IfExp(self.truth(node.test, around), then, other)

    def case(self, node: s.Case, around: Environment) -> ast.expr:
        if node.other is not None:
            found = self.expression(node.other, around)
        else:
            found = call("no_value", const("no arm of this CASE is true"))
        for test, value in reversed(node.arms):
            found = ast.IfExp(self.truth(test, around), self.expression(value, around), found)
        return found

    def let(self, node: s.Let, around: Environment) -> ast.expr:
        if not node.definitions:
            return self.expression(node.body, around)
        if node.recursive[1:]:  # they may use each other
            return self.expression(node.body, around.inside(self.within(node, around.scope)))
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
        self, definition: s.Definition, rest: s.Node, around: Environment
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
            or not traits & (LOCAL | STATE | RANDOM)
            or isinstance(definition.body, s.Instance)
            or self._primed_parameters(operator)
            or (traits & STATE and definition.name in self._primed(rest, inner, False))
        ):
            return None
        own = self.fresh()
        if definition.function is not None:
            made = self.defined(definition, around)
            return Local(own, lazy=True), call("Lazy", function([], made))
        if not definition.parameters:
            return Local(own, lazy=True), self.lazy(definition.body, around)
        passing = tuple(
            PassingMode.PLAIN
            if parameter.arity
            else PassingMode.HELD
            if needed
            else PassingMode.LAZY
            for parameter, needed in zip(
                definition.parameters, self._strictness.of(operator), strict=True
            )
        )
        names = {
            p.name: self._parameter(p, how)
            for p, how in zip(definition.parameters, passing, strict=True)
        }
        itself = Local(own, len(names), passing=passing)
        scope = around.scope.within({definition.name: itself}).within(names)
        body = self.expression(definition.body, around.inside(scope))
        made = function([local.python for local in names.values()], body)
        return itself, call("fixed", function([own], made)) if self.is_recursive(operator) else made

    def subscripted(self, node: s.SubscriptedAction, around: Environment) -> ast.expr:
        if node.kind not in ("[]", "<>"):
            raise SpecError("fairness is no state predicate: name it in PROPERTY", node.place)
        action = self.truth(node.action, around)
        still = self.unchanged(node.subscript, around)
        if node.kind == "[]":
            return ast.BoolOp(ast.Or(), [action, still])
        return ast.BoolOp(ast.And(), [action, ast.UnaryOp(ast.Not(), still)])

    def unchanged(self, node: s.Node, around: Environment) -> ast.expr:
        after = Environment(around.scope, self._next(around, node), None)
        return ast.Compare(self.plain(node, around), [ast.Eq()], [self.plain(node, after)])

    # Operators of the language itself.

    def primed(self, node: s.Apply, around: Environment) -> ast.expr:
        after = self._next(around, node)
        found = self.expression(node.arguments[0], Environment(around.scope, after, None))
        if self.traits(node.arguments[0], around.scope) & REGISTERS:
            return call("at_level", const(1), function([], found))
        return found

    def equal(self, node: s.Apply, around: Environment) -> ast.expr:
        one, other = (self.expression(argument, around) for argument in node.arguments)
        assigns = node.name == "=" and isinstance(one, ast.Subscript) and one.value is NEXT.whole
        found = call("becomes" if assigns else "same", one, other)
        if self.is_number(one) and self.is_number(other):
            found = ast.Compare(one, [ast.Eq()], [other])
        elif _callee(one) == "at" and type(self.known(other)) is v.ModelValue:
            found = ast.Compare(one, [ast.Is()], [other])
        return ast.UnaryOp(ast.Not(), found) if node.name == "#" else found

    def member(self, node: s.Apply, around: Environment) -> ast.expr:
        item, whole = node.arguments
        found = call("member", self.plain(item, around), self.expression(whole, around))
        return found if node.name == "\\in" else ast.UnaryOp(ast.Not(), found)

    def connected(self, node: s.Apply, around: Environment) -> ast.expr:
        return self.junction(s.Junction(node.place, node.name == "/\\", node.arguments), around)

    def composed(self, node: s.Apply, around: Environment) -> ast.expr:
        """`A \\cdot B`: B leads to the next state from some state to which A leads."""
        middle, second = self.fresh(), node.arguments[1]
        loop = ast.comprehension(target(middle), self.between(node, around), [], 0)
        rest = Environment(around.scope, StateAccess(name(middle)), self._next(around, node))
        return call("any", ast.GeneratorExp(self.truth(second, rest), [loop]))

    def big_union(self, node: s.Apply, around: Environment) -> ast.expr:
        """The sets in `UNION {S, T}` and `UNION {S(x) : x \\in X}` need not be written out."""
        match node.arguments[0]:
            case s.SetOf(items=items):
                return call("union_of", tuple_([self.expression(item, around) for item in items]))
            case s.SetMap() as image:
                loops, inner = self.loops(image.bounds, around, image.place)
                each = _by_value(self.held(image.item, inner)[0], loops)
                return call("union_of", ast.ListComp(each, loops))
        return call("big_union", self.expression(node.arguments[0], around))

    def negated(self, node: s.Apply, around: Environment) -> ast.expr:
        return ast.UnaryOp(ast.Not(), self.truth(node.arguments[0], around))

    def implied(self, node: s.Apply, around: Environment) -> ast.expr:
        one, other = (self.truth(argument, around) for argument in node.arguments)
        return ast.BoolOp(ast.Or(), [ast.UnaryOp(ast.Not(), one), other])

    def equivalent(self, node: s.Apply, around: Environment) -> ast.expr:
        one, other = (self.truth(argument, around) for argument in node.arguments)
        return ast.Compare(one, [ast.Eq()], [other])

    def by_function(self, node: s.Apply, around: Environment) -> ast.expr:
        found = [self.expression(argument, around) for argument in node.arguments]
        return call(CORE_FUNCTIONS[node.name], *found)

    def product(self, node: s.Apply, around: Environment) -> ast.expr:
        return call("Tuples", *(self.expression(part, around) for part in node.arguments))

    def still(self, node: s.Apply, around: Environment) -> ast.expr:
        return self.unchanged(node.arguments[0], around)

    def is_enabled(self, node: s.Apply, around: Environment) -> ast.expr:
        return self.enabled(node.arguments[0], around)

    def temporal(self, node: s.Apply, around: Environment) -> ast.expr:
        raise SpecError(f"{node.name} speaks of whole runs: name it in PROPERTY", node.place)


def _no_enabled(node: s.Node, around: Environment) -> ast.expr:
    raise SpecError("ENABLED has no meaning here", node.place)


def _callee(found: ast.expr) -> str:
    """Return the name of the function that this code calls, if it is such a call."""
    return found.func.id if isinstance(found, ast.Call) and isinstance(found.func, ast.Name) else ""


def _by_value(item: ast.expr, loops: list[ast.comprehension]) -> ast.expr:
    """Return the item of a comprehension with its own copies of the variables, if it makes
    functions: a set that is only described may call one when the loops have gone on."""
    if not any(isinstance(part, ast.Lambda) for part in ast.walk(item)):
        return item
    targets = [part for loop in loops for part in ast.walk(loop.target)]
    names = [part.id for part in targets if isinstance(part, ast.Name)]
    return call(function(names, item), *map(name, names))


def _is_costly(found: ast.expr) -> bool:
    """Does this code loop, hand a function to an operator that may, or describe a set?"""
    return _callee(found) in SYMBOLIC_SETS or any(
        isinstance(part, ast.comprehension | ast.Lambda) for part in ast.walk(found)
    )


def _is_at_hand(found: ast.expr) -> bool:
    """Does this code only read a value that is there already?"""
    return isinstance(found, ast.Name | ast.Constant | ast.Subscript)


def _delayed(found: ast.expr) -> ast.expr:
    """Return a function without arguments that computes `found` once."""
    match found:
        case ast.Call(func=ast.Name(id="held"), args=[ast.Call(func=ast.Name() as lazy, args=[])]):
            if lazy.id.startswith("v_"):  # it is one already
                return lazy
    return function([], found) if _is_at_hand(found) else call("Lazy", function([], found))


def _spread(names: Sequence[str], body: ast.expr, whole: str) -> ast.expr:
    """Return `body`, in which `names` are the parts of the tuple `whole`."""
    parts = call("unpacked", name(whole), const(len(names)))
    return call(function(names, body), ast.Starred(parts, ast.Load()))


def _loaded(node: ast.expr) -> ast.expr:
    if isinstance(node, ast.Tuple):
        return tuple_([_loaded(part) for part in node.elts])
    assert isinstance(node, ast.Name)
    return name(node.id)


def _forwarded(node: s.Node, scope: Scope) -> Meaning:
    """An argument put in by name; a mere name is followed, so that chains stay short."""
    if isinstance(node, s.Apply) and not node.arguments and not node.path:
        found = scope.get(node.name)
        if isinstance(found, Local | Closure | Value | Variable):
            return found
    return Closure(node, scope)


def _selected(
    whole: Operator, steps: Sequence[tuple[str, list[s.Node]]], scope: Scope, place: Place
) -> Operator:
    """`Inv!2` or `Op(a)!label`: `steps` has the name of the whole, and then those of its parts."""
    definition, inner = whole.definition, whole.scope
    for (_, arguments), (step, _) in pairwise(steps):
        pairs = zip(definition.parameters, arguments, strict=True)
        inner = inner.within({p.name: Closure(argument, scope) for p, argument in pairs})
        definition = s.selected(definition, step, place)
    return Operator(definition, inner)


def _names(node: s.Node | s.Instance) -> set[str]:
    """Return the names that `node` uses, and that mean what surrounds it."""
    if isinstance(node, s.Instance):
        return set()
    found = {name for part in s.all_parts(node) for name in _names(part)}
    if isinstance(node, s.Apply) and not node.path:
        found.add(node.name)
    own = [name for names, _ in s.bound(node) for name in names]
    return found.difference(
        own, [d.name for d in node.definitions] if isinstance(node, s.Let) else ()
    )


def _arity(meaning: Meaning) -> int:
    """Return how many arguments an operator takes; 0 for one that is a Python function already."""
    match meaning:
        case Builtin():
            return meaning.arity
        case Local(passing=tuple() as passing):
            return len(passing)
    return 0


def _as_lambda(node: s.Apply, arity: int) -> s.Lambda:
    """Return an operator that is handed over by its name as `LAMBDA a, b : name(a, b)`."""
    parameters = [s.Parameter(f"argument {at}", 0) for at in range(arity)]
    given: list[s.Node] = [s.Apply(node.place, parameter.name) for parameter in parameters]
    return s.Lambda(node.place, parameters, s.Apply(node.place, node.name, given, node.path))


ARITHMETIC: dict[str, ast.operator] = {"+": ast.Add(), "-": ast.Sub(), "*": ast.Mult()}
COMPARISONS: dict[str, ast.cmpop] = {
    "<": ast.Lt(), ">": ast.Gt(), "<=": ast.LtE(), ">=": ast.GtE(),
}  # fmt: skip
CORE_FUNCTIONS = {
    "\\cup": "union", "\\cap": "intersection", "\\": "difference", "SUBSET": "Subsets",
    "DOMAIN": "domain", "\\subseteq": "subset",
}  # fmt: skip
ENUMERATED_SETS = ("frozenset", "distinct")
"""Functions of the generated code that return a set that is written out."""
SYMBOLIC_SETS = ("Subsets", "Functions", "Records", "Tuples")
"""Those that return a set that is not."""
PREDICATES = frozenset(["all", "any", "same", "true", "becomes", "member", "subset"])
"""Functions of the generated code that say TRUE or FALSE."""
CORE: dict[str, Callable[[Compiler, s.Apply, Environment], ast.expr]] = {
    "'": Compiler.primed,
    "=": Compiler.equal,
    "#": Compiler.equal,
    "\\in": Compiler.member,
    "\\notin": Compiler.member,
    "/\\": Compiler.connected,
    "\\/": Compiler.connected,
    "\\cdot": Compiler.composed,
    "UNION": Compiler.big_union,
    "~": Compiler.negated,
    "=>": Compiler.implied,
    "<=>": Compiler.equivalent,
    "\\X": Compiler.product,
    "UNCHANGED": Compiler.still,
    "ENABLED": Compiler.is_enabled,
    **dict.fromkeys(s.TEMPORAL, Compiler.temporal),
    **dict.fromkeys(CORE_FUNCTIONS, Compiler.by_function),
}
READERS: dict[type[s.Node], Callable[[Compiler, Any, Environment], ast.expr]] = {
    s.Literal: Compiler.literal,
    s.Junction: Compiler.junction,
    s.Apply: Compiler.apply,
    s.Quantifier: Compiler.quantified,
    s.Choose: Compiler.choose,
    s.SetOf: Compiler.set_of,
    s.SetFilter: Compiler.filter,
    s.SetMap: Compiler.image,
    s.FunctionOf: Compiler.function_like,
    s.FunctionSet: Compiler.function_set,
    s.RecordOf: Compiler.record,
    s.TupleOf: Compiler.tuple_of,
    s.FunctionApplication: Compiler.at,
    s.Except: Compiler.except_,
    s.OldValue: Compiler.former,
    s.If: Compiler.if_,
    s.Case: Compiler.case,
    s.Let: Compiler.let,
    s.Lambda: Compiler.lambda_,
    s.SubscriptedAction: Compiler.subscripted,
}
