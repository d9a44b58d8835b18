"""The Avro kernel as it runs, compiled if it is, beside fastavro."""

import json
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from io import BytesIO
from types import SimpleNamespace

import atheris
import fastavro

from barnabas.serialization.avro_plans import reading_plan
from barnabas.serialization.avro_schema import AvroSchema
from tests.serialization.avro_cases import CONTEXT, HEAD, UNBOUNDED, Case, serde_for

SCHEMAS = 128
RISKY = UNBOUNDED[::2]
"""One schema for each limit. The others reach theirs with most inputs, which takes too long."""


@cache
def _readers(number: int) -> tuple:
    given = RISKY[number] if number < len(RISKY) else Case(number).schema
    schema = AvroSchema(json.dumps(given))
    return schema, serde_for(given), reading_plan(schema), reading_plan(schema, fields=())


@atheris.instrument_func
def avro(data: bytes) -> None:
    """The first byte chooses the schema. What a plan accepts, fastavro must read the same."""
    schema, serde, whole, skipping = _readers(data[0] % SCHEMAS if data else 0)
    with suppress(ValueError):
        serde.deserialize(HEAD + data[1:], CONTEXT)
    for plan in filter(None, (whole, skipping)):
        try:
            value = plan.read(data[1:], 0)
        except ValueError:
            continue
        source = BytesIO(data[1:])
        theirs = fastavro.schemaless_reader(source, schema.wrapped, None)["value"]
        assert not source.read()
        with suppress(RecursionError):
            assert plan is skipping or repr(value) == repr(theirs)


def seeds() -> Iterator[bytes]:
    """A value of each schema."""
    for number in range(len(RISKY)):
        yield bytes([number]) + b"\2\2\2\0"
    for number in range(len(RISKY), SCHEMAS):
        yield bytes([number]) + _readers(number)[1].serialize(Case(number).value(), CONTEXT)[5:]


TARGETS = {"avro": SimpleNamespace(run=avro, seeds=seeds)}
