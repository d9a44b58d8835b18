"""`barnabas dlq` over dead letters that a consumer has buried."""

import asyncio
import re
import time
from pathlib import Path

import pytest

from barnabas import Consumer, Retry
from barnabas.client.consumer.records import Event
from barnabas.operations.exits import Exit
from barnabas.sync import Consumer as BlockingConsumer
from barnabas.sync import Producer
from tests.support.node import Shell
from tests.support.served import Served

pytestmark = pytest.mark.processes


@pytest.fixture
def sh(served: Served) -> Shell:
    """Commands against the broker of the run."""
    return Shell(served.bootstrap_servers)


@pytest.fixture
def topic(served: Served, request: pytest.FixtureRequest) -> str:
    """A topic of the test's own, with one partition."""
    name = re.sub(r"[^\w.-]", "-", request.node.name)[-90:]
    served.create_topic(name)
    return name


@pytest.fixture
def dlq(served: Served, topic: str) -> str:
    """A topic with six dead letters: offset, key and value are 0 to 5; odd ones are LookupErrors."""
    served.create_topic(topic + ".dlq", 1)
    with Producer(bootstrap_servers=served.bootstrap_servers) as producer:
        for number in range(6):
            text = b"%d" % number
            producer.send(topic, text, key=text, partition=0, headers=[("trace", text)])

    async def main() -> None:
        async with Consumer(
            topic,
            group_id=topic,
            bootstrap_servers=served.bootstrap_servers,
            auto_offset_reset="earliest",
        ) as consumer:

            async def fail(event: Event) -> None:
                if event.offset == 5:
                    consumer.stop_processing()
                raise (LookupError if event.offset % 2 else ValueError)(f"no {event.offset}")

            await consumer.process(
                fail, concurrency=1, retry=Retry(attempts=1), dead_letter=topic + ".dlq"
            )

    asyncio.run(main())
    return topic + ".dlq"


def sent_back(served: Served, topic: str, count: int) -> list[Event]:
    """What came to the topic behind the first six."""
    found: list[Event] = []
    with BlockingConsumer(
        bootstrap_servers=served.bootstrap_servers, auto_offset_reset="earliest"
    ) as consumer:
        consumer.assign([(topic, 0)])
        while len(found) < 6 + count:
            found += consumer.get_many(timeout_ms=20_000)
    return found[6:]


@pytest.mark.slow
def test_dead_letters_are_listed_counted_and_shown(sh: Shell, dlq: str, topic: str) -> None:
    assert {"topic": dlq, "records": 6} in sh.json("dlq", "list")
    assert dlq in sh("dlq", "list").decode()
    letters = sh.json("dlq", "list", dlq, "--filter", "exception=LookupError", "--max", "2")
    assert [each["offset"] for each in letters] == [1, 3]
    assert letters[0]["reason"]["topic"] == topic
    assert letters[0]["reason"]["message"] == "no 1"
    counts = sh.json("dlq", "list", dlq, "--by-reason")
    assert {each["exception"]: each["count"] for each in counts} == {
        "LookupError": 3,
        "ValueError": 3,
    }
    lines = sh("dlq", "list", dlq).decode().splitlines()
    assert len(lines) == 7
    assert f"{topic}-0 at 5" in lines[6]
    assert "LookupError" in sh("dlq", "list", dlq, "--by-reason").decode()
    shown = sh("dlq", "show", dlq, "0:2").decode()
    assert "ValueError: no 2" in shown
    assert "header     trace: 2" in shown
    assert sh.json("dlq", "show", dlq, "0:2")["value"] == "2"
    assert sh.fail("dlq", "show", dlq, "0:99")[0] == Exit.NOT_FOUND
    assert sh.fail("dlq", "show", dlq, "99")[0] == Exit.USAGE
    assert sh.fail("dlq", "list", dlq, "--filter", "colour=red")[0] == Exit.USAGE
    assert sh.fail("dlq", "list", "there-is-none.dlq")[0] == Exit.NOT_FOUND


def test_redrive_without_execute_is_a_dry_run(
    served: Served, sh: Shell, dlq: str, topic: str
) -> None:
    told = sh.json("dlq", "redrive", dlq, "--filter", "exception=ValueError")
    assert (told["executed"], told["sent"]) == (False, 0)
    assert [(each["offset"], each["to"]) for each in told["records"]] == [
        (offset, topic) for offset in (0, 2, 4)
    ]
    assert topic in sh("dlq", "redrive", dlq).decode()
    assert len(sh.json("dlq", "list", dlq)) == 6
    with BlockingConsumer(bootstrap_servers=served.bootstrap_servers) as consumer:
        assert consumer.end_offsets((topic, 0)) == {(topic, 0): 6}


@pytest.mark.depends_on_broker
def test_dead_letters_are_redriven_once(served: Served, sh: Shell, dlq: str, topic: str) -> None:
    done = sh.json("dlq", "redrive", dlq, "-f", "offset~[134]", "--rate", "1000", "--execute")
    assert done["sent"] == 3
    back = sent_back(served, topic, 3)
    assert [(each.key, each.value) for each in back] == [
        (b"1", b"1"),
        (b"3", b"3"),
        (b"4", b"4"),
    ]
    assert back[0].headers == (("trace", b"1"), ("__dlq.redrives", b"1"))
    assert [each["offset"] for each in sh.json("dlq", "list", dlq)] == [0, 2, 5]
    assert len(sh.json("dlq", "list", dlq, "--all")) == 6
    assert sh.json("dlq", "redrive", dlq, "--max", "1", "--execute")["sent"] == 1
    assert sh.json("dlq", "redrive", dlq, "--execute")["sent"] == 2
    assert sh.json("dlq", "redrive", dlq, "--execute")["sent"] == 0
    again = sh.json("dlq", "redrive", dlq, "--all", "-f", "offset=0")
    assert len(again["records"]) == 1


def test_dead_letters_are_edited_and_sent_to_another_topic(
    served: Served, sh: Shell, dlq: str, topic: str
) -> None:
    filters = ("-f", "offset=1")
    edited = sh.json("dlq", "redrive", dlq, *filters, "--edit-with", "sed s/1/one/", "--execute")
    assert (edited["sent"], edited["edited"]) == (1, 1)
    assert [each.value for each in sent_back(served, topic, 1)] == [b"one"]
    code, text = sh.fail("dlq", "redrive", dlq, "--edit-with", "exit 3", "--execute")
    assert (code, "ended with 3" in text) == (Exit.FAILED, True)
    assert len(sh.json("dlq", "list", dlq)) == 5
    assert sh.fail("dlq", "redrive", dlq, "--edit", "--edit-with", "cat")[0] == Exit.USAGE
    assert sh.json("dlq", "redrive", dlq, "--to", topic, "-n", "2", "--execute")["sent"] == 2


def test_redrive_respects_the_rate_limit(served: Served, sh: Shell, dlq: str, topic: str) -> None:
    """Four at once, the others a second later: however slow the machine, never sooner."""
    began_ms = time.time_ns() // 1_000_000
    assert sh.json("dlq", "redrive", dlq, "--rate", "4", "--execute")["sent"] == 6
    back = sent_back(served, topic, 6)
    assert [each.value for each in back] == [b"%d" % number for number in range(6)]
    assert min(each.timestamp for each in back[4:]) >= began_ms + 1000


def test_dead_letters_are_edited_in_the_users_editor(
    served: Served, sh: Shell, dlq: str, topic: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setenv("EDITOR", "false")
    sh.fail("dlq", "redrive", dlq, "--edit", "--execute")
    assert len(sh.json("dlq", "list", dlq)) == 6
    editor = tmp_path / "editor"  # as many do, it ends the last line
    editor.write_text('text=$(sed s/1/one/ "$1"); echo "$text" > "$1"')
    monkeypatch.setenv("EDITOR", f"sh {editor}")
    done = sh.json("dlq", "redrive", dlq, "-n", "3", "--edit", "--execute")
    assert (done["sent"], done["edited"]) == (3, 1)
    assert [each.value for each in sent_back(served, topic, 3)] == [b"0", b"one", b"2"]


def test_redriving_dead_letters_without_an_origin_needs_a_target_topic(
    served: Served, sh: Shell, topic: str
) -> None:
    with Producer(bootstrap_servers=served.bootstrap_servers) as producer:
        producer.send(topic, b"x").result()
    code, text = sh.fail("dlq", "redrive", topic, "--execute")
    assert (code, "--to" in text) == (Exit.FAILED, True)
    assert sh.json("dlq", "show", topic, "0:0")["reason"]["topic"] is None
