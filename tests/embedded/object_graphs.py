"""Random object graphs, and a comparison of two graphs that knows nothing of the serializer."""

import collections
import dataclasses
import datetime
import decimal
import random
import types
import typing

import msgspec


@dataclasses.dataclass(eq=False)
class Node:
    """Hashed by its address."""

    name: int
    links: list


class Named:
    """Hashed by an attribute that is set last."""

    def __init__(self, name, links):
        self.links, self.name = links, (name,)

    def __hash__(self):
        return hash(self.name)

    def __eq__(self, other):
        return type(other) is Named and self.name == other.name


@dataclasses.dataclass(eq=False, slots=True)
class Slotted:
    name: int
    links: list


class Row(typing.NamedTuple):
    name: int
    links: list


class Packed(msgspec.Struct):
    name: int
    links: list


@dataclasses.dataclass(frozen=True)
class Frozen:
    name: object
    previous: object = None


@dataclasses.dataclass(frozen=True, slots=True)
class FrozenSlotted:
    previous: object


class Tags(set):
    pass


def namespace(name, links):
    return types.SimpleNamespace(name=name, links=links)


SCALARS = [None, True, 1.5, 2**70, "a", "é", b"b", (1, "x"), Frozen(1), decimal.Decimal("1.0")]
SCALARS += [datetime.date(2020, 1, 2)]


def random_graph(seed, size=12, names=1000):
    """Return a list of some objects of a graph.  With few `names`, many of them look alike."""
    rng = random.Random(seed)
    kinds = [Node, Node, Named, Slotted, Row, Packed, namespace]
    nodes = []
    for number in range(size):
        kind = rng.choice(kinds)
        nodes.append(kind(number if kind is Named else number % names, []))
    for number, node in enumerate(nodes):
        targets = nodes if seed % 2 else nodes[number + 1 :]  # every other graph has no cycle
        hashable = [each for each in targets if isinstance(each, Node | Named | Slotted)]
        by_address = [each for each in hashable if not isinstance(each, Named)]

        def some(pool):
            pool = pool + SCALARS[:3] if not pool or rng.random() < 0.5 else pool
            return [rng.choice(pool) for _ in range(rng.randrange(4))]

        for _ in range(rng.randrange(3)):
            makers = [
                lambda: some(targets + SCALARS),  # noqa: B023
                lambda: tuple(some(targets)),  # noqa: B023
                lambda: collections.deque(some(targets)),  # noqa: B023
                lambda: set(some(hashable + SCALARS)),  # noqa: B023
                lambda: set(some(hashable)),  # noqa: B023
                lambda: Tags(some(by_address)),  # noqa: B023
                lambda: frozenset(some(by_address)),  # noqa: B023
                lambda: {key: some(targets) for key in some(hashable)},  # noqa: B023
                lambda: collections.OrderedDict.fromkeys(some(hashable)),  # noqa: B023
                lambda: collections.Counter(some(hashable)),  # noqa: B023
            ]
            node.links.append(rng.choice(makers)())
    return rng.sample(nodes, 3)


def assert_same_graph(one, other):
    """Assert equal types, contents and sharing.  The objects in a set must have different names."""
    pairs, pending = {}, [(one, other)]
    while pending:
        a, b = pending.pop()
        assert type(a) is type(b)
        if (
            type(a) not in (tuple, frozenset, Row, Frozen)
            and a not in SCALARS
            and type(a) is not int
        ):
            if id(a) in pairs:
                assert pairs[id(a)][1] is b
                continue
            pairs[id(a)] = a, b
        if hasattr(a, "links"):
            assert a.name == b.name
            pending.append((a.links, b.links))
        elif isinstance(a, set | frozenset):
            assert all(each in b for each in list(b))
            pending += zip(sorted(a, key=_name), sorted(b, key=_name), strict=True)
        elif isinstance(a, dict):
            assert all(each in b for each in list(b))
            pending += zip([*a, *a.values()], [*b, *b.values()], strict=True)
        elif isinstance(a, list | tuple | collections.deque):
            pending += zip(a, b, strict=True)
        else:
            assert a == b
    assert len({id(b) for _, b in pairs.values()}) == len(pairs)


def _name(element):
    return repr(getattr(element, "name", element)) + type(element).__name__
