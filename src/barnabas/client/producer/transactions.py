"""Sends a transactional producer's requests to the transaction and group coordinators.

`transaction_core.py` has the states, and decides which calls are allowed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

from barnabas.client.aborted_input import TransactionInputs
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.connection import Connection
from barnabas.client.errors import (
    AlreadyCommitted,
    CannotConnect,
    ClientError,
    broker_error,
    only,
)
from barnabas.client.membership.protocol import by_topic
from barnabas.client.metadata import COORDINATOR_MOVED
from barnabas.client.offsets import GroupMetadata, Offsets, checked_offsets
from barnabas.client.producer.calls import identity_in
from barnabas.client.producer.core import ProducerCore
from barnabas.client.producer.transaction_core import (
    FATAL_OF_COORDINATOR,
    TransactionCore,
    TransactionPhase,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.add_offsets_to_txn_request import AddOffsetsToTxnRequest
from barnabas.wire.messages.add_offsets_to_txn_response import AddOffsetsToTxnResponse
from barnabas.wire.messages.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
)
from barnabas.wire.messages.add_partitions_to_txn_response import AddPartitionsToTxnResponse
from barnabas.wire.messages.end_txn_request import EndTxnRequest
from barnabas.wire.messages.end_txn_response import EndTxnResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse
from barnabas.wire.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from barnabas.wire.messages.txn_offset_commit_response import TxnOffsetCommitResponse
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")
_GROUP: Final = 0
_TRANSACTION: Final = 1
_FEATURE: Final = "transaction.version"
_LAST_EXPLICIT_END: Final = 4
"""The last version of EndTxn and TxnOffsetCommit for the older transaction protocol.

Version 5 of either implies transaction.version 2 (KIP-890).
"""
_LAST_BY_NAME: Final = 5
"""The last version of TxnOffsetCommit that identifies topics by name.

Later versions need topic ids, which a producer has only for the topics that it writes.
"""
_LAST_EXPLICIT_ADD: Final = 3
"""The last version of AddPartitionsToTxn for clients. Later versions are for brokers."""


class Transactions:
    """Begins, commits and aborts the transactions of one producer.

    `quiesce` waits until every queued record is delivered or has failed. `drop` fails the records
    that are not in flight.
    """

    def __init__(
        self,
        cluster: Cluster,
        config: ProducerConfig,
        core: ProducerCore,
        state: TransactionCore,
        quiesce: Callable[[], Awaitable[None]],
        drop: Callable[[Exception], None],
    ) -> None:
        self._cluster = cluster
        self._id = config.transactional_id or ""
        self._timeout_ms = config.transaction_timeout_ms
        self._limit_ms = config.max_block_ms
        self._core = core
        self._state = state
        self._quiesce = quiesce
        self._drop = drop
        self._inputs = TransactionInputs(self._id)
        self._coordinators: dict[tuple[int, str], int] = {}
        self._asked: list[tuple[int, str]] = []
        """The keys of the calls that are waiting for a coordinator."""

    # -- the application's calls --

    @property
    def open(self) -> bool:
        """Whether there is a transaction that still needs a commit or an abort."""
        return self._state.state in (TransactionPhase.OPEN, TransactionPhase.FAILED)

    async def initialize(self) -> None:
        """Take over the transactional id. This fences older producers and ends their transaction.

        Raises `RuntimeError` if it was already called, and `KafkaError` or `ClientError` if the
        request fails.
        """
        self._state.require(TransactionPhase.NEW)
        await self._identify(-1, -1)
        self._inputs.take_over()
        self._state.ready()

    async def begin(self) -> None:
        """Begin a transaction.

        Raises `RuntimeError` if one is already open. Raises `KafkaError` or `ClientError`, without
        beginning one, if no coordinator is found within `max.block.ms`.
        """
        self._state.require(TransactionPhase.READY)
        connection = await self._cluster.retrying(
            lambda: self._coordinator(_TRANSACTION, self._id), self._limit_ms
        )
        implicit = (
            connection.features.get(_FEATURE, 0) >= 2
            and connection.version(EndTxnRequest) > _LAST_EXPLICIT_END
        )
        self._state.begin(implicit=implicit)

    async def commit(self) -> None:
        """Deliver all records of the transaction and commit it.

        If a record failed, this raises its error, and the transaction can only be aborted. A
        cancelled commit must also be followed by `abort`, which raises `AlreadyCommitted` if the
        commit succeeded.
        """
        self._state.commit()  # from here on new records are refused, so none misses the commit
        try:
            await self._quiesce()
            self._state.require(TransactionPhase.ENDING)
            self._state.undecided = True
            await self._end(committed=True)
        except (KafkaError, ClientError) as error:
            passing = isinstance(error, ClientError) or error.code.retriable
            self._state.commit_timed_out = passing and self._state.undecided
            raise
        except asyncio.CancelledError:
            self._state.interrupted(ClientError("the commit was cancelled"))
            raise

    async def abort(self) -> None:
        """Fail the unsent records and abort the transaction.

        After a timeout it may be called again. Raises `AlreadyCommitted` if an earlier commit turns
        out to have succeeded.
        """
        self._state.abort()
        error = ClientError("the transaction was aborted")
        self._drop(error)
        try:
            await self._quiesce()
            self._drop(error)
            await self._end(committed=False)
        except asyncio.CancelledError:
            self._state.interrupted(ClientError("the abort was cancelled"))
            raise
        except Exception as failure:  # the abort may be repeated
            self._state.interrupted(failure)
            raise

    async def finish(self) -> None:
        """End a `transaction()` block: commit, or else abort and raise the commit's error.

        A commit that succeeded but lost its response counts as success. A cancellation is still
        raised, with `AlreadyCommitted` as its cause.
        """
        try:
            await self.commit()
        except BaseException as error:
            if self.open:
                try:
                    await self.abort()
                except AlreadyCommitted as found:
                    if isinstance(error, Exception):
                        return
                    raise error from found
            raise

    async def send_offsets(self, offsets: Offsets, group: GroupMetadata) -> None:
        """Commit a group's offsets with the transaction. Raises `KafkaError`, `ClientError`."""
        self._state.require(TransactionPhase.OPEN)
        topics: dict[str, list[TxnOffsetCommitRequestPartition]] = {}
        checked = checked_offsets(offsets)
        try:
            self._inputs.send(group.group_id, {name: at.offset for name, at in checked.items()})
        except ClientError as error:
            self._state.failed(error)
            raise
        for (topic, partition), at in sorted(checked.items()):
            part = TxnOffsetCommitRequestPartition(
                partition, at.offset, at.leader_epoch, at.metadata
            )
            topics.setdefault(topic, []).append(part)
        if not topics:
            return
        group_id, generation_id, member_id, group_instance_id = group
        producer_id, epoch = self._core.identity
        request = TxnOffsetCommitRequest(
            transactional_id=self._id,
            group_id=group_id,
            producer_id=producer_id,
            producer_epoch=epoch,
            generation_id_or_member_epoch=generation_id,
            member_id=member_id,
            group_instance_id=group_instance_id,
            topics=[
                TxnOffsetCommitRequestTopic(name, partitions=parts)
                for name, parts in topics.items()
            ],
        )
        self._state.started = True
        if not self._state.implicit:
            await self._asking(_TRANSACTION, self._id, lambda node: self._add_group(node, group_id))
        await self._asking(_GROUP, group_id, lambda node: self._commit_offsets(node, request))

    # -- called by the sender --

    async def register(self) -> None:
        """Add the pending partitions to the transaction at the coordinator."""
        names = self._state.asked
        self._state.started = True
        await self._asking(_TRANSACTION, self._id, lambda node: self._add_partitions(node, names))
        self._state.knows(names)

    def asked_of(self, node: int) -> list[tuple[int, str]]:
        """Return the keys of the calls that are waiting for `node` as their coordinator."""
        return [key for key in self._asked if self._coordinators.get(key) == node]

    # -- requests --

    async def _identify(self, producer_id: int, epoch: int) -> None:
        request = InitProducerIdRequest(
            transactional_id=self._id,
            transaction_timeout_ms=self._timeout_ms,
            producer_id=producer_id,
            producer_epoch=epoch,
        )

        async def attempt(node: Connection) -> tuple[int, int]:
            answer = await node.request(request, InitProducerIdResponse)
            _check(answer.error_code, f"InitProducerId of {self._id!r}")
            return identity_in(answer)

        self._core.restart(*await self._asking(_TRANSACTION, self._id, attempt))

    async def _end(self, *, committed: bool) -> None:
        state = self._state
        identity = self._core.identity
        bumped = False
        if state.started:

            async def ask(node: Connection, committed: bool) -> EndTxnResponse:
                version = node.version(EndTxnRequest)
                if not state.implicit:
                    version = min(version, _LAST_EXPLICIT_END)
                request = EndTxnRequest(self._id, *identity, committed)
                return await node.request(request, EndTxnResponse, version=version)

            async def attempt(node: Connection) -> tuple[EndTxnResponse, bool]:
                answer, outcome = await ask(node, committed), committed
                if answer.error_code == ErrorCode.INVALID_TXN_STATE and state.undecided:
                    # The abort was refused because the earlier commit, whose response was lost, had
                    # succeeded. Repeat the commit to get its response.
                    answer, outcome = await ask(node, committed=True), True
                _check(answer.error_code, f"EndTxn of {self._id!r}")
                return answer, outcome

            answer, outcome = await self._asking(_TRANSACTION, self._id, attempt)
            # The transaction has ended. Clear `started`, so that a repeated abort doesn't send
            # EndTxn with an outdated epoch.
            state.started, state.committed, bumped = False, outcome, state.implicit
            if state.implicit and answer.producer_id >= 0:
                self._core.restart(answer.producer_id, answer.producer_epoch)
        if not committed and not bumped:
            # Dropped batches leave gaps in the sequences; the next epoch restarts them (KIP-360).
            await self._identify(*identity)
        too_late = state.committed and not committed
        self._inputs.end(committed=committed or too_late)
        state.ready()
        if too_late:
            raise AlreadyCommitted("it is too late to abort the transaction: it has been committed")

    async def _add_partitions(self, node: Connection, names: Iterable[TopicPartition]) -> None:
        topics = by_topic(names)
        producer_id, epoch = self._core.identity
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self._id,
            v3_and_below_producer_id=producer_id,
            v3_and_below_producer_epoch=epoch,
            v3_and_below_topics=[
                AddPartitionsToTxnTopic(name, parts) for name, parts in topics.items()
            ],
        )
        version = min(node.version(AddPartitionsToTxnRequest), _LAST_EXPLICIT_ADD)
        answer = await node.request(request, AddPartitionsToTxnResponse, version=version)
        skipped = False
        for result in answer.results_by_topic_v3_and_below:
            for part in result.results_by_partition:
                if part.partition_error_code == ErrorCode.OPERATION_NOT_ATTEMPTED:
                    skipped = True  # not attempted, because another partition had an error
                else:
                    _check(part.partition_error_code, f"{result.name}-{part.partition_index}")
        if skipped:
            raise KafkaError(ErrorCode.OPERATION_NOT_ATTEMPTED, "AddPartitionsToTxn")

    async def _add_group(self, node: Connection, group_id: str) -> None:
        request = AddOffsetsToTxnRequest(self._id, *self._core.identity, group_id)
        answer = await node.request(request, AddOffsetsToTxnResponse)
        _check(answer.error_code, f"group {group_id}")

    async def _commit_offsets(self, node: Connection, request: TxnOffsetCommitRequest) -> None:
        version = min(node.version(TxnOffsetCommitRequest), _LAST_BY_NAME)
        if not self._state.implicit:
            version = min(version, _LAST_EXPLICIT_END)
        answer = await node.request(request, TxnOffsetCommitResponse, version=version)
        for topic in answer.topics:
            for part in topic.partitions:
                _check(part.error_code, f"{topic.name}-{part.partition_index}", "Read")

    # -- coordinators --

    async def _asking(self, kind: int, key: str, ask: Callable[[Connection], Awaitable[T]]) -> T:
        """Run `ask` on a connection to the coordinator of `key`, retrying for `max.block.ms`.

        If it still fails, the transaction fails too.
        """

        async def attempt() -> T:
            node = await self._coordinator(kind, key)
            try:
                return await ask(node)
            except (KafkaError, ClientError) as error:
                if not isinstance(error, KafkaError) or error.code in COORDINATOR_MOVED:
                    self._coordinators.pop((kind, key), None)
                raise

        self._asked.append((kind, key))
        try:
            return await self._cluster.retrying(attempt, self._limit_ms)
        except (KafkaError, ClientError) as error:
            self._state.failed(error, FATAL_OF_COORDINATOR)
            raise
        finally:
            self._asked.remove((kind, key))

    async def _coordinator(self, kind: int, key: str) -> Connection:
        node = self._coordinators.get((kind, key))
        if node is None:
            request = FindCoordinatorRequest(key_type=kind, coordinator_keys=[key])
            answer = await self._cluster.ask(request, FindCoordinatorResponse)
            found = only(answer.coordinators, "FindCoordinator")
            _check(found.error_code, f"coordinator of {key}")
            self._cluster.metadata.met(found.node_id, found.host, found.port, None)
            node = self._coordinators[kind, key] = found.node_id
        try:
            return await self._cluster.connection(node)
        except CannotConnect:
            self._coordinators.pop((kind, key), None)
            raise


def _check(code: int, what: str, on_topic: str = "Write") -> None:
    if code != ErrorCode.NONE:
        raise broker_error(code, what, on_topic)
