"""What is known about the values that a writer's JSON Schema allows.

`json_compatibility` proves a reader's keywords from these facts, and describes the algorithm.

Invariant: every value that the schema allows satisfies its `Facts`. A fact that can't be worked out
is left out and never guessed, because a wrong fact could let a breaking change pass.
"""

from collections.abc import Iterable, Iterator
from decimal import ROUND_CEILING, Decimal
from typing import Any, Final, NamedTuple

from barnabas.registry.formats.json_nodes import ANYTHING, KINDS, NOTHING, Bound, Node, Value
from barnabas.serialization.json_drafts import linear_matcher

SIZES: Final = {"object": "Properties", "array": "Items", "string": "Length"}
NUMBERS: Final = ("integer", "fraction")
INFINITY: Final = Decimal("Infinity")
_FINITE: Final[dict[str, list[object]]] = {"null": [None], "boolean": [False, True]}


class Members(NamedTuple):
    """The constraints of one subschema on an object's properties.

    The fields correspond to `properties`, `patternProperties` and `additionalProperties`.
    """

    named: dict[str, Node]
    patterns: dict[str, Node]
    rest: Node

    def of(self, name: str, *, possible: bool = False) -> list[Node]:
        """Return the schemas that certainly apply to the property `name`.

        With `possible`, also return those that may apply because a pattern can't be evaluated.
        """
        found = [self.named[name]] if name in self.named else []
        results = [(matches(pattern, name), each) for pattern, each in self.patterns.items()]
        found += [each for result, each in results if result]
        doubtful = [each for result, each in results if result is None]
        if possible:
            return (found or [self.rest]) + doubtful
        return found if found or doubtful else [self.rest]


class Items(NamedTuple):
    """The constraints of one subschema on an array's elements.

    `first` corresponds to `prefixItems`, and `rest` to `items`.
    """

    first: list[Node]
    rest: Node

    def at(self, index: int) -> Node:
        """Return the schema of the element at `index`."""
        return self.first[index] if index < len(self.first) else self.rest


class Facts(NamedTuple):
    """What is known about one JSON value.

    The value satisfies the keywords of every node (subschema) in `parts`, and matches no schema in
    `excluded`. A *case* is a `Facts` in which the value's `kind` is known, and perhaps the `value`
    itself.

    To *split* a union or a condition is to assume each of its branches in turn. `decided` has the
    unions and conditions for which a branch has been assumed and added to `parts`.

    A compatibility proof is recursive, and each level splits only what it has added itself. `held`
    is the number of `parts` that belong to outer levels, whose unions and conditions stay unsplit.
    """

    parts: tuple[Node, ...] = ()
    excluded: frozenset[Node] = frozenset()
    decided: frozenset[tuple[Node, str]] = frozenset()
    kind: str = ""
    value: Value | None = None
    held: int = 0

    def holding(self) -> Facts:
        """Return the same facts for an inner step of the proof.

        That step may split only the unions and conditions in the parts that it adds itself.
        """
        return self._replace(held=len(self.parts))

    def meeting(self, *nodes: Node) -> Facts:
        """Return these facts, plus the fact that the value satisfies all of `nodes`."""
        new = dict.fromkeys(p for node in nodes for p in node.parts if p not in self.parts)
        negated = (each.rules["not"] for each in new if "not" in each.rules)
        return self._replace(parts=(*self.parts, *new)).failing(*negated)

    def failing(self, *nodes: Node) -> Facts:
        """Return these facts, plus the fact that the value satisfies none of `nodes`."""
        return self._replace(excluded=self.excluded.union(nodes)) if nodes else self

    def all(self, keyword: str) -> list[Any]:
        """Return the value of `keyword` from each part that has it."""
        return [each.rules[keyword] for each in self.parts if keyword in each.rules]

    def cases(self) -> Iterator[Facts]:
        """Yield a case for each possible kind, or for each value if the values can be listed."""
        types, enums = self.all("type"), self.all("enum")
        for kind in [self.kind] if self.kind else KINDS:
            if not all(kind in each for each in types):
                continue
            if self.value is not None:
                values = [self.value]
            elif enums:
                values = sorted(each for each in enums[0] if each.kind == kind)
            elif kind in _FINITE:
                values = [Value(kind, each) for each in _FINITE[kind]]
            else:
                yield self._replace(kind=kind)
                continue
            for value in values:
                if kind in KINDS[:2] or all(value in each for each in enums):
                    yield self._replace(kind=kind, value=value)

    def choices(self) -> list[tuple[Node, str]]:
        """Return the unions and conditions that can still be split, as (part, name) pairs."""
        return [
            (part, name)
            for part in self.parts[self.held :]
            for name in (
                *sorted(part.rules.keys() & ("anyOf", "oneOf")),
                *part.rules.get("conditions", ()),
            )
            if (part, name) not in self.decided
        ]

    def split(self, part: Node, name: str) -> Iterator[Facts]:
        """Yield the cases of every branch of a union or condition that `choices` returned."""
        known = self._replace(decided=self.decided | {(part, name)})
        if name in ("anyOf", "oneOf"):
            branches = part.rules[name]
            for at, branch in enumerate(branches):
                others = branches[:at] + branches[at + 1 :] if name == "oneOf" else ()
                yield from (case.failing(*others) for case in known.meeting(branch).cases())
        else:
            condition, then, otherwise = part.rules["conditions"][name]
            yield from known.meeting(condition, then).cases()
            yield from known.meeting(otherwise).failing(condition).cases()

    def with_all_branches(self) -> Facts:
        """Collect every subschema that may apply to the value, in the `parts` of a new `Facts`.

        That includes all branches of undecided unions and conditions. So the result is only a list
        of candidates: the value need not match them all.
        """
        return Facts(self.parts).meeting(
            *(n for p, _ in self._replace(held=0).choices() for n in _possibly_applied(p))
        )

    def required(self) -> frozenset[str]:
        """Return the names of the properties that the object must have."""
        return frozenset().union(*self.all("required"))

    def members(self) -> list[Members]:
        """Return all known constraints on the object's properties."""
        return [each for part in self.parts for each in members_of(part, _possibly_applied(part))]

    def items(self) -> list[Items]:
        """Return all known constraints on the array's elements."""
        return [
            each
            for part in self.parts
            for each in items_of(part, _possibly_applied(part), ("items", "contains"))
        ]

    def names(self) -> list[str] | None:
        """Return the only property names that the object can have, or None if it is not closed."""
        closed = (m.named for m in self.members() if m.rest is NOTHING and not m.patterns)
        return min(map(list, closed), key=len, default=None)

    def size(self) -> tuple[int, int | Decimal]:
        """Return the minimum and maximum size of the string, array or object."""
        least, most = (self.all(f"{end}{SIZES[self.kind]}") for end in ("min", "max"))
        if self.kind == "array":
            most += [len(each.first) for each in self.items() if each.rest is NOTHING]
        elif self.kind == "object":
            least.append(len(self.required()))
            most += [] if (names := self.names()) is None else [len(names)]
        elif self.value is not None:
            least.append(len(self.value.content))
            most.append(len(self.value.content))
        return max(least, default=0), min(most, default=INFINITY)

    def bound(self, name: str) -> Bound:
        """Return the tightest bound on the number. `name` is "minimum" or "maximum"."""
        bounds: list[Bound] = [Bound(-INFINITY, False), *self.all(name)]
        if self.value is not None:
            bounds.append(Bound(self.value.content * (1 if name == "minimum" else -1), False))
        limit, is_exclusive = max(bounds)
        whole = Decimal(limit).to_integral_value(ROUND_CEILING)
        if self.kind == "integer":
            return Bound(whole + (is_exclusive and whole == limit), False)
        return Bound(limit, is_exclusive)

    def contradicts_itself(self) -> bool:
        """Whether the constraints of this case conflict, so that no value can satisfy them."""
        if not self.excluded.isdisjoint((ANYTHING, *self.parts)):
            return True
        if self.kind in NUMBERS:
            low, high, steps = self.bound("minimum"), self.bound("maximum"), self.all("multipleOf")
            if self.value is not None and any(self.value.content % each for each in steps):
                return True
            if self.kind == "fraction" and any(not each % 1 for each in steps):
                return True
            return (low.limit, low.is_exclusive or high.is_exclusive) > (-high.limit, False)
        if self.kind not in SIZES:
            return False
        least, most = self.size()
        if self.kind == "string" and self.value is not None and least <= most:
            return any(matches(each, self.value.content) is False for each in self.all("pattern"))
        return least > most


def members_of(part: Node, applied: Iterable[Node]) -> Iterator[Members]:
    """Yield the constraints of `part` on an object's properties.

    `applied` has `part` and the subschemas that apply to the same value. Their properties count as
    evaluated for `unevaluatedProperties`.
    """
    rules = part.rules
    rest = rules.get("additionalProperties", ANYTHING)
    yield Members(rules.get("properties", {}), rules.get("patternProperties", {}), rest)
    if evaluated := _evaluated(part, applied, "unevaluatedProperties", ("additionalProperties",)):
        named, patterns = (
            {name: ANYTHING for each in evaluated for name in each.rules.get(keyword, ())}
            for keyword in ("properties", "patternProperties")
        )
        yield Members(named, patterns, rules["unevaluatedProperties"])


def items_of(part: Node, applied: Iterable[Node], covering: tuple[str, ...]) -> Iterator[Items]:
    """Yield the constraints of `part` on an array's elements.

    `applied` has `part` and the subschemas that apply to the same value. If one of those subschemas
    has a keyword that is listed in `covering`, such as `items`, every element counts as evaluated
    and `unevaluatedItems` has no effect.
    """
    yield Items(part.rules.get("prefixItems", []), part.rules.get("items", ANYTHING))
    if evaluated := _evaluated(part, applied, "unevaluatedItems", covering):
        count = max(len(each.rules.get("prefixItems", ())) for each in evaluated)
        yield Items([ANYTHING] * count, part.rules["unevaluatedItems"])


def _evaluated(
    part: Node, applied: Iterable[Node], keyword: str, covering: tuple[str, ...]
) -> list[Node]:
    """Return `applied` as a list if the `unevaluated...` keyword has an effect in `part`.

    Returns an empty list if `part` lacks the keyword, or if a subschema may evaluate everything.
    """
    found = list(applied) if keyword in part.rules else []
    for each in found:
        if each.rules.keys() & (*covering, "unjudged") or (
            each is not part and keyword in each.rules
        ):
            return []
    return found


def _possibly_applied(part: Node) -> Iterator[Node]:
    def step(node: Node) -> list[Node]:
        groups = [node.rules.get(name, ()) for name in ("allOf", "anyOf", "oneOf")]
        return [n for group in (*groups, *node.rules.get("conditions", {}).values()) for n in group]

    yield from part.closure(step)


def matches(pattern: str, text: str) -> bool | None:
    """Whether `pattern` occurs in `text`, or None if it can't be run in linear time."""
    matcher = linear_matcher(pattern)
    return None if matcher is None else matcher(text)
