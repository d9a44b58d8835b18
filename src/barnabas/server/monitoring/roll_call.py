"""Finds out which of the other nodes are alive right now, for the `/can-stop` check.

With Raft, the quorum's leader is polled with DescribeQuorum. A node counts as alive if it fetches
the metadata log after the roll call began, and has caught up to the high watermark of that time.
With ZooKeeper, a broker counts as alive if it responds to an ApiVersions request.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.client.errors import ClientError
from barnabas.client.node_status import clock_request
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.raft.types import METADATA_PARTITION, METADATA_TOPIC
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages import describe_quorum_request as request
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.describe_quorum_response import DescribeQuorumResponse, PartitionData

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

#: How long a roll call waits for the other nodes. A live node fetches the metadata log at least
#: twice a second.
WAIT_S: Final = 2.0
POLL_MS: Final = 100


class Roll(NamedTuple):
    """The result of a roll call: the ids of all voters, and of the nodes that were not seen alive."""

    voters: set[int]
    silent: set[int]


async def roll_call(broker: Broker) -> Roll | None:
    """Wait up to `WAIT_S` for a sign of life from every other voter and unfenced broker.

    It first waits until this node's metadata is up to date. Returns None if that fails, for example
    because the quorum's leader does not respond.
    """
    brokers = broker.image.cluster.brokers.values()
    silent = {each.id for each in brokers if not each.fenced} - {broker.node_id}
    roll = None
    with suppress(TimeoutError):
        async with asyncio.timeout(WAIT_S):
            if not isinstance(store := broker.metadata, MetadataLog):
                await store.caught_up()
                roll = Roll(set(), silent)
                await asyncio.gather(*(_ping(broker, each, silent) for each in sorted(silent)))
                return roll
            first = await _describe(broker, store)
            while broker.image.provenance.offset < first.high_watermark - 1:
                await broker.clock.sleep(POLL_MS)
            roll = Roll({each.replica_id for each in first.current_voters}, silent)
            silent |= roll.voters
            silent -= {broker.node_id, first.leader_id}
            while silent:
                await broker.clock.sleep(POLL_MS)
                silent -= _fetched_since(first, await _describe(broker, store))
    return roll


def _fetched_since(first: PartitionData, now: PartitionData) -> set[int]:
    """Return the nodes that have fetched since `first`, and have reached its high watermark."""
    before = (*first.current_voters, *first.observers)
    times = {(each.replica_id, each.last_fetch_timestamp) for each in before}
    voters = {each.replica_id for each in now.current_voters}
    # A voter that lost its disk fetches as an observer under the same id, and has no vote.
    observers = [each for each in now.observers if each.replica_id not in voters]
    return {
        each.replica_id
        for each in (*now.current_voters, *observers)
        if (each.replica_id, each.last_fetch_timestamp) not in times
        and each.log_end_offset >= first.high_watermark
    }


async def _describe(broker: Broker, store: MetadataLog) -> PartitionData:
    asked = request.TopicData(METADATA_TOPIC, [request.PartitionData(METADATA_PARTITION)])

    async def attempt() -> DescribeQuorumResponse | None:
        found: DescribeQuorumResponse | None
        if store.active:
            found = store.reads.describe_quorum()
        else:
            message = request.DescribeQuorumRequest([asked])
            found = await broker.controller.send_remote(message, DescribeQuorumResponse)
        if found is None or found.error_code or found.topics[0].partitions[0].error_code:
            return None
        return found

    return (await broker.controller.retry(attempt, None)).topics[0].partitions[0]


async def _ping(broker: Broker, other: int, silent: set[int]) -> None:
    """Send a request to the broker `other`, and remove it from `silent` if it responds."""
    with suppress(ClientError, KafkaError):
        peer = broker.replication.peers.shared_peer(other, "clock")
        await peer.request(clock_request(), ApiVersionsResponse)
        silent.discard(other)
