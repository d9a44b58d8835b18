"""The examples of the client's pages in docs/ run as they stand, but for the address."""

import re
import sys
from collections.abc import Iterator
from dataclasses import fields
from types import SimpleNamespace

import pytest

from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.producer.settings import CLIENT, PRODUCER
from barnabas.registry.server import RegistryThread
from barnabas.testing import Broker
from tests.serialization.proto_samples import classes
from tests.serialization.registry import unchecked_registry
from tests.support.paths import REPOSITORY
from tests.support.served import EITHER, Served, kafka_alone

PAGE = REPOSITORY / "docs" / "python-client.md"
TEXT = PAGE.read_text(encoding="utf-8")
PYTHON = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
EXAMPLES = PYTHON.findall(TEXT)
ADMIN_EXAMPLES = PYTHON.findall(PAGE.with_name("admin.md").read_text(encoding="utf-8"))
FORMAT_EXAMPLES = PYTHON.findall(PAGE.with_name("serialization.md").read_text(encoding="utf-8"))


@pytest.fixture(scope="module", params=EITHER)
def broker(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Served]:
    """Of their own: the examples choose the names of their topics."""
    ours = request.param == "barnabas"
    running = Broker() if ours else kafka_alone(tmp_path_factory.mktemp("examples"))
    with running:
        running.create_topic("words")  # an example commits offsets of it
        yield running


@pytest.fixture(scope="module")
def registry() -> Iterator[RegistryThread]:
    with unchecked_registry() as running:
        yield running


@pytest.mark.parametrize("code", [*EXAMPLES, *ADMIN_EXAMPLES, *FORMAT_EXAMPLES])
def test_an_example_runs(
    broker: Served, registry: RegistryThread, monkeypatch: pytest.MonkeyPatch, code: str
) -> None:
    protoc = SimpleNamespace(Order=classes()["Order"])
    monkeypatch.setitem(sys.modules, "order_pb2", protoc)
    assert "localhost:9092" in code
    code = code.replace("localhost:9092", broker.bootstrap_servers)
    code = code.replace("http://localhost:8081", registry.url)
    exec(compile(code, str(PAGE), "exec", dont_inherit=True), {"__name__": __name__})


def test_the_docs_list_every_setting() -> None:
    levels = re.sub(
        r"\{(\w+),(\w+),(\w+)\}\.level", r"\1.level compression.\2.level compression.\3.level", TEXT
    )
    consumer = [field.name.replace("_", ".") for field in fields(ConsumerConfig)]
    missing = [name for name in (*CLIENT, *PRODUCER, *consumer) if name not in levels]
    assert missing == []
    assert all((EXAMPLES, ADMIN_EXAMPLES, FORMAT_EXAMPLES))
