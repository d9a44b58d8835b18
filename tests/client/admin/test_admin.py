"""`sync.Admin` through all its calls against the real node (`barnabas.testing.Broker`)."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from barnabas import Admin
from barnabas.admin import (
    AdminError,
    ErrorCode,
    KafkaError,
    NewTopic,
    OffsetAndMetadata,
    OffsetSpec,
)
from barnabas.testing import Broker
from tests.client.admin.admin_tour import GROUP, T, tour

Found = dict[str, dict[str, Any]]


@pytest.fixture(scope="module")
def found() -> Iterator[Found]:
    with Broker() as broker:
        yield tour(broker.bootstrap_servers)


def test_topics(found: Found) -> None:
    topics = found["topics"]
    assert topics["dry"] == {"tour": (3, 1), "placed": (2, 1), "many": (30, 1)}
    assert topics["created"]["tour"][2].value == "3600000"
    assert topics["not created"] == {
        "tour": "TOPIC_ALREADY_EXISTS",
        "bad name!": "INVALID_TOPIC_EXCEPTION",
        "wide": "INVALID_REPLICATION_FACTOR",
    }
    assert [each.partition for each in topics["paged"].partitions] == list(range(30))
    assert topics["by id"].partitions[0].replicas == (1,)
    assert topics["more"] == [4, 3]
    assert topics["fewer"] == {"tour": "INVALID_PARTITIONS", "nobody": "UNKNOWN_TOPIC_OR_PARTITION"}
    assert topics["elected"] == {("tour", 0): "ELECTION_NOT_NEEDED"}
    assert topics["moved"] == {
        ("tour", 0): "INVALID_REPLICA_ASSIGNMENT",
        ("tour", 1): "NO_REASSIGNMENT_IN_PROGRESS",
    }
    assert topics["deleted"] == "UNKNOWN_TOPIC_OR_PARTITION"


def test_offsets_and_records(found: Found) -> None:
    records = found["records"]
    places = {name: each.offset for name, each in records["places"].items()}
    assert places["EARLIEST"] == places["EARLIEST_LOCAL"] == 0
    assert (places["LATEST"], places["MAX_TIMESTAMP"], places["time"]) == (10, 6, 3)
    assert records["places"]["time"].timestamp == T + 3000
    assert records["no offsets"] == {("tour", 99): "UNKNOWN_TOPIC_OR_PARTITION"}
    assert records["purged"] == {("tour", 0): 4, ("tour", 1): 0}
    assert records["not purged"] == {("tour", 0): "OFFSET_OUT_OF_RANGE"}
    assert records["where"] == [(True, 0, None), (False, -1, None)]
    assert records["no broker"] == {7: "BROKER_NOT_AVAILABLE"}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_groups(found: Found, protocol: str) -> None:
    group = found["groups"][protocol]
    assert (group["group"].kind, group["group"].state) == (protocol, "Stable")
    assert group["member"].instance_id == "static"
    assert group["member"].partitions == tuple(("tour", n) for n in range(4))
    deleted, altered, _ = group["busy"]
    assert deleted == {f"{GROUP}-{protocol}": "NON_EMPTY_GROUP", "nobody": "GROUP_ID_NOT_FOUND"}
    assert altered == {("tour", 0): "UNKNOWN_MEMBER_ID"}
    assert group["committed"]["nobody"] == {}
    own = group["committed"][f"{GROUP}-{protocol}"]
    assert own["tour", 1] == OffsetAndMetadata(7, "", -1)
    assert own["tour", 2] is None
    assert group["state"] == "Empty"
    assert found["groups"]["left"] == []


def test_transactions(found: Found) -> None:
    transactions = found["transactions"]
    assert transactions["open"] == ("Ongoing", 60_000, True, (("tour", 3),))
    assert transactions["held back"] == [1, 0]
    assert transactions["fenced"] == (True, True)
    assert transactions["fenced producer"] == {"": "PRODUCER_FENCED"}


def test_the_cluster_and_configs(found: Found) -> None:
    cluster, configs = found["cluster"], found["configs"]
    assert cluster["quorum"] == (1, [(1, "leader")])
    assert cluster["quotas"][0].values == {"producer_byte_rate": 1e6}
    assert cluster["no quotas"] == []
    assert cluster["unregistered"] == {"": "BROKER_ID_NOT_REGISTERED"}
    assert configs["topic"]["cleanup.policy"][:3] == (
        "delete,compact",
        "DYNAMIC_TOPIC_CONFIG",
        "LIST",
    )
    assert len(configs["topic"]["segment.bytes"][4]) > 0
    assert set(configs["refused"].values()) == {"INVALID_CONFIG", "UNKNOWN_TOPIC_OR_PARTITION"}


def test_asyncio_calls_run_concurrently_and_retry_transient_errors() -> None:
    async def main(broker: Broker) -> None:
        async with Admin(bootstrap_servers=broker.bootstrap_servers, retry_backoff_ms=1) as admin:
            await asyncio.gather(*(admin.create_topics([NewTopic(f"t{n}", 1)]) for n in range(5)))
            broker.faults.drop("FindCoordinator")
            broker.faults.drop("OffsetCommit")
            await admin.alter_consumer_group_offsets("g", {("t0", 0): 0})
            found = await admin.list_consumer_group_offsets(["g"])
            assert found == {"g": {("t0", 0): OffsetAndMetadata(0, "", -1)}}
            broker.faults.drop("ListOffsets")
            assert (await admin.list_offsets({("t1", 0): OffsetSpec.LATEST}))["t1", 0].offset == 0

    with Broker() as broker:
        asyncio.run(main(broker))


def test_retries_are_bounded_by_their_number_and_by_time() -> None:
    async def main(broker: Broker) -> None:
        options: dict[str, object] = {"bootstrap_servers": broker.bootstrap_servers}
        async with Admin(retries=0, **options) as admin:
            broker.faults.fail("ListGroups", ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
            with pytest.raises(AdminError) as caught:
                await admin.list_groups()
            (cause,) = caught.value.failures.values()
            assert isinstance(cause, KafkaError)
            assert cause.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            assert await admin.list_groups() == {}
        async with Admin(**options) as admin:
            broker.faults.fail("ListGroups", ErrorCode.COORDINATOR_NOT_AVAILABLE, times=1000)
            with pytest.raises(AdminError, match="1: COORDINATOR_NOT_AVAILABLE"):
                await admin.list_groups(timeout_ms=7_000)  # includes the first response

    with Broker() as broker:
        asyncio.run(main(broker))
