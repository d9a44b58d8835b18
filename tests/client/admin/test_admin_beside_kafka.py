"""Our Admin: one script against our node and against a real Apache Kafka finds the same."""

from typing import Any

import pytest

from tests.client.admin.admin_tour import tour
from tests.interop.fixtures import KEEP_OLD
from tests.interop.kafka import BarnabasProcess, KafkaProcess

pytestmark = pytest.mark.interop

PARTS = ("cluster", "topics", "records", "groups", "transactions", "configs")
SETTINGS = {**KEEP_OLD, "group.initial.rebalance.delay.ms": "0"}
Found = dict[str, dict[str, Any]]


@pytest.fixture(scope="module")
def found(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> tuple[Found, Found]:
    """What the script finds at ours, and at Apache Kafka."""
    request.getfixturevalue("java")
    with BarnabasProcess(tmp_path_factory.mktemp("barnabas"), SETTINGS) as node:
        ours = tour(node.address)
    with KafkaProcess(tmp_path_factory.mktemp("kafka"), SETTINGS) as node:
        theirs = tour(node.address)
    return ours, theirs


@pytest.mark.parametrize("part", PARTS)
def test_results_from_barnabas_and_apache_kafka_are_equal(
    found: tuple[Found, Found], part: str
) -> None:
    ours, theirs = found
    assert tuple(ours) == PARTS == tuple(theirs)
    different = {
        name: (ours[part][name], theirs[part].get(name))
        for name in ours[part]
        if ours[part][name] != theirs[part].get(name)
    }
    assert different == {}
    assert len(ours[part]) == len(theirs[part]) >= 5
