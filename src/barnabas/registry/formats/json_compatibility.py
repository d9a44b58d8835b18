"""Decides whether a reader's JSON Schema allows every value that a writer's schema allows.

The comparison is a proof. It reports a `Problem` for each keyword of the reader that it can't
prove. It may therefore refuse a harmless change, but it accepts a change without proof only where
the `Policy` says so.

Terms (`json_nodes` and `json_facts` define the types):

- A *part* is one `Node` that a value must satisfy: a schema itself, or a schema that it includes
  through `allOf` or `$ref`.
- The *facts* (`Facts`) are what is known about any value that the writer allows: the parts that it
  satisfies, and the schemas that it does not.
- A *case* is the facts narrowed to one kind of value, such as strings, or to one member of an enum.
- A *choice* is an `anyOf`, a `oneOf` or a condition of the writer for which no branch has been
  assumed yet.

The proof has these steps:

1. `_prove` splits the facts into cases, and pairs each case with each part of the reader.
2. `_check` tests whether the case implies each keyword of the part. For example, the writer's
   `maxLength: 5` implies the reader's `maxLength: 10`. The schemas of properties and items start
   again at step 1.
3. If a keyword is not implied, `_is_empty` tests whether the case allows any value at all. An empty
   case passes.
4. Otherwise `_by_cases` takes a choice, splits the case into its branches, and repeats step 2 for
   each. All branches must pass. When no choice is left, the problems are reported.

These rules keep the proof correct and finite:

- Facts are never guessed. A missing fact can only cause a refusal, whereas a wrong one could accept
  a breaking change.
- `_is_empty` and `_excludes` always prove with `Policy.EXACT`, which assumes nothing. A case that
  was wrongly found empty would pass every check.
- A pair of reader and facts counts as proven while its proof is in progress, which ends the
  recursion for recursive schemas. If that proof fails, all proofs made in the meantime are
  discarded, because they may have relied on it.
- Splitting can take exponential time, so each step is charged to a `Budget`, which raises
  `InvalidSchema` when it runs out.
"""

import enum
import re
from collections.abc import Iterable, Iterator
from itertools import islice, product
from typing import Final

from barnabas.registry.formats.json_facts import (
    INFINITY,
    NUMBERS,
    SIZES,
    Facts,
    Items,
    Members,
    items_of,
    matches,
    members_of,
)
from barnabas.registry.formats.json_nodes import ANYTHING, KINDS, NOTHING, Node, value_of
from barnabas.registry.formats.source import LENIENT_ALLOWS, Budget, Problem

_MAX_PROBLEMS: Final = 20
_ONLY: Final = {kind: Node(type=frozenset({kind})) for kind in KINDS}
_IMPLYING: Final = {
    "object": {"properties", "additionalProperties", "patternProperties", "required"},
    "array": {"items", "prefixItems"},
}
_PREFIX: Final = re.compile(r"\^((?:[\w-](?![*?{]))*)[^|]*")


class Policy(enum.IntEnum):
    """What a comparison assumes without proof. Each policy includes those listed before it."""

    EXACT = 0
    STRICT = 1
    """Makes two assumptions about the writer.

    If the writer's schema has no `type` but describes properties or items, it writes only objects
    or arrays. If the reader's `oneOf` has a `discriminator`, the writer always writes that
    property.
    """
    LENIENT = 2
    """Also assumes that applications are tolerant.

    A writer writes only the properties that it declares, even if its schema allows others. A reader
    skips properties that it does not declare, and fills in defaults. It must still support every
    alternative of the writer's unions. `format` is treated as an annotation.
    """


class Comparison:
    """One comparison of a reader's schema with a writer's, under one policy.

    `_proven` and `_refuted` cache the result for each pair of reader node and facts. `_proven` also
    has the pairs whose proof is in progress, which ends the recursion for recursive schemas.
    """

    def __init__(self, policy: Policy, budget: Budget) -> None:
        self._policy, self._budget = policy, budget
        self._lenient = policy is Policy.LENIENT
        self._exact: Comparison = Comparison(Policy.EXACT, budget) if policy else self
        self._refuted: dict[tuple[Node, Facts], list[Problem]] = {}
        self._proven: dict[tuple[Node, Facts], None] = {}

    def problems(self, reader: Node, writers: Iterable[Node], path: str) -> list[Problem]:
        """Return the reasons why `reader` may refuse a value that satisfies all of `writers`."""
        facts = Facts().meeting(*writers)
        if self._policy and (kind := _implied_kind(facts)):
            facts = facts.meeting(_ONLY[kind])
        return self._prove(reader, facts, path)

    def _prove(self, reader: Node, facts: Facts, path: str) -> list[Problem]:
        """Try to prove that every value with these facts satisfies `reader`. Return what fails."""
        needed, pair = [each for each in reader.parts if each not in facts.parts], (reader, facts)
        if not needed or pair in self._proven:
            return []
        if pair not in self._refuted:
            self._budget.spend()
            before = len(self._proven)
            self._proven[pair] = None
            problems: list[Problem] = []
            for case, part in product(facts.cases(), needed):
                problems += self._by_cases(part, case, is_first=True)
                if problems and (
                    len(problems) >= _MAX_PROBLEMS or not self._policy or facts.choices()
                ):
                    break
            if not problems:
                return []
            while len(self._proven) > before:  # later proofs may have relied on this pair
                self._proven.popitem()
            self._refuted[pair] = list(dict.fromkeys(problems))
        return [each._replace(path=path + each.path) for each in self._refuted[pair]]

    def _holds(self, reader: Node, facts: Facts) -> bool:
        return not self._prove(reader, facts, "#")

    def _by_cases(self, part: Node, case: Facts, *, is_first: bool = False) -> list[Problem]:
        """Check one part against a case. If that fails, check each branch of a choice."""
        found = self._check(part, case.holding())
        if not found or not (choices := case.choices()):
            return found
        tested = [each[0] for each in part.rules.get("conditions", {}).values()]
        choices.sort(
            key=lambda c: c[0].rules.get("conditions", {}).get(c[1], [None])[0] not in tested
        )
        # First try each choice by itself. One is usually enough, and splitting by all of them
        # together takes exponential time.
        for choice in choices if is_first and len(choices) > 1 else ():
            if not any(self._check(part, each.holding()) for each in case.split(*choice)):
                return []
        return next(filter(None, (self._by_cases(part, c) for c in case.split(*choices[0]))), [])

    def _check(self, part: Node, case: Facts) -> list[Problem]:
        self._budget.spend(1 + len(case.parts) // 4)
        if part in case.parts:
            return []
        found = list(islice(self._keywords(part, case, ""), _MAX_PROBLEMS))
        return [] if not found or self._exact._is_empty(case) else found

    def _is_empty(self, case: Facts) -> bool:
        """Whether it can be proven that no value belongs to this case."""
        if case.contradicts_itself():
            return True
        members = case.members() if case.kind == "object" else []
        for name in sorted(case.required()) if members else ():
            if not self.problems(NOTHING, _of(members, name), "#"):
                return True
        known = case._replace(excluded=frozenset())
        return any(self._holds(each, known) for each in case.excluded)

    def _excludes(self, node: Node, case: Facts) -> bool:
        """Whether it can be proven that no value of this case satisfies `node`."""
        return node in case.excluded or self._exact._holds(NOTHING, case.meeting(node))

    def _keywords(self, part: Node, case: Facts, path: str) -> Iterator[Problem]:
        rules = part.rules
        if case.kind not in rules.get("type", KINDS):
            yield _wrong_type(rules["type"], case, path)
            return
        if "unjudged" in rules and rules["unjudged"] not in case.all("unjudged"):
            yield _not_judged(rules["unjudged"][0], path)
        if "enum" in rules and case.value is None:
            yield Problem("ENUM_ADDED", path, "only the reader restricts the value with 'enum'")
        elif "enum" in rules and case.value not in rules["enum"]:
            yield Problem("ENUM_ARRAY_NARROWED", path, f"the reader does not allow {case.value}")
        if case.kind in SIZES:
            yield from _sizes(part, case, path)
        if case.kind in NUMBERS:
            yield from _number(part, case, path)
        elif case.kind == "string":
            yield from self._string(part, case, path)
        elif case.kind == "object":
            yield from self._object(part, case, path)
        elif case.kind == "array":
            yield from self._array(part, case, path)
        if "not" in rules and not self._excludes(rules["not"], case):
            yield Problem("NOT_TYPE_EXTENDED", f"{path}/not", "the reader excludes more")
        for name in ("anyOf", "oneOf"):
            if name in rules and rules[name] not in case.all(name):
                yield from self._union(part, name, case, path)
        yield from self._conditions(part, case, path)

    def _conditions(self, part: Node, case: Facts, path: str) -> Iterator[Problem]:
        written = [each for group in case.all("conditions") for each in group.values()]
        for name, (condition, then, otherwise) in part.rules.get("conditions", {}).items():
            if [condition, then, otherwise] in written or self._is_unused(
                condition, otherwise, case
            ):
                continue
            found = self._prove(then, case.meeting(condition), f"{path}/then")
            if name == "if":
                yield from found or self._prove(otherwise, case.failing(condition), f"{path}/else")
            elif found:
                yield Problem("DEPENDENCY_ARRAY_EXTENDED", f"{path}/{name}", found[0].detail)

    def _is_unused(self, condition: Node, otherwise: Node, case: Facts) -> bool:
        return otherwise is ANYTHING and self._needs_undeclared(condition, case)

    def _needs_undeclared(self, node: Node, case: Facts) -> bool:
        """Whether `node` requires a property that the writer does not declare, under LENIENT.

        LENIENT assumes that such a property is never written, so no value matches `node`.
        """
        if not self._lenient or case.kind != "object":
            return False
        return any(_is_undeclared(case, name) for name in Facts().meeting(node).required())

    def _union(self, part: Node, name: str, case: Facts, path: str) -> Iterator[Problem]:
        """Check a case against the reader's `anyOf` or `oneOf`. `name` says which of the two.

        One branch must allow every value of the case. If none does, the problems of the closest
        branch are reported. For `oneOf`, it must also be proven that no value of the case matches a
        second branch.
        """
        branches: list[Node] = part.rules[name]
        known, nearest = set(case.parts), []
        for branch in sorted(branches, key=lambda each: not known.issuperset(each.parts)):
            if not (found := self._prove(branch, case, path)):
                break
            if (found[0].rule, found[0].path) != ("TYPE_CHANGED", path):
                nearest.append(found)
        else:
            detail = "none of the reader's alternatives allows all that the writer allows"
            yield from min(nearest, key=len, default=[Problem("SUM_TYPE_NARROWED", path, detail)])
            return
        if name == "anyOf":
            return
        if self._policy and "discriminator" in part.rules:
            case = case.meeting(Node(required=frozenset({part.rules["discriminator"]})))
        first = branches.index(branch)
        for at, other in enumerate(branches):
            if at != first and not (
                self._needs_undeclared(other, case) or self._excludes(other, case)
            ):
                detail = (
                    f"a value may match both alternatives {first} and {at}, which oneOf refuses. "
                    "Use anyOf, or give each a required property with its own const"
                )
                yield Problem("ONE_OF_OVERLAPS", f"{path}/oneOf", detail)
                return

    def _string(self, part: Node, case: Facts, path: str) -> Iterator[Problem]:
        pattern, written = part.rules.get("pattern"), case.all("pattern")
        if (
            pattern
            and pattern not in written
            and not (case.value and matches(pattern, case.value.content))
        ):
            rule = "PATTERN_CHANGED" if written else "PATTERN_ADDED"
            yield Problem(rule, path, "the writer does not have the reader's pattern")
        form = part.rules.get("format")
        if form and form not in case.all("format") and not self._lenient:
            detail = f"only the reader requires the format {form}. {LENIENT_ALLOWS}"
            yield Problem("FORMAT_ADDED", path, detail)

    def _applied(self, part: Node, case: Facts) -> Iterator[Node]:
        """Yield `part` and those of its subschemas that are certain to apply to the same value.

        These decide what `unevaluatedProperties` and `unevaluatedItems` count as evaluated.
        """

        def step(node: Node) -> list[Node]:
            branches = (*node.rules.get("anyOf", ()), *node.rules.get("oneOf", ()))
            found = [*node.rules.get("allOf", ()), *(b for b in branches if self._holds(b, case))]
            for condition, then, otherwise in node.rules.get("conditions", {}).values():
                if self._exact._holds(condition, case):
                    found += (condition, then)
                elif self._excludes(condition, case):
                    found.append(otherwise)
            return [each for each in found if "unjudged" not in each.rules]

        yield from part.closure(step)

    def _object(self, part: Node, case: Facts, path: str) -> Iterator[Problem]:
        for read in members_of(part, self._applied(part, case)):
            yield from self._named(part, read, case, path)
            yield from self._unnamed(read, case, path)
        for name in sorted(part.rules.get("required", frozenset()) - case.required()):
            has_default = name in part.rules.get("defaults", ())
            if not (has_default and self._lenient):
                detail = f"the reader requires '{name}', and the writer does not"
                detail += (
                    f"; validators ignore its default. {LENIENT_ALLOWS}" if has_default else ""
                )
                yield Problem("REQUIRED_ATTRIBUTE_ADDED", f"{path}/properties/{name}", detail)
        if "propertyNames" in part.rules:
            known = [_ONLY["string"], *case.all("propertyNames")]
            if (names := case.names()) is not None:
                known.append(Node(enum=frozenset(map(value_of, names))))
            yield from self.problems(part.rules["propertyNames"], known, f"{path}/propertyNames")

    def _named(self, part: Node, read: Members, case: Facts, path: str) -> Iterator[Problem]:
        """Check the properties that the reader or the writer lists by name."""
        written = case.members()
        for name in dict.fromkeys(name for each in (*written, read) for name in each.named):
            place, mine = f"{path}/properties/{name}", read.of(name, possible=True)
            found = [p for each in mine for p in self.problems(each, _of(written, name), place)]
            if found and any(matches(each, name) is None for each in read.patterns):
                yield _not_judged("patternProperties with look-around", place)
            elif found and _is_undeclared(case, name):
                if not self._lenient:
                    detail = (
                        f"the writer allows any value for '{name}', because it does not set "
                        f"additionalProperties to false. {LENIENT_ALLOWS}"
                    )
                    yield Problem("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", place, detail)
            elif found and name not in read.named and mine == [read.rest] == [NOTHING]:
                if not self._lenient or self._is_other_alternative(part, case):
                    detail = f"the reader has no '{name}', and allows no additional properties"
                    yield Problem("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", place, detail)
            else:
                yield from found

    def _is_other_alternative(self, part: Node, case: Facts) -> bool:
        """Whether the reader's `part` is the new version of a different alternative than `case`.

        Suppose that the writer's union has the alternatives Cat and Dog, and the reader has kept
        only Cat, with `additionalProperties: false`. LENIENT lets a reader skip properties that it
        does not declare, so by that rule alone the reader's Cat could read a Dog. This method
        prevents that: it returns True if `part` is Cat and `case` is Dog.

        The result is True if the property names of `part` are more like those of another
        alternative, and `part` can read that alternative. It is also True if `part` has no property
        name in common with the alternative of `case`, and the union has other alternatives with
        properties.
        """
        names = _declared(part)
        for union, keyword in case.decided:
            branches = union.rules[keyword] if keyword in ("anyOf", "oneOf") else []
            own = [each for each in branches if set(each.parts) <= set(case.parts)]
            others = [each for each in branches if each not in own and _declared(each)]
            likeness = max((_likeness(names, _declared(each)) for each in own), default=1)
            if others and not likeness:
                return True
            for other in others:
                if _likeness(names, _declared(other)) > likeness and self._holds(
                    part, Facts().meeting(other, _ONLY["object"])
                ):
                    return True
        return False

    def _unnamed(self, read: Members, case: Facts, path: str) -> Iterator[Problem]:
        """Check the properties that neither the reader nor the writer lists by name.

        The reader constrains them with `patternProperties` and `additionalProperties`. The writer
        may constrain them in several parts, such as the entries of an `allOf`. These parts are not
        combined: each of the reader's constraints passes only if one of the writer's parts implies
        it alone.
        """
        written = case.members() or [Members({}, {}, ANYTHING)]
        if self._lenient and _is_open(case):
            return
        for pattern, mine in (*read.patterns.items(), (None, read.rest)):
            step = "additionalProperties" if pattern is None else f"patternProperties/{pattern}"
            attempts = (
                [
                    p
                    for n in _overlapping(each, read, pattern)
                    for p in self.problems(mine, [n], f"{path}/{step}")
                ]
                for each in written
            )
            found = min(attempts, key=len)
            if found and pattern is None and mine is NOTHING:
                detail = "the writer allows additional properties, and the reader does not"
                found = [Problem("ADDITIONAL_PROPERTIES_REMOVED", path, detail)]
            yield from found

    def _array(self, part: Node, case: Facts, path: str) -> Iterator[Problem]:
        rules, most = part.rules, case.size()[1]
        written = case.items() or [Items([], ANYTHING)]
        for read in items_of(part, self._applied(part, case), ("items",)):
            count = max(len(each.first) for each in (read, *written))
            for index in range(int(min(count + 1, most))):
                place = f"{path}/items" + (f"/{index}" if index < count else "")
                yield from self.problems(read.at(index), [w.at(index) for w in written], place)
        if rules.get("uniqueItems") and most > 1 and not any(case.all("uniqueItems")):
            yield Problem("UNIQUE_ITEMS_ADDED", path, "only the reader requires unique items")
        if "contains" not in rules:
            return
        least, mine = 0, rules["contains"]
        for theirs in (each.rules for each in case.parts if "contains" in each.rules):
            if not self._exact.problems(mine, [theirs["contains"]], path):
                least = max(least, theirs.get("minContains", 1))
            if not self._exact.problems(theirs["contains"], [mine], path):
                most = min(most, theirs.get("maxContains", INFINITY))
        if least < rules.get("minContains", 1):
            yield Problem("MIN_CONTAINS_INCREASED", path, "too few items may match 'contains'")
        if most > rules.get("maxContains", INFINITY):
            yield Problem("MAX_CONTAINS_DECREASED", path, "too many items may match 'contains'")


def _of(members: list[Members], name: str) -> list[Node]:
    return [node for each in members for node in each.of(name)]


def _declared(node: Node) -> set[str]:
    every = Facts().meeting(node).with_all_branches()
    return {name for each in every.all("properties") for name in each}


def _likeness(first: set[str], second: set[str]) -> float:
    return len(first & second) / (len(first | second) or 1)


def _implied_kind(facts: Facts) -> str | None:
    """Return "object" or "array" if a schema without a `type` has keywords for only that kind."""
    keywords = {name for part in facts.parts for name in part.rules}
    if any(name != "if" for group in facts.all("conditions") for name in group):
        keywords.add("properties")
    kinds = [kind for kind, names in _IMPLYING.items() if keywords & names]
    is_untyped = keywords.isdisjoint(("type", "enum", "anyOf", "oneOf"))
    return kinds[0] if is_untyped and len(kinds) == 1 else None


def _is_undeclared(case: Facts, name: str) -> bool:
    case = case.with_all_branches()
    return name not in case.required() and all(
        name not in each.named and each.of(name) == [ANYTHING] for each in case.members()
    )


def _is_open(case: Facts) -> bool:
    """Whether the writer lists all its properties by name, and leaves any others unconstrained.

    A schema that describes a map is not open in this sense, because it constrains unlisted
    properties or lists none.
    """
    named = {name for each in case.all("properties") for name in each}
    every = case.with_all_branches()
    is_silent = all(
        each.rest is ANYTHING and not each.patterns and each.named.keys() <= named
        for each in every.members()
    )
    return is_silent and bool(case.all("properties")) and every.required() <= named


def _overlapping(written: Members, read: Members, pattern: str | None) -> list[Node]:
    """Return the writer's schemas for the unlisted properties whose names match `pattern`.

    At least one of the returned schemas applies to each such property. If `pattern` is None, the
    properties are those that match none of the patterns in `read`.
    """
    if pattern is None:
        return [written.rest, *(n for p, n in written.patterns.items() if p not in read.patterns)]
    if pattern in written.patterns:
        return [written.patterns[pattern]]
    return [written.rest, *(n for p, n in written.patterns.items() if _may_overlap(p, pattern))]


def _may_overlap(*patterns: str) -> bool:
    short, long = sorted(m[1] if (m := _PREFIX.fullmatch(each)) else "" for each in patterns)
    return long.startswith(short)


def _not_judged(keyword: str, path: str) -> Problem:
    detail = (
        f"the registry can't compare {keyword}. To register it unchecked, set the level to NONE"
    )
    return Problem("KEYWORD_NOT_JUDGED", path, detail)


def _wrong_type(allowed: frozenset[str], case: Facts, path: str) -> Problem:
    if not allowed:
        return Problem("SCHEMA_CLOSED", path, "the reader allows no value here")
    written = frozenset(KINDS).intersection(*case.all("type"))
    is_narrowed = "integer" in allowed and written - allowed == {"fraction"}
    names = (
        " or ".join(sorted(each - {"integer"} if "fraction" in each else each)).replace(
            "fraction", "number"
        )
        for each in (allowed, frozenset({case.kind}) if case.all("enum") else written)
    )
    detail = "the reader needs {}, and the writer allows {}".format(*names)
    return Problem("TYPE_NARROWED" if is_narrowed else "TYPE_CHANGED", path, detail)


def _sizes(part: Node, case: Facts, path: str) -> Iterator[Problem]:
    for at, (side, sign, change) in enumerate((("min", 1, "INCREASED"), ("max", -1, "DECREASED"))):
        name = f"{side}{SIZES[case.kind]}"
        if name in part.rules and sign * part.rules[name] > sign * case.size()[at]:
            written = case.size()[at] if case.all(name) else "unset"
            rule = f"{side}_{SIZES[case.kind]}_{change if case.all(name) else 'ADDED'}".upper()
            detail = f"{name} is {part.rules[name]} in the reader, {written} in the writer"
            yield Problem(rule, path, detail)


def _number(part: Node, case: Facts, path: str) -> Iterator[Problem]:
    for name, sign, change in (("minimum", 1, "INCREASED"), ("maximum", -1, "DECREASED")):
        if name in part.rules and part.rules[name] > case.bound(name):
            limit = sign * part.rules[name].limit
            detail = f"the writer allows values beyond the reader's {name} of {limit}"
            yield Problem(f"{name.upper()}_{change if case.all(name) else 'ADDED'}", path, detail)
    if (step := part.rules.get("multipleOf")) is not None:
        written = case.all("multipleOf")
        known = [case.value.content] if case.value else [1] if case.kind == "integer" else []
        if all(each % step for each in written + known):
            rule = "MULTIPLE_OF_CHANGED" if written else "MULTIPLE_OF_ADDED"
            yield Problem(rule, path, f"the writer allows values that are no multiple of {step}")
