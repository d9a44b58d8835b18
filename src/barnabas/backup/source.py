"""The requests that a backup makes to read a cluster's logs."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple, TypeVar

from barnabas.backup.manifest import BackupError
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, broker_error
from barnabas.client.fetching.offsets import LATEST, offsets_of, offsets_request
from barnabas.records.batch import BatchHeader, crc_valid, iter_batches
from barnabas.records.control import ControlType, parse_control_key
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import read_records
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from barnabas.wire.messages.list_transactions_request import ListTransactionsRequest
from barnabas.wire.messages.list_transactions_response import ListTransactionsResponse
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer

T = TypeVar("T")

FETCH_BYTES: Final = 4 << 20
INFLATE_LIMIT: Final = 256 << 20
"""The most bytes that a batch is decompressed to. A Barnabas leader accepts no larger batch."""


class ClusterChanged(Exception):
    """The cluster changed in a way that invalidates this attempt at a backup. The next may succeed."""

    def __init__(self, text: str, topics: Collection[str] = ()) -> None:
        super().__init__(text)
        self.topics = topics
        """The topics to leave out of the backup if the attempts keep failing."""


class Unreadable(BackupError):
    """Some topics cannot be read, although the cluster responds. `reasons` has each topic's error."""

    def __init__(self, reasons: Mapping[str, object]) -> None:
        self.reasons = {topic: str(reason) for topic, reason in reasons.items()}
        super().__init__("; ".join(f"{topic}: {why}" for topic, why in self.reasons.items()))


class Fetched(NamedTuple):
    """The batches of one fetch, and the epoch of the leader that sent them."""

    data: Buffer
    leader_epoch: int


class PartitionReader:
    """Reads the partitions of the topics in `topic_ids`, and retries while leaders move.

    A method raises `ClusterChanged` if one of its topics was deleted or created again, and
    `Unreadable` if one fails for another reason.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.topic_ids: dict[str, bytes] = {}

    async def offsets(
        self, partitions: Collection[TopicPartition], at: int = LATEST, *, stable: bool = False
    ) -> dict[TopicPartition, int]:
        """List the offsets of `partitions`, with concurrent requests to all their leaders.

        By default these are the high watermarks, and with `stable` the last stable offsets. `at` is
        the ListOffsets timestamp, such as `EARLIEST`.
        """
        cluster = self.cluster
        found: dict[TopicPartition, int] = {}
        errors: dict[str, KafkaError | ClientError] = {}

        async def ask(node: int, wanted: dict[TopicPartition, int]) -> None:
            request = offsets_request(wanted, stable, cluster.config.request_timeout_ms)
            for topic in request.topics:
                for part in topic.partitions:
                    epoch = cluster.metadata.leader_epoch(topic.name, part.partition_index)
                    part.current_leader_epoch = epoch
            try:
                results = offsets_of(await cluster.ask(request, ListOffsetsResponse, node=node))
            except ClientError as error:
                errors.update(dict.fromkeys((topic for topic, _ in wanted), error))
                return
            for name in wanted:
                result = results.get(name)
                if isinstance(result, KafkaError):
                    errors[name[0]] = result
                elif result is None or result.offset < 0:
                    errors[name[0]] = ClientError(f"partition {name[1]} reports no offset")
                else:
                    found[name] = result.offset

        async def attempt() -> None:
            errors.clear()
            by_node: dict[int, dict[TopicPartition, int]] = {}
            for name in partitions:
                if (node := cluster.metadata.leader(*name)) >= 0:
                    by_node.setdefault(node, {})[name] = at
                else:
                    errors[name[0]] = ClientError(f"partition {name[1]} has no leader")
            await all_of(ask(node, wanted) for node, wanted in by_node.items())
            for error in errors.values():
                raise error

        try:
            await self.retrying(attempt, {topic for topic, _ in partitions})
        except (KafkaError, ClientError) as error:
            # The error is not one topic's, but that of the request for metadata.
            if error not in errors.values():
                raise
            raise Unreadable(errors) from None
        return found

    async def fetch(
        self, name: TopicPartition, offset: int, max_bytes: int = FETCH_BYTES
    ) -> Fetched | None:
        """Fetch at least one batch from `offset` on. Return None if the offset is out of range."""
        cluster, (topic, index) = self.cluster, name

        async def attempt() -> Fetched | None:
            node = await cluster.leader(topic, index)
            epoch = cluster.metadata.leader_epoch(topic, index)
            wanted = FetchPartition(index, epoch, offset, partition_max_bytes=max_bytes)
            request = FetchRequest(
                max_wait_ms=500,
                min_bytes=1,
                topics=[FetchTopic(topic, self.topic_ids[topic], [wanted])],
            )
            response = await cluster.ask(request, FetchResponse, node=node)
            for part in (part for each in response.responses for part in each.partitions):
                if part.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    return None
                if part.error_code:
                    raise broker_error(part.error_code, f"{topic}-{index}", "Read")
                if part.records:
                    return Fetched(part.records, epoch)
            raise ClientError(f"The leader of {topic}-{index} sends nothing at offset {offset}")

        try:
            return await self.retrying(attempt, [topic])
        except (KafkaError, ClientError) as error:
            await cluster.refresh()  # raises if the whole cluster is unreachable
            raise Unreadable({topic: f"partition {index} at offset {offset}: {error}"}) from None

    async def committing(self) -> dict[int, bool]:
        """Return whether each transactional producer is committing, by producer id.

        The result is empty if any broker failed to list its transactions.
        """
        cluster = self.cluster
        try:
            responses = await all_of(
                cluster.ask(ListTransactionsRequest(), ListTransactionsResponse, node=node)
                for node in list(cluster.metadata.nodes)
            )
        except KafkaError, ClientError:
            return {}
        found: dict[int, bool] = {}
        for response in responses:
            if response.error_code:
                return {}
            # A former coordinator may list the same producer. It counts as committing if any broker
            # says so.
            for each in response.transaction_states:
                prepared = each.transaction_state == "PrepareCommit"
                found[each.producer_id] = prepared or found.get(each.producer_id, False)
        return found

    async def retrying(self, attempt: Callable[[], Awaitable[T]], topics: Collection[str]) -> T:
        """Repeat `attempt` with fresh metadata of `topics` until the client's time limit."""

        async def refreshing() -> T:
            try:
                return await attempt()
            except KafkaError, ClientError:
                await self.cluster.refresh(topics)
                for topic in topics:
                    state = self.cluster.metadata.topics[topic]
                    if state.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or (
                        self.cluster.metadata.recreated(topic, self.topic_ids[topic])
                    ):
                        raise ClusterChanged(f"topic {topic} was deleted", [topic]) from None
                raise

        return await self.cluster.repeating(refreshing)


async def all_of(calls: Iterable[Awaitable[T]]) -> list[T]:
    """Run the calls concurrently until all have finished. Then raise the first error, if any."""
    results: list[T] = []
    for result in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results


def checked_batches(
    name: TopicPartition, data: Buffer, offset: int
) -> Iterator[tuple[int, BatchHeader]]:
    """Yield the position and header of each complete batch in a fetch at `offset`.

    Raises `Unreadable` if a batch is corrupt, or if there is none.
    """
    begin = offset
    try:
        for position, header in iter_batches(data):
            if not crc_valid(data, position, header.size):
                raise CorruptRecord("a batch has a wrong checksum")
            if header.next_offset > offset:
                yield position, header
                offset = header.next_offset
        if offset == begin:
            raise CorruptRecord("the broker sent no whole batch")
    except CorruptRecord as error:
        reason = (
            f"Cannot copy {name[0]}-{name[1]} at offset {offset}: {error}. The log is damaged (see "
            "`barnabas cluster verify`), or has messages in the format before Kafka 0.11."
        )
        raise Unreadable({name[0]: reason}) from None


def marker_kind(data: Buffer, position: int) -> ControlType | None:
    """Return COMMIT or ABORT for the control batch at `position`, or None if it has neither marker."""
    for record in read_records(data, position, limit=INFLATE_LIMIT):
        kind = parse_control_key(record.key)
        if kind in (ControlType.COMMIT, ControlType.ABORT):
            return ControlType(kind)
    return None


def follows_gap(header: BatchHeader, offset: int) -> bool:
    """Whether compaction has removed records between `offset` and the end of this batch."""
    return header.base_offset > offset or header.records_count <= header.last_offset_delta
