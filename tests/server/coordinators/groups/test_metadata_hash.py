"""The hash that tells a consumer group that its topics changed (KIP-1101), with Kafka's own values:
`tests/server/coordinators/groups/test_consumer_group_truth.py` compares many more with Kafka's code."""

from collections.abc import Sequence

from barnabas.server.coordinators.groups.consumer.topics import (
    NoTopics,
    TopicHashes,
    TopicMetadataView,
)

ORDERS = TopicMetadataView("orders", bytes(range(16)), 2)
MUSIC = TopicMetadataView("müsic\U0001f600", bytes([7] * 16), 1)


class Cluster(NoTopics):
    """Two topics; replicas have racks or not."""

    def __init__(self, racks: Sequence[str] = ()) -> None:
        self._racks = racks

    def by_name(self, name: str) -> TopicMetadataView | None:
        """`Topics`."""
        return {ORDERS.name: ORDERS, MUSIC.name: MUSIC}.get(name)

    def racks(self, topic_id: bytes, partition: int) -> Sequence[str]:
        """`Topics`."""
        del topic_id, partition
        return self._racks


def test_hashes_of_groups() -> None:
    plain, racked = TopicHashes(Cluster()), TopicHashes(Cluster(["b", "a"]))
    assert plain.of_group([]) == plain.of_group(["unknown"]) == 0
    assert plain.of_group(["orders"]) == 3433511394066070737
    for names in (["orders", MUSIC.name], [MUSIC.name, "orders"]):
        assert plain.of_group(names) == 6231230505112489167
    assert racked.of_group(["orders"]) == -8723092010708697915
