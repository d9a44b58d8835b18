"""The converters against a schema registry that other people wrote."""

from types import SimpleNamespace

import pytest

from tests.connect.rows import ROW, ROW_SCHEMA, converter
from tests.interop.schema_registry import apicurio

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with apicurio(tmp_path_factory.mktemp("registry")) as url:
        yield SimpleNamespace(url=url)


@pytest.mark.parametrize("name", ["Avro", "JsonSchema", "Protobuf"])
def test_every_type_round_trips(registry, name):
    data = converter(name, registry).encode(name, ROW_SCHEMA, ROW)
    assert converter(name, registry).decode(name, data)[1] == ROW
