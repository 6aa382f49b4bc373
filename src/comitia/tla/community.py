"""The modules of the TLA+ community about functions, sets, sequences and bags."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import reduce
from itertools import combinations, permutations, product
from typing import Any

from comitia.tla.comparison import same
from comitia.tla.standard import (
    as_dict,
    bag_sum,
    joined,
    number,
    part,
    sequence,
    sorted_by,
    table,
    values_of,
)
from comitia.tla.values import (
    Function,
    Functions,
    apply,
    elements,
    function,
    no_value,
    ordered,
    plain,
    size,
    true,
)

Rule = Callable[..., Any]

# Folds, Functions, FiniteSetsExt.


def fold_set(step: Rule, first: Any, values: Any) -> Any:
    return reduce(lambda found, item: step(item, found), ordered(values), first)


def fold_function(step: Rule, first: Any, what: Any, over: Any = None) -> Any:
    whole = as_dict(what)
    keys = ordered(frozenset(whole) if over is None else over)
    return reduce(lambda found, key: step(whole[key], found), keys, first)


def map_then_fold(step: Rule, first: Any, value: Rule, choose: Rule, values: Any) -> Any:
    """The element that `choose` takes first is the last that `step` adds."""
    rest, chosen = plain(values), []
    while rest:
        chosen.append(choose(rest))
        rest -= {chosen[-1]}
    return reduce(lambda found, item: step(value(item), found), reversed(chosen), first)


def restricted(what: Any, fits: Callable[[Any, Any], Any]) -> Any:
    return function({key: item for key, item in as_dict(what).items() if fits(key, item)})


def is_restriction(narrow: Any, wide: Any) -> bool:
    whole = as_dict(wide)
    return all(key in whole and same(whole[key], v) for key, v in as_dict(narrow).items())


def inverse(what: Any, over: Any, values: Any) -> Any:
    known = as_dict(what)
    first = {known[key]: key for key in reversed(ordered(over)) if key in known}
    return function({value: first[value] for value in elements(values)})


def is_injective(what: Any) -> bool:
    return len(values_of(what)) == len(as_dict(what))


def functions_between(one: Any, other: Any, fits: Callable[[frozenset[Any]], bool]) -> Any:
    keys, values = ordered(one), ordered(other)
    return frozenset(
        function(dict(zip(keys, chosen, strict=True)))
        for chosen in product(values, repeat=len(keys))
        if fits(frozenset(chosen))
    )


def injections(one: Any, other: Any) -> Any:
    return functions_between(one, other, lambda found: len(found) == size(one))


def surjections(one: Any, other: Any) -> Any:
    return functions_between(one, other, lambda found: found == plain(other))


def subsets_of_size(count: Any, values: Any) -> frozenset[Any]:
    return frozenset(map(frozenset, combinations(ordered(values), number(count))))


def extreme(values: Any, which: Rule) -> Any:
    return which(elements(values)) if size(values) else no_value("an empty set has no extremes")


def choose_unique(values: Any, test: Rule) -> Any:
    found = [item for item in ordered(values) if true(test(item))]
    return found[0] if len(found) == 1 else no_value(f"{len(found)} elements fit, and not one")


FOLDS = table(("MapThenFoldSet", map_then_fold, 5))
FUNCTIONS = FOLDS | table(
    ("Restrict", lambda f, over: function({k: as_dict(f)[k] for k in elements(over)}), 2),
    ("RestrictDomain", lambda f, test: restricted(f, lambda key, _: test(key)), 2),
    ("RestrictValues", lambda f, test: restricted(f, lambda _, item: test(item)), 2),
    ("IsRestriction", is_restriction, 2),
    ("Range", values_of, 1),
    (
        "Pointwise",
        lambda f, g, op: function({k: op(v, apply(g, k)) for k, v in as_dict(f).items()}),
        3,
    ),
    ("Inverse", inverse, 3),
    ("AntiFunction", lambda f: inverse(f, frozenset(as_dict(f)), values_of(f)), 1),
    ("IsInjective", is_injective, 1),
    ("Injection", injections, 2),
    ("Surjection", surjections, 2),
    ("Bijection", lambda a, b: injections(a, b) & surjections(a, b), 2),
    ("ExistsInjection", lambda a, b: size(a) <= size(b), 2),
    ("ExistsSurjection", lambda a, b: bool(surjections(a, b)), 2),
    ("ExistsBijection", lambda a, b: size(a) == size(b), 2),
    ("FoldFunction", fold_function, 3),
    ("FoldFunctionOnSet", fold_function, 4),
    ("SumFunction", lambda f: sum(as_dict(f).values()), 1),
    ("SumFunctionOnSet", lambda f, over: sum(as_dict(f)[key] for key in elements(over)), 2),
)
FINITE_SETS_EXT = table(
    ("FoldSet", fold_set, 3),
    ("SumSet", lambda values: sum(elements(values)), 1),
    ("ProductSet", lambda values: math.prod(elements(values)), 1),
    ("ReduceSet", lambda step, values, first: fold_set(step, first, values), 3),
    ("MapThenSumSet", lambda rule, values: sum(map(rule, elements(values))), 2),
    ("FlattenSet", lambda sets: frozenset().union(*map(elements, elements(sets))), 1),
    ("SymDiff", lambda one, other: plain(one) ^ plain(other), 2),
    ("Quantify", lambda values, test: sum(map(bool, map(test, elements(values)))), 2),
    ("kSubset", subsets_of_size, 2),
    ("Max", lambda values: extreme(values, max), 1),
    ("Min", lambda values: extreme(values, min), 1),
    ("Choices", lambda sets: frozenset(map(frozenset, product(*map(ordered, ordered(sets))))), 1),
    ("ChooseUnique", choose_unique, 2),
)

# SequencesExt.


def contains(items: Any, value: Any) -> bool:
    return any(same(item, value) for item in sequence(items))


def begins(short: Any, long: Any) -> bool:
    return sequence(long)[: len(short)] == sequence(short)


def ends(short: Any, long: Any) -> bool:
    return begins(sequence(short)[::-1], sequence(long)[::-1])


def prefixes(items: Any) -> frozenset[Any]:
    return frozenset(sequence(items)[:end] for end in range(len(items) + 1))


def common_prefixes(values: Any) -> frozenset[Any]:
    found = [prefixes(items) for items in elements(values)]
    return frozenset.intersection(*found) if found else frozenset()


def places(items: Any, test: Rule) -> list[int]:
    return [place for place, item in enumerate(sequence(items), 1) if true(test(item))]


def without_first(items: Any, test: Rule) -> Any:
    found = places(items, test)[:1]
    return tuple(item for place, item in enumerate(items, 1) if place not in found)


def find_part(wanted: Any, items: Any) -> int:
    """Return the place at which `wanted` stands first; 0 if it does not."""
    size_, items = len(sequence(wanted)), sequence(items)
    ends_ = range(len(items) - size_ + 1)
    return next((at + 1 for at in ends_ if items[at : at + size_] == wanted), 0)


def replace_at(at: int, new: Any, old: Any, items: Any) -> Any:
    return items[: at - 1] + sequence(new) + items[at - 1 + len(old) :]


def replace_first(new: Any, old: Any, items: Any) -> Any:
    at = find_part(old, items)
    return replace_at(at, new, old, sequence(items)) if at else items


def replace_all(new: Any, old: Any, items: Any) -> Any:
    new, old, rest = sequence(new), sequence(old), sequence(items)
    if old == rest:
        return new
    if not old:
        return tuple(part for item in rest for part in (*new, item))
    found: tuple[Any, ...] = ()
    while at := find_part(old, rest):
        found, rest = found + rest[: at - 1] + new, rest[at - 1 + len(old) :]
    return found + rest


def sequences_of(values: Any, most: int) -> frozenset[Any]:
    items = ordered(values)
    return frozenset(found for n in range(number(most) + 1) for found in product(items, repeat=n))


def all_parts(items: Any) -> frozenset[Any]:
    whole = sequence(items)
    return frozenset(found for n in range(len(whole) + 1) for found in combinations(whole, n))


def interleaved(one: Any, other: Any) -> Any:
    if len(sequence(one)) != len(sequence(other)):
        return no_value("Interleave wants two sequences of one length")
    return tuple((item,) for pair in zip(one, other, strict=True) for item in pair) or ((), ())


def is_sorted(items: Any, before: Rule) -> bool:
    return all(true(before(a, b)) for a, b in combinations(sequence(items), 2))


def fold_left(step: Rule, first: Any, items: Any) -> Any:
    return reduce(step, sequence(items), first)


def fold_right(step: Rule, items: Any, first: Any) -> Any:
    return reduce(lambda found, item: step(item, found), sequence(items)[::-1], first)


def indices(items: Any) -> tuple[int, ...]:
    return tuple(range(1, len(sequence(items)) + 1))


SEQUENCES_EXT = table(
    ("ToSet", values_of, 1),
    ("Range", values_of, 1),
    ("IsInjective", is_injective, 1),
    ("ToBag", lambda items: reduce(bag_sum, [Function({i: 1}) for i in sequence(items)], ()), 1),
    ("SetToSeq", lambda values: tuple(ordered(values)), 1),
    ("SetToSeqs", lambda values: frozenset(permutations(ordered(values))), 1),
    ("SetToSortSeq", lambda values, before: sorted_by(tuple(ordered(values)), before), 2),
    (
        "SetToAllKPermutations",
        lambda s: frozenset(p for n in range(size(s) + 1) for p in permutations(ordered(s), n)),
        1,
    ),
    ("TupleOf", lambda values, n: Functions(range(1, number(n) + 1), values), 2),
    ("SeqOf", sequences_of, 2),
    ("BoundedSeq", sequences_of, 2),
    ("Contains", contains, 2),
    ("IsSorted", is_sorted, 2),
    ("Reverse", lambda items: sequence(items)[::-1], 1),
    ("Remove", lambda items, it: tuple(i for i in sequence(items) if not same(i, it)), 2),
    (
        "ReplaceAll",
        lambda items, old, new: tuple(plain(new) if same(i, old) else i for i in sequence(items)),
        3,
    ),
    ("SelectInSeq", lambda items, test: next(iter(places(items, test)), 0), 2),
    ("SelectInSubSeq", lambda s, a, b, test: next(iter(places(part(s, a, b), test)), 0), 4),
    ("SelectLastInSeq", lambda items, test: (places(items, test) or [0])[-1], 2),
    ("SelectLastInSubSeq", lambda s, a, b, test: (places(part(s, a, b), test) or [0])[-1], 4),
    (
        "InsertAt",
        lambda items, at, it: (*sequence(items)[: at - 1], plain(it), *sequence(items)[at - 1 :]),
        3,
    ),
    (
        "ReplaceAt",
        lambda items, at, it: (*sequence(items)[: at - 1], plain(it), *sequence(items)[at:]),
        3,
    ),
    ("RemoveAt", lambda items, at: sequence(items)[: at - 1] + sequence(items)[at:], 2),
    ("RemoveFirst", lambda items, it: without_first(items, lambda i: same(i, it)), 2),
    ("RemoveFirstMatch", without_first, 2),
    ("Cons", lambda item, items: (plain(item), *sequence(items)), 2),
    ("Snoc", lambda item, items: (*sequence(items), plain(item)), 2),
    ("Front", lambda items: sequence(items)[:-1], 1),
    ("Last", lambda items: sequence(items)[-1] if items else no_value("Last of nothing"), 1),
    ("IsPrefix", begins, 2),
    ("IsStrictPrefix", lambda a, b: len(a) < len(b) and begins(a, b), 2),
    ("IsSuffix", ends, 2),
    ("IsStrictSuffix", lambda a, b: len(a) < len(b) and ends(a, b), 2),
    ("Prefixes", prefixes, 1),
    ("CommonPrefixes", common_prefixes, 1),
    ("LongestCommonPrefix", lambda values: max(common_prefixes(values), key=len), 1),
    ("Suffixes", lambda items: frozenset(p[::-1] for p in prefixes(sequence(items)[::-1])), 1),
    ("SeqMod", lambda a, b: number(a) % number(b) or b, 2),
    ("FoldSeq", fold_function, 3),
    ("FoldLeft", fold_left, 3),
    ("FoldRight", fold_right, 3),
    ("FoldLeftDomain", lambda step, first, items: fold_left(step, first, indices(items)), 3),
    ("FoldRightDomain", lambda step, items, first: fold_right(step, indices(items), first), 3),
    ("FlattenSeq", lambda items: reduce(joined, items) if items else (), 1),
    ("Zip", lambda a, b: tuple(zip(sequence(a), sequence(b), strict=False)), 2),
    ("Interleave", interleaved, 2),
    ("SubSeqs", lambda s: frozenset(p[at:] for p in prefixes(s) for at in range(len(p) + 1)), 1),
    ("AllSubSeqs", all_parts, 1),
    ("IndexFirstSubSeq", find_part, 2),
    ("ReplaceSubSeqAt", lambda at, new, old, s: replace_at(at, new, old, sequence(s)), 4),
    ("ReplaceFirstSubSeq", replace_first, 3),
    ("ReplaceAllSubSeqs", replace_all, 3),
)

# BagsExt.


def fold_bag(step: Rule, first: Any, bag: Any) -> Any:
    counts = as_dict(bag)
    items = [item for item in ordered(frozenset(counts)) for _ in range(counts[item])]
    return reduce(lambda found, item: step(item, found), items, first)


BAGS_EXT = table(
    ("BagAdd", lambda bag, item: bag_sum(bag, Function({plain(item): 1})), 2),
    ("BagRemove", lambda bag, item: bag_sum(bag, Function({plain(item): 1}), -1), 2),
    ("BagRemoveAll", lambda bag, item: restricted(bag, lambda key, _: not same(key, item)), 2),
    ("FoldBag", fold_bag, 3),
    ("SumBag", lambda bag: sum(item * n for item, n in as_dict(bag).items()), 1),
    ("ProductBag", lambda bag: math.prod(item**n for item, n in as_dict(bag).items()), 1),
)


def _wide(shift: int) -> Rule:
    return lambda a, n: number(a) << n if shift > 0 else number(a) >> n


BITWISE = table(
    ("&", lambda a, b: number(a) & number(b), 2),
    ("|", lambda a, b: number(a) | number(b), 2),
    ("^^", lambda a, b: number(a) ^ number(b), 2),
    ("Not", lambda a: ~number(a), 1),
    ("shiftR", _wide(-1), 2),
    ("shiftL", _wide(1), 2),
)
