"""What a pydantic model writes and reads back passes the serializer and a broker's payload check."""

import enum
import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID

import pytest
from pydantic import (
    Base64Bytes,
    BaseModel,
    ConfigDict,
    Discriminator,
    Field,
    PlainSerializer,
    Tag,
    create_model,
)
from pydantic.json_schema import SkipJsonSchema

from barnabas.registry.formats import SchemaSource
from barnabas.registry.server import RegistryThread
from barnabas.registry.validation.payloads import decoder
from barnabas.serialization import Context, JsonSchema, RegistryClient

CONTEXT, NOW = Context("t", "value"), datetime(2026, 1, 1, tzinfo=UTC)
Level = enum.IntEnum("Level", "LOW HIGH")
Letters = Annotated[str, Field(pattern=r"^\p{L}+$")]
Seconds = Annotated[datetime, PlainSerializer(lambda at: int(at.timestamp()), return_type=int)]


class Tree(BaseModel):
    name: Letters
    children: list[Tree] = []


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"


@pytest.fixture
def client() -> Iterator[RegistryClient]:
    with RegistryThread() as registry:
        yield RegistryClient(registry.url)


def by_class(value: object) -> str:
    return type(value).__name__


CASES = [
    (Tree, {"name": "é", "children": [{"name": "ß"}]}),
    (Annotated[str, Field(pattern=r"^[\p{Script=Greek}\d]+[[:alpha:]](?<end>\w)\z")], "λ٣aé"),
    (dict[Letters, int], {"é": 1}),
    (dict[Level, int], {Level.LOW: 1}),
    (dict[Annotated[int, Field(gt=0)], UUID], {1: UUID(int=1)}),
    (tuple[int, str], (1, "a")),
    (Annotated[float, Field(multiple_of=0.1)], 0.1 + 0.2),
    (Annotated[float, Field(le=0.1, ge=0.1)], 0.1),
    (Decimal, Decimal("1E+3")),
    (Annotated[Decimal, Field(max_digits=12, decimal_places=8)], Decimal("0E-8")),
    (timedelta, timedelta(seconds=1.5)),
    (Annotated[Base64Bytes, Field(max_length=3)], b"YWJj"),
    (Annotated[bytes, Field(min_length=2)], "é".encode()),
    (Seconds, NOW),
    (list[Seconds | None], [NOW, None]),
    (Annotated[datetime, PlainSerializer(lambda at: int(at.timestamp()))], NOW),
    (Annotated[int, PlainSerializer(str, return_type=str)], 2**60),
    (Annotated[int, Field(validation_alias="other")], 1),
    (int | SkipJsonSchema[None], None),
    (Annotated[Cat | Dog, Field(discriminator="kind")], Dog()),
    (
        Annotated[
            Annotated[int, Tag("int")] | Annotated[float, Tag("float")], Discriminator(by_class)
        ],
        1,
    ),
]


@pytest.mark.parametrize(("kind", "given"), CASES, ids=range(len(CASES)))
def test_a_valid_model_is_written_stored_and_read(
    client: RegistryClient, kind: Any, given: Any
) -> None:
    config = ConfigDict(populate_by_name=True, ser_json_timedelta="float")
    model = create_model("M", __config__=config, x=kind)
    value, serde = model(x=given), JsonSchema(client, None, model)
    assert model.model_validate_json(value.model_dump_json(by_alias=True)) == value
    data = serde.serialize(value, CONTEXT)
    assert not serde.serialize_waits(value, CONTEXT)
    assert JsonSchema(client, None, model).serialize(value, CONTEXT) == data
    assert serde.deserialize(data, CONTEXT) == value
    check = decoder(SchemaSource("JSON", client.schema(int.from_bytes(data[1:5])).text))
    check(data[5:], ())
    with pytest.raises(ValueError, match="required"):
        check(b"{}", ())


def test_a_model_whose_records_fit_keeps_the_schema_that_pydantic_gives(
    client: RegistryClient,
) -> None:
    as_text = Annotated[datetime, PlainSerializer(datetime.isoformat, return_type=str)]
    model = create_model("M", at=as_text, price=Decimal, pair=tuple[Letters, int])
    data = JsonSchema(client, None, model).serialize(model(at=NOW, price=1, pair=("a", 1)), CONTEXT)
    text = client.schema(int.from_bytes(data[1:5])).text
    assert json.loads(text) == model.model_json_schema()
    with pytest.raises(ValueError, match="does not match"):
        decoder(SchemaSource("JSON", text))(data[5:].replace(b'"a"', b'"1"'), ())
