"""Administration of transactions: listing, describing and aborting them (KIP-664)."""

from collections.abc import Iterable
from dataclasses import dataclass

from barnabas.client.admin.base import Area, check, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import COORDINATOR, LEADER, Failure
from barnabas.client.admin.routes import TRANSACTION, coordinators, leaders
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_transactions_request import DescribeTransactionsRequest
from barnabas.wire.messages.describe_transactions_response import DescribeTransactionsResponse
from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse
from barnabas.wire.messages.list_transactions_request import ListTransactionsRequest
from barnabas.wire.messages.list_transactions_response import ListTransactionsResponse
from barnabas.wire.messages.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from barnabas.wire.messages.write_txn_markers_response import WriteTxnMarkersResponse
from barnabas.wire.partitions import TopicPartition

#: The transaction timeout sent when fencing. It is minimal, because the new epoch never writes.
_FENCE_TIMEOUT_MS = 1


@dataclass(frozen=True, slots=True, order=True)
class TransactionListing:
    """One result of `Admin.list_transactions`. `coordinator` is a broker's id."""

    transactional_id: str
    coordinator: int
    producer_id: int
    state: str


@dataclass(frozen=True, slots=True)
class TransactionDescription:
    """The state of a transactional id. `start_ms` is -1 when no transaction is open."""

    transactional_id: str
    coordinator: int
    producer_id: int
    producer_epoch: int
    state: str
    timeout_ms: int
    start_ms: int
    partitions: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class FencedProducer:
    """A transactional id's new producer id and epoch. Earlier producers are fenced."""

    producer_id: int
    producer_epoch: int


class Transactions(Area):
    """Calls that list, describe and abort transactions, and fence producers."""

    async def list_transactions(
        self,
        *,
        states: Iterable[str] = (),
        producer_ids: Iterable[int] = (),
        longer_than_ms: int = -1,
        pattern: str | None = None,
        timeout_ms: int | None = None,
    ) -> list[TransactionListing]:
        """Return the cluster's transactional ids, sorted. An empty filter matches all.

        Args:
            states: Only ids in these states, such as "Ongoing".
            producer_ids: Only ids with these producer ids.
            longer_than_ms: Only transactions open for longer than this. Older brokers do not
                support this filter.
            pattern: Only ids that match this RE2 expression. Older brokers do not support this
                filter.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some brokers failed. Its `failures` are keyed by broker id.

        Example:
            stuck = await admin.list_transactions(states=["Ongoing"], longer_than_ms=60_000)
        """
        request = ListTransactionsRequest(
            strings(states), list(producer_ids), longer_than_ms, pattern
        )

        async def ask(
            attempt: Attempt, brokers: list[int]
        ) -> dict[int, list[TransactionListing] | Failure]:
            answer = await attempt.ask(request, ListTransactionsResponse)
            check(answer.error_code)
            return {
                node: [
                    TransactionListing(
                        each.transactional_id, node, each.producer_id, each.transaction_state
                    )
                    for each in answer.transaction_states
                ]
                for node in brokers
            }

        found = await self._calls().everywhere(ask, retried=COORDINATOR, timeout_ms=timeout_ms)
        return sorted(each for listed in found.values() for each in listed)

    async def describe_transactions(
        self, transactional_ids: Iterable[str], *, timeout_ms: int | None = None
    ) -> dict[str, TransactionDescription]:
        """Return the state, producer and partitions of each transactional id.

        Args:
            transactional_ids: The ids.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some ids failed, for example with TRANSACTIONAL_ID_NOT_FOUND. Its `failures`
                are keyed by transactional id.

        Example:
            state = (await admin.describe_transactions(["billing-1"]))["billing-1"].state
        """

        async def ask(
            attempt: Attempt, left: list[str]
        ) -> dict[str, TransactionDescription | Failure]:
            request = DescribeTransactionsRequest(list(left))
            answer = await attempt.ask(request, DescribeTransactionsResponse)
            return {
                each.transactional_id: failure(each.error_code)
                or TransactionDescription(
                    each.transactional_id,
                    -1 if attempt.node is None else attempt.node,
                    each.producer_id,
                    each.producer_epoch,
                    each.transaction_state,
                    each.transaction_timeout_ms,
                    each.transaction_start_time_ms,
                    tuple(sorted((t.topic, n) for t in each.topics for n in t.partitions)),
                )
                for each in answer.transaction_states
            }

        return await self._calls().each(
            strings(transactional_ids),
            ask,
            route=coordinators(TRANSACTION),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )

    async def abort_transaction(
        self,
        partition: TopicPartition,
        producer_id: int,
        producer_epoch: int,
        coordinator_epoch: int,
        *,
        timeout_ms: int | None = None,
    ) -> None:
        """Write an abort marker for a transaction that hangs in a partition.

        Args:
            partition: The (topic, partition).
            producer_id: The producer's id, from `describe_producers`.
            producer_epoch: Its epoch, from the same call.
            coordinator_epoch: Its coordinator's epoch, from the same call.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Writing the marker failed. Its `failures` are keyed by (topic, partition).

        Example:
            partition = ("orders", 0)
            for p in (await admin.describe_producers([partition]))[partition]:
                if p.id == hanging_producer_id:
                    await admin.abort_transaction(partition, p.id, p.epoch, p.coordinator_epoch)
        """
        topics = [WritableTxnMarkerTopic(partition[0], [partition[1]])]
        marker = WritableTxnMarker(
            producer_id, producer_epoch, False, topics, max(0, coordinator_epoch)
        )

        async def ask(
            attempt: Attempt, _left: list[TopicPartition]
        ) -> dict[TopicPartition, Failure | None]:
            answer = await attempt.ask(WriteTxnMarkersRequest([marker]), WriteTxnMarkersResponse)
            return {
                (topic.name, part.partition_index): failure(part.error_code)
                for each in answer.markers
                for topic in each.topics
                for part in topic.partitions
            }

        await self._calls().each(
            [partition], ask, route=leaders, retried=LEADER, timeout_ms=timeout_ms
        )

    async def fence_producers(
        self, transactional_ids: Iterable[str], *, timeout_ms: int | None = None
    ) -> dict[str, FencedProducer]:
        """Fence the producers of transactional ids, and abort their open transactions.

        Args:
            transactional_ids: The ids.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Fencing failed for some ids. Its `failures` are keyed by transactional id.

        Example:
            await admin.fence_producers(["billing-1"])
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, FencedProducer | Failure]:
            found: dict[str, FencedProducer | Failure] = {}
            # InitProducerId takes only one id per request.
            for name in left:
                request = InitProducerIdRequest(name, _FENCE_TIMEOUT_MS)
                answer = await attempt.ask(request, InitProducerIdResponse)
                found[name] = failure(answer.error_code) or FencedProducer(
                    answer.producer_id, answer.producer_epoch
                )
            return found

        return await self._calls().each(
            strings(transactional_ids),
            ask,
            route=coordinators(TRANSACTION),
            retried=COORDINATOR | {ErrorCode.CONCURRENT_TRANSACTIONS},
            timeout_ms=timeout_ms,
        )

    async def force_terminate_transaction(
        self, transactional_id: str, *, timeout_ms: int | None = None
    ) -> None:
        """Abort the open transaction of one transactional id, and fence its producer.

        Args:
            transactional_id: The id.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The coordinator refused.

        Example:
            await admin.force_terminate_transaction("billing-1")
        """
        await self.fence_producers([transactional_id], timeout_ms=timeout_ms)
