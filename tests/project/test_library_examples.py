"""The examples in the docstrings of Connect and of the serializers run."""

import inspect
import re
import textwrap
import uuid
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest
from google.protobuf.wrappers_pb2 import StringValue

from barnabas import connect, serialization
from barnabas.connect import testing
from tests.serialization.registry import unchecked_registry

EXAMPLE = re.compile(r"^Example:\n(.*)", re.MULTILINE | re.DOTALL)


def exported(*modules: ModuleType) -> dict[str, Any]:
    return {name: getattr(each, name) for each in modules for name in dir(each) if name[0] != "_"}


def examples(names: dict[str, Any]) -> Iterator[tuple[str, str]]:
    for name, value in names.items():
        if callable(value) and (match := EXAMPLE.search(inspect.cleandoc(value.__doc__ or ""))):
            yield name, textwrap.dedent(match[1])


CONNECT = dict(examples(exported(connect, testing)))
SERIALIZATION = dict(examples(exported(serialization)))


@pytest.mark.parametrize("name", CONNECT)
def test_connect_examples_run(name: str) -> None:
    context = connect.SinkContext if name == "SinkContext" else connect.SourceContext
    names = exported(connect, testing) | {"context": context("test"), "__name__": __name__}
    for each in ("Source", "Sink", name):  # The harnesses run the classes of the first two.
        exec(compile(CONNECT[each], each, "exec"), names)


def test_serialization_examples_run() -> None:
    with unchecked_registry() as registry:
        given = {"url": registry.url, "uuid": uuid, "StringValue": StringValue}
        for name, code in SERIALIZATION.items():
            exec(compile(code, name, "exec"), exported(serialization) | given)
    assert "Avro" in SERIALIZATION
