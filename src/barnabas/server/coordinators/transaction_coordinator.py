"""This node's transaction coordinator, which runs the transaction shards and sends their markers.

A shard (`transactions/shard.py`) holds the transactional ids in one partition of
__transaction_state. When it has committed a transaction's Prepare record, it orders the markers to
be sent. This module writes them to the transaction's partitions, retrying as needed, and reports
back to the shard.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from barnabas.server.config.own import TRANSACTIONS_BYTES
from barnabas.server.controller.internal_topics import TRANSACTION_STATE, partitions_wanted
from barnabas.server.coordinators.markers import Marker
from barnabas.server.coordinators.response_handles import FutureHandle
from barnabas.server.coordinators.runtime import CoordinatorRuntime, Settings
from barnabas.server.coordinators.transactions.record_types import TRANSACTION_RECORDS
from barnabas.server.coordinators.transactions.settings import TransactionSettings
from barnabas.server.coordinators.transactions.shard import TransactionShard
from barnabas.server.coordinators.transactions.transaction import SendMarkers
from barnabas.server.metadata.features import TRANSACTION_VERSION
from barnabas.server.requests.limit_log import allowance_of
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
    from barnabas.server.coordinators.parts import CoordinatorParts
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.wire.partitions import TopicPartition

log = get_logger("barnabas.server")

#: The first and the longest backoff before a failed marker is sent again.
RETRY_FIRST_MS: Final = 50
RETRY_LAST_MS: Final = 500

#: Errors that mean that the partition has seen a newer producer epoch or coordinator epoch. This
#: coordinator then stops trying to end the transaction.
_FENCED_ERRORS: Final = (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.TRANSACTION_COORDINATOR_FENCED)
#: Results after which a partition needs no retry. Either it has the marker, or it can never take
#: one and needs none.
_NO_RETRY_RESULTS: Final = (
    ErrorCode.NONE,
    ErrorCode.UNSUPPORTED_VERSION,
    ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
)

_NO_COMPRESSION: Final = 0


class TransactionCoordinator:
    """The interface through which request handlers reach transactional ids and their transactions."""

    def __init__(self, parts: CoordinatorParts) -> None:
        node = self._node = parts.node
        self._producer_ids = parts.producer_ids
        self._markers = parts.markers
        self.matching = asyncio.Lock()
        """Held while transactional ids are matched against a client's regular expression."""
        settings = transaction_settings(node.config)
        allowance = allowance_of(node, TRANSACTIONS_BYTES, "transactional ids", "transactions list")

        def make_shard(_: int) -> TransactionShard:
            shard = TransactionShard(settings, self._new_producer_id, self._version)
            shard.state.account.allowance = allowance
            shard.state.can_track_producer = parts.producer_state_limit.admit_transaction
            return shard

        self.runtime: CoordinatorRuntime[TransactionShard] = CoordinatorRuntime(
            node,
            parts.logs,
            TRANSACTION_STATE,
            TRANSACTION_RECORDS,
            make_shard,
            Settings(
                partitions=lambda: partitions_wanted(node, TRANSACTION_STATE),
                codec=_NO_COMPRESSION,
                write_timeout_ms=node.config.get_int("request.timeout.ms"),
            ),
            self._carry_out,
        )

    def run(
        self,
        transactional_id: str,
        ticket: Ticket,
        decide: Callable[[TransactionShard, Now], Effects],
    ) -> None:
        """Run `decide` on a transactional id's shard. Its effects respond to `ticket`."""
        self.runtime.run(transactional_id, decide, ticket)

    async def ask(
        self,
        transactional_id: str,
        decide: Callable[[TransactionShard, Now, FutureHandle], Effects],
    ) -> Any:
        """Like `run`, but return the response instead of sending it. Raises `KafkaError`."""
        ticket = FutureHandle()
        self.runtime.run(transactional_id, lambda shard, now: decide(shard, now, ticket), ticket)
        return await ticket.response()

    async def ask_partition(
        self,
        number: int,
        decide: Callable[[TransactionShard, Now, FutureHandle], Effects],
    ) -> Any:
        """Like `ask`, but for the shard of partition `number`. Raises `KafkaError`."""
        ticket = FutureHandle()
        self.runtime.run_on(number, lambda shard, now: decide(shard, now, ticket), ticket)
        return await ticket.response()

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Load and unload shards as their leaders change."""
        self.runtime.publish(old, new, delta)

    def stop(self) -> None:
        """Unload all shards."""
        self.runtime.stop()

    def _new_producer_id(self) -> int:
        """Take an unused producer id, and start fetching a new block of ids if none is left.

        Raises `KafkaError` COORDINATOR_LOAD_IN_PROGRESS until the block arrives. The fetch must
        start here, and not only in a request handler. Aborting a timed-out transaction needs a new
        id if the producer has reached its highest epoch, and no client request is involved in that
        abort.
        """
        ids = self._producer_ids
        if not ids.at_hand:
            self._node.spawn(ids.fetch())
        return ids.take()

    def _version(self) -> int:
        return self._node.image.features.level(TRANSACTION_VERSION)

    # -- markers ---------------------------------------------------------------------------------

    def _carry_out(self, number: int, order: object) -> None:
        assert isinstance(order, SendMarkers)
        self._node.spawn(self._send(number, order))

    async def _send(self, number: int, order: SendMarkers) -> None:
        """Write the marker to every partition of a transaction, then complete it in the shard.

        Returns early if the shard is unloaded, because the next coordinator sends the markers
        again.
        """
        runtime, node = self.runtime, self._node
        shard = runtime.shard(number)
        if shard is None:
            return
        marker = Marker(
            order.producer_id,
            order.producer_epoch,
            order.commit,
            runtime.epoch(number),
            order.transaction_version,
        )
        left: tuple[TopicPartition, ...] = order.partitions
        failures = 0
        while left := tuple(place for place in left if self._exists(place)):
            results = await self._markers.deliver(marker, left)
            if runtime.shard(number) is not shard:
                return
            overtaken = [place for place, error in results.items() if error in _FENCED_ERRORS]
            if overtaken:
                log.warning(
                    "%s: its transaction is given up: %s has seen a newer epoch",
                    order.transactional_id,
                    f"{overtaken[0][0]}-{overtaken[0][1]}",
                )
                return
            left = tuple(
                place for place, error in results.items() if error not in _NO_RETRY_RESULTS
            )
            if left:
                await node.clock.sleep(backoff_ms(failures, RETRY_FIRST_MS, RETRY_LAST_MS))
                failures += 1
        if runtime.shard(number) is shard:
            runtime.act(number, lambda shard, now: shard.markers_written(order, now))

    def _exists(self, place: TopicPartition) -> bool:
        """Whether the partition still exists. A deleted partition needs no marker."""
        return self._node.image.topics.partition(*place) is not None


def transaction_settings(config: BrokerConfig) -> TransactionSettings:
    """Read the settings of transactions from the node's configuration."""
    return TransactionSettings(
        max_timeout_ms=config.get_int("transaction.max.timeout.ms"),
        id_expiration_ms=config.get_int("transactional.id.expiration.ms"),
        abort_interval_ms=config.get_int(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms"
        ),
        expire_interval_ms=config.get_int(
            "transaction.remove.expired.transaction.cleanup.interval.ms"
        ),
        two_phase_commit=config.get_bool("transaction.two.phase.commit.enable"),
    )
