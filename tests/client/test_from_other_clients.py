"""docs/from-other-clients.md: each of our calls runs as it stands there, on both clients, and the calls of
confluent-kafka are its own."""

import asyncio
import inspect
import itertools
import re
from collections.abc import Callable
from typing import Any

import confluent_kafka
import pytest
from confluent_kafka.admin import AdminClient

from tests.support.paths import REPOSITORY
from tests.support.served import Served

PAGE = REPOSITORY / "docs" / "from-other-clients.md"
SECTIONS = re.findall(
    r"^```python\n(.*?)^```\n\n((?:^\|[^\n]*\n)+)",
    PAGE.read_text("utf-8"),
    re.MULTILINE | re.DOTALL,
)
"""Programs, and the tables that go on from them."""
THEIRS = (confluent_kafka.Producer, confluent_kafka.Consumer, AdminClient)
CODE = re.compile(r"`([^`]+)`")


def rows(table: str) -> list[list[str]]:
    """The cells of a table without its head."""
    return [line.strip("|\n").split(" | ") for line in table.splitlines()[2:]]


def calls(table: str) -> list[str]:
    """What the last column calls. Where asyncio has another way, that is in the text beside it."""
    found = [code for row in rows(table) for code in CODE.findall(row[-1])]
    return [code for code in found if re.match(r"(producer|consumer|admin)\.", code)]


_numbers = itertools.count()
Here = Callable[[str], str]


@pytest.fixture
def here(served: Served) -> Here:
    """Gives code the node's address, and topics and groups of its own: others use the node, too."""
    own = f"-of-others-{next(_numbers)}"
    served.create_topic("orders" + own)

    def changed(code: str) -> str:
        code = re.sub(r'"(orders|parcels|billing)\b', rf'"\1{own}', code)
        return code.replace("localhost:9092", served.bootstrap_servers)

    return changed


@pytest.mark.parametrize(("program", "table"), SECTIONS)
@pytest.mark.slow
def test_the_calls_run_without_asyncio(here: Here, program: str, table: str) -> None:
    names: dict[str, Any] = {"re": re}
    exec(here(program), names)
    for call in calls(here(table)):
        eval(call, names)
    for name in ("producer", "consumer", "admin"):
        if name in names:
            names[name].close()


@pytest.mark.parametrize(("program", "table"), SECTIONS)
@pytest.mark.slow
def test_the_calls_run_with_asyncio(here: Here, program: str, table: str) -> None:
    async def run() -> None:
        names: dict[str, Any] = {"re": re}
        exec(here(program.replace("barnabas.sync", "barnabas")), names)
        (client,) = [names[each] for each in ("producer", "consumer", "admin") if each in names]
        await client.start()
        for call in calls(here(table)):
            if call != "consumer.close()":
                result = eval(call.removesuffix(".result()"), names)
                if inspect.isawaitable(result):
                    await result
        await (client.stop() if "consumer" in names else client.close())

    asyncio.run(run())


def test_every_table_of_calls_was_found() -> None:
    assert [len(calls(table)) for _, table in SECTIONS] == [7, 21, 11]


def test_the_other_clients_documented_calls_exist() -> None:
    for _, table in SECTIONS:
        for row in rows(table):
            for name in re.findall(r"`([a-z_]+)\(", row[0]):
                assert any(hasattr(client, name) for client in THEIRS), name
