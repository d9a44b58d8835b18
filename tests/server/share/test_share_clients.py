"""Other people's share consumers, and Kafka's share tools, against our node."""

import json
from collections.abc import Mapping

import pytest

from tests.interop.kafka import Node, java_tool
from tests.interop.programs import Program
from tests.interop.share import jobs
from tests.interop.share.jobs import ACCEPT, REJECT, RELEASE, WHOLE_RECORD, lag, share_groups
from tests.support.clusters import barnabas
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(600)]

TOOLS = "org.apache.kafka.tools."
COUNT = 10
DELIVERIES = sorted([(1, 2), *((offset, 1) for offset in range(COUNT))])
"""(offset, delivery count) if offset 1 is released once."""


@pytest.fixture(scope="module")
def node_settings() -> Mapping[str, str]:
    return jobs.SETTINGS


def filled(node: Node, name: str, configs: dict[str, str]) -> str:
    if node.name != "barnabas":
        pytest.skip("these tests use configs of ours")
    jobs.create(node.address, name, configs)
    jobs.fill(node.address, name, range(COUNT))
    return node.address


def verdict(offset: int, deliveries: int):
    return {(1, 1): RELEASE, (2, 1): REJECT}.get((offset, deliveries), ACCEPT)


def test_confluent_kafka_rejects_a_record_and_its_dead_letter_is_redriven(node: Node) -> None:
    address = filled(node, "rd", WHOLE_RECORD | {"barnabas.share.redelivery.delay.ms": "100"})
    assert jobs.work(address, "rd", COUNT + 1, verdict) == DELIVERIES
    eventually(lambda: lag(address, "rd") == ["0"])
    (letter,) = jobs.letters(address, "rd")
    assert (letter.key(), letter.value(), letter.headers()[0]) == (b"key", b"2", ("h", b"1"))
    chosen = ("dlq.rd", "-b", address, "--filter", "group=rd", "--filter", "attempts=1")
    done = barnabas("dlq", "redrive", *chosen, "--execute", "-o", "json")
    assert json.loads(done.stdout)["sent"] == 1
    assert jobs.work(address, "rd", 1, verdict) == [(COUNT, 1)]


def test_franz_go_renews_and_a_dead_letter_without_a_copy_is_not_redriven(node: Node) -> None:
    address = filled(node, "franz", {})
    *printed, last = Program("franz-go", "go").tour(node, ("queue",))
    assert (sorted(printed), last) == ([f"{o} {n} {o}" for o, n in DELIVERIES], "ok queue")
    eventually(lambda: lag(address, "franz") == ["0"])
    done = barnabas("dlq", "redrive", "dlq.franz", "-b", address, "--execute", ok=False)
    assert "1 dead letter cannot be sent back" in done.stderr


def test_the_java_consumer_and_the_tools(node: Node) -> None:
    address = filled(node, "java", {"share.delivery.count.limit": "2"})
    where = ("--bootstrap-server", address)

    def consume(count: int, *options: str) -> list[str]:
        return java_tool(
            TOOLS + "consumer.ConsoleShareConsumer",
            *(*where, "--topic", "java", "--group", "java", "--max-messages", str(count), *options),
        ).stdout.split()

    def is_empty() -> bool:
        return "Empty" in str(share_groups(address, "--describe", "--group", "java", "--state"))

    values = [str(number) for number in range(COUNT)]
    assert sorted(consume(2 * COUNT, "--release")) == sorted(2 * values)
    eventually(lambda: lag(address, "java") == ["0"])
    assert len(jobs.letters(address, "java")) == COUNT
    eventually(is_empty)
    reset = ("--reset-offsets", "--group", "java", "--topic", "java", "--to-earliest", "--execute")
    share_groups(address, *reset)
    assert lag(address, "java") == [str(COUNT)]
    assert consume(COUNT) == values
    eventually(lambda: lag(address, "java") == ["0"])
    listed = java_tool(TOOLS + "GroupsCommand", *where, "--list", "--share").stdout
    assert ["java", "Share", "share"] in [line.split() for line in listed.splitlines()]
    stored = java_tool(
        TOOLS + "consumer.ConsoleConsumer",
        *(*where, "--topic", "__share_group_state", "--from-beginning", "--max-messages", "3"),
        *("--formatter", TOOLS + "consumer.group.share.ShareGroupStateMessageFormatter"),
    )
    assert stored.stdout.count('"startOffset"') == 3
    eventually(is_empty)
    share_groups(address, "--delete-offsets", "--group", "java", "--topic", "java")
    assert lag(address, "java") == []
    share_groups(address, "--delete", "--group", "java")
    assert ["java"] not in share_groups(address, "--list")
