"""Mutation testing: inject a bug into a protocol, and check that the simulator finds it.

MUTANTS = [
    edited("acknowledgements of any term count", Raft.answering, "term != self", "term > self"),
    replaced("the vote is forgotten in a crash", stable=("current_term", "log")),
]

@pytest.mark.parametrize("mutant", MUTANTS, ids=str)
def test_every_mutant_is_killed(mutant):
    print(kill(PROTOCOL, mutant, seeds=2000))
"""

from __future__ import annotations
import __future__

import inspect
import linecache
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from types import FunctionType
from typing import Any

from comitia.kernel import Node, NodeId, Protocol
from comitia.sim.run import Failure, Settings, simulate


@dataclass(frozen=True)
class Mutant:
    """A deliberate bug: replacements for some attributes or methods of a node class."""

    says: str
    """A sentence that says what is broken."""
    attributes: dict[str, Any]
    """The attributes that a subclass overrides."""
    owner: type | None = None
    """If set, the class that is patched in place during the run, instead of a node class."""

    def __str__(self) -> str:
        return self.says

    def of(self, sane: type[Node]) -> type[Node]:
        """Return a subclass of the node class `sane` that contains this mutant's bug."""
        return type(sane.__name__, (sane,), self.attributes)

    def infect(self, protocol: Protocol) -> Protocol:
        """Return a copy of `protocol` whose nodes have the mutation.

        A node is mutated only if its class has all the attributes that this mutant replaces.
        """
        if self.owner is not None:
            return protocol
        make, broken = protocol.make, self.attributes
        classes: dict[type[Node], type[Node]] = {}

        def mutated(id: NodeId, voters: tuple[NodeId, ...], **options: Any) -> Node:
            node = make(id, voters, **options)
            sane = type(node)
            if all(hasattr(sane, name) for name in broken):
                if sane not in classes:
                    classes[sane] = self.of(sane)
                node.__class__ = classes[sane]
            return node

        return replace(protocol, make=mutated)

    @contextmanager
    def at_work(self) -> Iterator[None]:
        """Monkey-patch the class `owner` with this mutation for the duration of a `with` block.

        This does nothing if the mutant has no `owner`.  Such a mutant is applied by `infect`, which
        subclasses the node class.
        """
        sane = {name: vars(self.owner)[name] for name in self.attributes if self.owner}
        for name in sane:
            setattr(self.owner, name, self.attributes[name])
        try:
            yield
        finally:
            for name, attribute in sane.items():
                setattr(self.owner, name, attribute)


def replaced(says: str, **attributes: Any) -> Mutant:
    """Return a mutant (a deliberate bug) that overrides methods or other attributes of a node class
    with the keyword arguments.  `says` describes the bug.
    """
    return Mutant(says, attributes)


def edited(says: str, method: FunctionType, old: str, new: str) -> Mutant:
    """Return a mutant that edits the source code of `method`: it replaces the text `old` with
    `new`.  `old` must occur exactly once, and `says` describes the injected bug.
    """
    source = textwrap.dedent(inspect.getsource(method))
    assert source.count(old) == 1, f"{method.__qualname__} has {old!r} {source.count(old)} times"
    scope: dict[str, Any] = {}
    # Annotations stay text, as in the module that defines the method.
    flags = __future__.annotations.compiler_flag
    source, name = source.replace(old, new), f"<mutant: {says}>"
    code = compile(source, name, "exec", flags)
    linecache.cache[name] = (len(source), None, source.splitlines(keepends=True), name)
    exec(code, method.__globals__, scope)
    return Mutant(says, scope)


class Survived(AssertionError):
    """Raised when a mutant (a deliberately injected bug) passes all simulated runs, which means
    that the tests cannot detect this bug.
    """


def kill(
    protocol: Protocol,
    mutant: Mutant,
    seeds: int,
    settings: Settings | None = None,
    first: int | None = None,
) -> Failure:
    """Simulate the mutant with one seed after the other, and return the first failure.

    `first`, a seed that has killed the mutant before, is tried before all others.  Raises Survived
    if `seeds` seeds pass, and AssertionError if the seed also fails without the mutation.
    """
    infected = mutant.infect(protocol)
    for seed in (*(() if first is None else (first,)), *range(seeds)):
        with mutant.at_work():
            failure = simulate(infected, seed, settings).failure
        if failure is not None:
            own = simulate(protocol, seed, settings).failure
            assert own is None, f"not the mutant's doing: {own}"
            return failure
    raise Survived(f"{mutant.says}: survived {seeds} seeds")
