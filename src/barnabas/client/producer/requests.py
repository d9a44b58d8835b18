"""Sends Produce requests and reports their responses to the core."""

from collections.abc import Callable
from functools import partial
from typing import Final

from barnabas.client.channel import Channel
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.errors import ClientError, RequestTimedOut, broker_error, error_code, is_denial
from barnabas.client.exchange import Prepared
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.calls import outcomes
from barnabas.client.producer.core import ProducerCore
from barnabas.client.producer.produce_codec import read_acknowledged, write_produce
from barnabas.client.producer.produced import Acknowledged, TopicBatches
from barnabas.client.producer.refusals import BatchRefused
from barnabas.client.producer.transaction_core import TransactionCore
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.produce_request import ProduceRequest
from barnabas.wire.messages.produce_response import ProduceResponse

_LAST_EXPLICIT_PRODUCE: Final = 11
"""The last Produce version with which the client adds partitions to a transaction.

From version 12 on, the broker adds them (KIP-890).
"""
_MAYBE_CUT_OFF: Final = (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS)
"""Errors that a leader returns when it is cut off from the other nodes."""
#: Retries are logged from this many attempts on. Fewer are normal while a topic is created or a
#: leader changes.
_QUIET_ATTEMPTS = 6
_WARNING_INTERVAL_MS = 60_000
_LEFT_OUT: Final = "the answer leaves a partition out"
_log = get_logger("barnabas.client")


class Requests:
    """Sends the Produce requests of one producer, and reports each batch's result to the core.

    `pump` is called after each response, because the response may have unblocked queued batches.
    """

    def __init__(
        self,
        cluster: Cluster,
        config: ProducerConfig,
        core: ProducerCore,
        transaction: TransactionCore | None,
        pump: Callable[[], None],
    ) -> None:
        self._cluster = cluster
        self._config = config
        self._core = core
        self._transaction = transaction
        self._pump = pump
        self._quiet_until_ms = 0

    def not_sent(self, node: int, batches: list[ProducerBatch], error: ClientError) -> None:
        """Report a request that could not be sent, so its batches were certainly not written."""
        now = self._cluster.ports.clock.monotonic_ms()
        self._core.request_done(node)
        for batch in batches:
            refused = KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, str(error))
            self._core.failed(batch, refused, now)

    def send(self, channel: Channel, node: int, batches: list[ProducerBatch]) -> None:
        """Send one request."""
        config, timeout = self._config, self._cluster.config.request_timeout_ms
        topics: dict[str, TopicBatches] = {}
        for batch in batches:
            if batch.topic not in topics:
                topic_id: bytes = self._cluster.metadata.topic_id(batch.topic)
                topics[batch.topic] = TopicBatches(batch.topic, topic_id)
            topics[batch.topic].batches.append(batch)
        try:
            version = channel.version(ProduceRequest)
            if self._transaction is not None and not self._transaction.implicit:
                version = min(version, _LAST_EXPLICIT_PRODUCE)
            listed = list(topics.values())
            parts = write_produce(version, config.transactional_id, config.acks, timeout, listed)
            request = Prepared(ProduceRequest, parts, read_acknowledged)
            if config.acks == 0:
                channel.send(
                    request, None, partial(self._unanswered, node, batches), version=version
                )
            else:
                answered = partial(self._answered, node, batches)
                channel.send(request, ProduceResponse, answered, version=version)
        except KafkaError as error:
            self._core.request_done(node)
            for batch in batches:
                self._core.failed(batch, error, self._cluster.ports.clock.monotonic_ms())

    def _unanswered(
        self,
        node: int,
        batches: list[ProducerBatch],
        _none: Message | None,
        error: Exception | None,
    ) -> None:
        """Finish a request with acks=0, which gets no response."""
        self._core.request_done(node)
        for batch in batches:
            if error is None:
                self._core.acknowledged(batch, -1, -1)
            else:
                self._core.failed(batch, error, self._cluster.ports.clock.monotonic_ms())
        self._pump()

    def _answered(
        self,
        node: int,
        batches: list[ProducerBatch],
        response: object,
        error: Exception | None,
    ) -> None:
        self._core.request_done(node)
        now: int = self._cluster.ports.clock.monotonic_ns() // 1_000_000
        if isinstance(response, list):
            self._acknowledged(batches, response, now)
        elif isinstance(response, ProduceResponse):
            self._outcomes(node, batches, response, now)
        else:
            if isinstance(error, RequestTimedOut):
                self._cluster.suspect(node)
            for batch in batches:
                self._core.failed(batch, error or ClientError("no answer"), now)
        self._pump()

    def _acknowledged(
        self, batches: list[ProducerBatch], results: list[Acknowledged], now: int
    ) -> None:
        names: dict[bytes, str] = self._cluster.metadata.names
        found = {
            (each.topic if isinstance(each.topic, str) else names.get(each.topic), each.index): each
            for each in results
        }
        for batch in batches:
            if (result := found.get((batch.topic, batch.partition))) is None:
                self._core.failed(batch, ClientError(_LEFT_OUT), now)
            else:
                self._core.acknowledged(batch, result.base_offset, result.append_time)

    def _outcomes(
        self, node: int, batches: list[ProducerBatch], response: ProduceResponse, now: int
    ) -> None:
        metadata = self._cluster.metadata
        for each in response.node_endpoints:
            metadata.met(each.node_id, each.host, each.port, each.rack)
        refusal = None
        for batch, entry in outcomes(batches, response, metadata):
            if entry is None:
                self._core.failed(batch, ClientError(_LEFT_OUT), now)
            elif entry.error_code in (ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER):
                self._core.acknowledged(batch, entry.base_offset, entry.log_append_time_ms)
            else:
                leader = entry.current_leader
                moved = metadata.moved(
                    batch.topic, batch.partition, leader.leader_id, leader.leader_epoch
                )
                if entry.error_code in _MAYBE_CUT_OFF:
                    self._cluster.suspect(node)
                    self._core.stale_topics.add(batch.topic)
                error = KafkaError(error_code(entry.error_code), entry.error_message)
                if is_denial(error):
                    error = broker_error(error.code, self._subject(batch), "Write")
                elif entry.record_errors and error.code is ErrorCode.INVALID_RECORD:
                    reasons = {
                        each.batch_index: each.batch_index_error_message or "it is invalid"
                        for each in entry.record_errors
                    }
                    error = BatchRefused(f"{batch.topic}-{batch.partition}", error.message, reasons)
                self._core.failed(batch, error, now, moved=moved)
                if not batch.done and batch.attempts >= _QUIET_ATTEMPTS:
                    refusal = f"{batch.topic}-{batch.partition}: {error}"
        if refusal is not None and now >= self._quiet_until_ms:
            self._quiet_until_ms = now + _WARNING_INTERVAL_MS
            _log.warning(
                "broker %d keeps refusing records, which are sent again. %s", node, refusal
            )

    def _subject(self, batch: ProducerBatch) -> str:
        own = self._config.transactional_id
        return f"topic {batch.topic!r}" + ("" if own is None else f", transactional id {own!r}")
