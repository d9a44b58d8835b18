"""Verdicts on JSON Schemas, tried by a validator on generated data."""

import json
from datetime import datetime
from random import Random
from typing import Annotated, Any, Literal

import jsonschema
import pytest
from pydantic import ConfigDict, Field, create_model

from barnabas.registry.formats import SchemaSource, compare, parse
from tests.registry import json_pairs
from tests.registry.calls import Calls
from tests.support.sets import in_release

SEEDS = [1, *in_release(2, 3, 4)]
TEXT, NUMBER = {"type": "string"}, {"type": "number"}


def rules(reader: object, writer: object, *, lenient: bool = False) -> list[str]:
    sides = (parse(SchemaSource("JSON", json.dumps(each))) for each in (reader, writer))
    return [each.rule for each in compare(*sides, lenient)]


def validator(schema: Any) -> Any:
    kind = jsonschema.validators.validator_for(schema)
    return kind(schema, format_checker=jsonschema.FormatChecker(["date"]))


@pytest.mark.in_ci("1-2020")
@pytest.mark.parametrize("draft", json_pairs.DRAFTS)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.slow
def test_a_compatible_reader_accepts_the_writers_data(seed: int, draft: int) -> None:
    draw, passed, tried = Random(seed), 0, 0
    for reader, writer in json_pairs.pairs(draw, draft, 600):
        if rules(reader, writer):
            continue
        passed += 1
        reading, writing = validator(reader), validator(writer)
        values = {json.dumps(v): v for v in (json_pairs.value(draw, writer) for _ in range(60))}
        for value in filter(writing.is_valid, values.values()):
            tried += 1
            assert reading.is_valid(value), json.dumps([reader, writer, value])
    assert 300 < passed < 540
    assert tried > 3 * passed


def model(name: str = "M", extra: Any = "forbid", /, **fields: Any) -> Any:
    return create_model(name, __config__=ConfigDict(extra=extra), **fields)


def tagged(*tags: str) -> Any:
    first, *others = (model(tag, "ignore", kind=(Literal[tag], tag)) for tag in tags)
    for each in others:
        first |= each
    return Annotated[first, Field(discriminator="kind")]


@pytest.mark.parametrize(
    ("narrow", "wide"),
    [
        (int, float | None),
        (datetime, str),
        (tuple[int, int], list[int]),
        (set[int], list[int]),
        (Literal["a", "bc"], Annotated[str, Field(max_length=2, pattern=r"^\p{L}+$")]),
        (Annotated[int, Field(gt=0)], Annotated[int, Field(ge=1)] | str),
        (model("A", x=int), model("Renamed", x=int, y=(str, ""))),
        (model("A", x=int) | None, dict[str, int] | None),
        (tagged("a", "b"), tagged("c", "a", "b")),
    ],
)
def test_a_models_field_may_widen_but_not_narrow(narrow: Any, wide: Any) -> None:
    old, new = (model(field=each).model_json_schema() for each in (narrow, wide))
    assert rules(new, old) == []
    assert rules(old, new)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_lenient_accepts_exactly_the_pydantic_models_that_read_each_other(seed: int) -> None:
    """The oracle is pydantic: it writes declared fields only, and here skips unknown ones."""
    draw = Random(seed)
    samples = {int: [1], float: [0.5], str: ["s"], int | None: [1, None], list[int]: [[1]]}
    for _ in range(60):
        sides = [{n: draw.choice(list(samples)) for n in draw.sample("abc", 2)} for _ in "rw"]
        fields = {n: (kind, draw.choice([..., None, None])) for n, kind in sides[0].items()}
        reader, writer = model("M", "ignore", **fields), model("M", "ignore", **sides[1])
        values = ({n: samples[kind][at] for n, kind in sides[1].items()} for at in (0, -1))
        reads = all(reader.__pydantic_validator__.isinstance_python(v, strict=True) for v in values)
        for each in (reader, model(**fields)):
            found = rules(each.model_json_schema(), writer.model_json_schema(), lenient=True)
            assert bool(found) != reads, sides


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_lenient_refuses_a_dropped_alternative_and_a_changed_type(seed: int) -> None:
    """Each refusal has a record that the old schema takes and the new one does not."""
    draw = Random(seed)
    for _ in range(100):
        shared, keyword = (
            draw.sample(["id", "at"], draw.randint(0, 2)),
            draw.choice(["anyOf", "oneOf"]),
        )
        required, place = draw.random() < 0.3, draw.choice(["top", "field", "allOf"])
        old = [
            dict.fromkeys([*shared, f"{n}1", f"{n}2"], TEXT) for n in "abc"[: draw.randint(2, 3)]
        ]

        def schema(members: list[Any], keyword=keyword, required=required, place=place) -> Any:
            closed = {"type": "object", "additionalProperties": False}
            branches = [closed | {"properties": each} for each in members]
            for each in branches if required or keyword == "oneOf" else ():
                each["required"] = [name for name in each["properties"] if name[1] == "1"]
            union = {keyword: branches} if branches[1:] else branches[0]
            inside = {"type": "object", "properties": {"f": union}}
            return {
                "top": union,
                "field": inside,
                "allOf": {"allOf": [{"required": ["f"]}, inside]},
            }[place]

        row = dict.fromkeys(old[0], "x")
        record = row if place == "top" else {"f": row}
        replaced = dict.fromkeys([*shared, "z1"], TEXT)
        for first in ([], [old[0] | {"a2": NUMBER}], *([[replaced]] if not shared else [])):
            reader = schema(first + old[1:])
            assert validator(schema(old)).is_valid(record)
            assert not validator(reader).is_valid(record)
            assert rules(reader, schema(old), lenient=True), json.dumps([reader, schema(old)])
        fewer = {name: TEXT for name in old[0] if name != "a2"}
        for first in (fewer, old[0] | {"new": TEXT}):
            assert not rules(schema([first, *old[1:]]), schema(old), lenient=True)


def test_parts_of_an_all_of_count_together() -> None:
    parts = [{"properties": {"a": TEXT}}, {"properties": {"b": NUMBER}}, {"required": ["a"]}]
    split = {"type": "object", "allOf": parts, "unevaluatedProperties": False}
    flat = {"type": "object", "properties": {"a": TEXT, "b": NUMBER}, "additionalProperties": False}
    assert rules(split, flat) == ["REQUIRED_ATTRIBUTE_ADDED"]
    assert rules(split, flat | parts[2]) == rules(flat | parts[2], split) == []


@pytest.mark.slow
def test_large_unions_and_many_conditions_stay_within_the_limit() -> None:
    def tag(n: int) -> dict[str, Any]:
        return {"type": "object", "properties": {"t": {"const": n}}, "required": ["t"]}

    def conditions(most: int) -> object:
        return {"allOf": [{"if": tag(n), "then": {"maxProperties": most}} for n in range(30)]}

    few, many = ({"oneOf": list(map(tag, range(count)))} for count in (150, 151))
    for narrow, wide in ((few, many), (conditions(2), conditions(3))):
        assert rules(wide, narrow) == []
        assert rules(narrow, wide)


def test_each_refusal_advises_a_fix(call: Calls) -> None:
    def event(name: str) -> object:
        return {"type": "object", "properties": {name: TEXT}, "required": [name]}

    one, events = {"properties": {"a": TEXT | {"default": ""}}}, [event("a"), event("b")]
    tree = {"$schema": json_pairs.DRAFTS[2020], "items": {"$dynamicRef": "#"}}
    lenient = {"compatibilityPolicy": "LENIENT"}
    cases = [
        (TEXT, TEXT | {"format": "date"}, "compatibilityPolicy=LENIENT", lenient),
        (one, one | {"required": ["a"]}, "compatibilityPolicy=LENIENT", lenient),
        ({"oneOf": events[:1]}, {"oneOf": events}, "Use anyOf", lenient),
        (tree | {"maxItems": 1}, tree, "can't compare $dynamicRef", {"compatibility": "NONE"}),
    ]
    for subject, (old, new, advice, config) in enumerate(cases):
        call.register(str(subject), json.dumps(old), schemaType="JSON")
        body = {"schema": json.dumps(new), "schemaType": "JSON"}
        assert advice in call.send(f"POST /subjects/{subject}/versions", body)[1]["message"]
        call(f"PUT /config/{subject}", **config)
        call.register(str(subject), **body)
    assert rules({"anyOf": events}, {"oneOf": events[:1]}) == []
