"""Stores the records of a request, and reports what became of each within a deadline.

A record counts as stored only when all in-sync replicas have acknowledged it. One that has no answer
at the deadline is reported as failed, although it may still be stored.

Requests share a producer, and so its batches. A broker refuses a whole batch for one invalid record.
The records of such a batch are sent again by a producer that serves one request at a time, so that no
request fails for another's record.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from barnabas.client.cluster import Cluster
from barnabas.client.errors import BufferFull
from barnabas.client.producer.api import Producer
from barnabas.client.producer.deliveries import NO_BATCH, Delivery
from barnabas.gateway import limits
from barnabas.gateway.errors import (
    CLIENT_ERRORS,
    INVALID_RECORDS,
    Refusal,
    drop_traceback,
    no_partition,
    no_topic,
    refusal_for,
)
from barnabas.operations.apply.webhooks import MAX_MESSAGE_BYTES
from barnabas.records.record import Headers
from barnabas.wire.errors import ErrorCode, KafkaError

DEFAULTS: Final = {
    # The topic's own limit decides how large a record may be.
    "max.request.size": MAX_MESSAGE_BYTES,
    # A record that was reported as failed should not arrive minutes later.
    "delivery.timeout.ms": limits.STORE_MS,
    "max.block.ms": limits.STORE_MS,
    "request.timeout.ms": 10_000,
}
_GZIP: Final[dict[str, object]] = {"compression.type": "gzip", "compression.gzip.level": 1}
"""Only gzip needs no plug-in in any client."""
_KINDS: Final[dict[str, dict[str, object]]] = {
    "usual": {},
    "alone": {"linger.ms": 0},
    "logs": _GZIP,  # Each log repeats its resource.
    "large": _GZIP,
}
_CREATION_MS: Final = 1_500
"""How long to wait for a topic to be auto-created. Kafka reports it as unknown both while it is
creating it and if it refuses to, so only a time limit tells the two apart.
"""
_RECORDS_PER_TURN: Final = 4_096
_UNANSWERED: Final = Delivery(NO_BATCH, 0)


class NewRecord(NamedTuple):
    """A record to store."""

    value: bytes | None
    key: bytes | None = None
    partition: int | None = None
    timestamp_ms: int | None = None
    headers: Headers = ()


class Stored(NamedTuple):
    """The outcome of a request. A record was stored unless its index is in `failures`."""

    deliveries: list[Delivery]
    failures: dict[int, Refusal]

    def worst(self) -> Refusal | None:
        """The failure that decides the status: a denial, or else one that a retry may mend."""
        return min(self.failures.values(), key=lambda e: (e.status != 403, -e.status), default=None)


@dataclass
class Tally:
    """How many records all producers have stored, and how many have failed."""

    stored: int = 0
    failed: int = 0


class Producers:
    """The producers of one login. Each starts at its first use."""

    def __init__(self, settings: Mapping[str, object], cluster: Cluster, tally: Tally) -> None:
        self._settings, self._cluster, self._tally = settings, cluster, tally
        self._running: dict[str, Producer[Any, Any]] = {}
        self._starting, self._alone = asyncio.Lock(), asyncio.Lock()
        self._partitions: dict[str, int] = {}
        """The number of partitions of the topics whose last request has succeeded."""

    async def close(self) -> None:
        """Disconnect. Nobody waits for the records that are left."""
        while self._running:
            await self._running.popitem()[1].close(flush=False)

    async def store(
        self, topic: str, records: Sequence[NewRecord], kind: str = "usual", waited_ms: int = 0
    ) -> Stored:
        """Store records. Raises `Refusal`, before any is sent, for an unknown topic or partition.

        `waited_ms` is how much of its deadline the request has already spent.
        """
        deliveries: list[Delivery] = []
        problem: BaseException = TimeoutError()
        limit_ms = limits.STORE_LOGS_MS if kind == "logs" else limits.STORE_MS
        try:
            async with asyncio.timeout((limit_ms - waited_ms) / 1000):
                await self._check_place(topic, max(each.partition or 0 for each in records))
                await self._send(kind, topic, records, deliveries)
                errors = {at: e for at, each in enumerate(deliveries) if (e := each.exception())}
                if not errors:
                    self._tally.stored += len(records)
                    return Stored(deliveries, {})
                await self._send_alone(topic, records, deliveries, errors)
        except CLIENT_ERRORS as error:
            drop_traceback(problem := error)
        self._partitions.pop(topic, None)
        if not deliveries:
            raise refusal_for(problem)
        failures = _failures(deliveries, len(records), problem)
        self._tally.stored += len(records) - len(failures)
        self._tally.failed += len(failures)
        return Stored(deliveries, failures)

    async def _send_alone(
        self,
        topic: str,
        records: Sequence[NewRecord],
        deliveries: list[Delivery],
        errors: dict[int, Exception],
    ) -> None:
        indexes = [at for at, e in errors.items() if getattr(e, "code", None) in INVALID_RECORDS]
        again: list[Delivery] = []
        for at in indexes:
            deliveries[at] = _UNANSWERED
        try:
            if indexes:
                async with self._alone:
                    await self._send("alone", topic, [records[at] for at in indexes], again)
        finally:
            for at, delivery in zip(indexes, again, strict=False):
                deliveries[at] = delivery

    async def _check_place(self, topic: str, partition: int) -> None:
        if partition < self._partitions.get(topic, 0):
            return
        try:
            state = await self._cluster.topic(topic, create=True, timeout_ms=_CREATION_MS)
        except KafkaError as error:
            self._cluster.metadata.topics.pop(topic, None)
            if error.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise no_topic(topic) from None
            raise
        self._partitions[topic] = len(state.partitions)
        if partition >= len(state.partitions):
            raise no_partition(topic, partition)

    async def _send(
        self, kind: str, topic: str, records: Sequence[NewRecord], deliveries: list[Delivery]
    ) -> None:
        """Append each record's delivery to `deliveries`, and wait until all are done."""
        producer = self._running.get(kind) or await self._start(kind)
        send, clock = producer.send, self._cluster.ports.clock
        while (at := len(deliveries)) < len(records):
            if at:
                await clock.sleep(0)
            try:
                for value, key, partition, time, headers in records[at : at + _RECORDS_PER_TURN]:
                    deliveries.append(
                        send(
                            topic,
                            value,
                            key=key,
                            partition=partition,
                            timestamp_ms=time,
                            headers=headers,
                        )
                    )
            except BufferFull:
                await producer.room()
            except CLIENT_ERRORS:
                # Only a producer that has failed for good raises here.
                if self._running.get(kind) is producer:
                    await self._running.pop(kind).close(flush=False)
                raise
        for each in reversed(deliveries):
            if not each.done():
                try:
                    await each
                except Exception as error:
                    drop_traceback(error)

    async def _start(self, kind: str) -> Producer[Any, Any]:
        async with self._starting:
            if kind not in self._running:
                chosen = "compression.type" in self._settings and _KINDS[kind] is _GZIP
                settings = {**self._settings, **({} if chosen else _KINDS[kind])}
                self._running[kind] = await Producer(settings).start()
        return self._running[kind]


def _failures(deliveries: list[Delivery], count: int, problem: BaseException) -> dict[int, Refusal]:
    """Return the failures by record index. Unsent and unacknowledged records get `problem`."""
    errors = [each.exception() if each.done() else problem for each in deliveries]
    errors += [problem] * (count - len(deliveries))
    refusals = {id(each): refusal_for(each) for each in set(errors) if each is not None}
    return {at: refusals[id(each)] for at, each in enumerate(errors) if each is not None}
