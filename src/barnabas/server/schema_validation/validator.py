"""`Validator`: decides whether a produced batch has only schemas that its topic allows.

Where a check runs depends on its cost. A small batch with known schema ids is checked on the event
loop, and other batches on a dedicated thread. Payloads are decoded in worker processes.

A schema is refused only after the registry's topic has been read to its end. So a schema that has
only just been registered is accepted.

A *prefix* is the first bytes of a key or a value, which hold its schema id.
"""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar
from weakref import WeakValueDictionary

from barnabas.ports import Bench, Timer, WorkerLost
from barnabas.records.batch import BatchHeader
from barnabas.records.record import CorruptRecord, InflateLimit
from barnabas.records.validate import check_produce
from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import SchemaSource
from barnabas.registry.ids import preferred
from barnabas.registry.subjects import context_of, qualify
from barnabas.registry.validation import membership
from barnabas.registry.validation.batches import (
    CheckedBatch,
    Findings,
    Inspection,
    Verdict,
    all_accepted,
    described,
    schema_ids,
)
from barnabas.registry.validation.payloads import Names, RecordNames
from barnabas.server.replicas.append import Appended
from barnabas.server.replicas.batch_checks import INFLATED_BYTES, WALK_INLINE_BYTES, WALK_RECORDS
from barnabas.server.schema_validation.schema_cache import SchemaCache
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.config.schema_validation import SchemaRule
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers

T = TypeVar("T")
MAX_PREFIXES: Final = 256
"""How many accepted prefixes are cached for a topic's keys, and how many for its values."""
MAX_NAMED_SCHEMAS: Final = 4096
WORKERS: Final = 4
"""The most worker processes that run at a time. Each topic uses at most one of them."""
STALL_MS: Final = 20_000
"""A worker process is stopped if it needs longer than this for one schema or for 256 records."""
_SHOWN_KEY_BYTES: Final = 40


class Validator:
    """The schema checks of one broker."""

    def __init__(self, node: NodeContext, partitions: Partitions, peers: BrokerPeers) -> None:
        self._node = node
        self._cache = SchemaCache(node, partitions, peers)
        self._thread = node.executor.dedicated()
        self._workers = asyncio.Semaphore(WORKERS)
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._names: dict[bytes, Names | str] = {}

    def passes(self, hosted: HostedPartition, batch: memoryview, version: int) -> bool:
        """Whether a small batch has only schema ids that have passed before. It never waits."""
        if len(batch) > WALK_INLINE_BYTES or (accepted := self._accepted(hosted)) is None:
            return False
        if self._header(hosted, batch, version) is None:
            return False
        try:
            return all_accepted(CheckedBatch(batch, WALK_INLINE_BYTES), accepted)
        except CorruptRecord:
            return False

    def _accepted(self, hosted: HostedPartition) -> dict[str, tuple[bytes, ...]] | None:
        rules = hosted.log.config.schema_rules
        if rules[-1].payload or not self._cache.is_fresh():
            return None
        return self._cache.accepted.get((hosted.topic, rules))

    def _header(
        self, hosted: HostedPartition, batch: memoryview, version: int
    ) -> BatchHeader | None:
        return check_produce(batch, hosted.rules, self._node.checked_clock.wall_ms(), version)[1]

    async def refusal(
        self, hosted: HostedPartition, data: memoryview, version: int
    ) -> Appended | None:
        """Check a batch fully, and return its error, or None if it may be appended."""
        header = self._header(hosted, data, version)
        if header is None or not hosted.log.config.schema_rules:
            # A bad header needs no error here, because the append that follows refuses the batch.
            return None
        if header.records_count > WALK_RECORDS:
            return Appended(ErrorCode.MESSAGE_TOO_LARGE)
        batch = CheckedBatch(data, max(INFLATED_BYTES, hosted.rules.max_bytes))
        try:
            if (accepted := self._accepted(hosted)) is not None:
                known = await self._thread.run(partial(all_accepted, batch, accepted))
                if known:
                    return None
            refusal = await self._inspect(hosted, batch)
        except InflateLimit as error:
            refusal = Appended(ErrorCode.MESSAGE_TOO_LARGE, message=str(error))
        except CorruptRecord as error:
            refusal = Appended(ErrorCode.INVALID_RECORD, message=str(error))
        except KafkaError as error:
            refusal = Appended(error.code, message=error.message)
        may_repeat = header.producer_id >= 0 and not hosted.error()
        if refusal and may_repeat and hosted.log.producers.check(header)[1] is not None:
            # The batch is a retry of one that is already stored, so it must be acknowledged.
            return None
        return refusal

    async def _inspect(self, hosted: HostedPartition, batch: CheckedBatch) -> Appended | None:
        """Check each record, and return the error for the batch, or None.

        Raises `KafkaError` if the check cannot be completed.
        """
        cache, topic, rules = self._cache, hosted.topic, hosted.log.config.schema_rules
        if not rules:
            return None
        parts = [rule.part for rule in rules]
        ids = await self._thread.run(lambda: schema_ids(batch, parts))
        current = bool(ids) and not cache.is_fresh() and await cache.catch_up() is None
        accepted = cache.accepted
        verdicts = await self._verdicts(topic, rules, ids)
        found = await self._findings(topic, Inspection(batch, parts, verdicts))
        doubtful = any(each.refusal or each.by_message for each in verdicts.values())
        if doubtful and not current and any(each.errors for each in found):
            if (failure := await cache.catch_up()) is not None:
                text = f"Schemas can't be read from the topic {cache.topic} at present: {failure}"
                raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, text)
            if cache.accepted is not accepted:
                accepted = cache.accepted
                verdicts = await self._verdicts(topic, rules, ids)
                found = await self._findings(topic, Inspection(batch, parts, verdicts))
        known = accepted.get((topic, rules), dict.fromkeys(parts, ()))
        accepted[topic, rules] = {part: _extended(known[part], part, found) for part in parts}
        return _refusal(topic, found)

    async def _findings(self, topic: str, inspection: Inspection) -> list[Findings]:
        if any(each.decode_with for each in inspection.verdicts.values()):
            batch = inspection.batch._replace(data=bytes(inspection.batch.data))
            return await self._in_worker(topic, replace(inspection, batch=batch))
        return await self._thread.run(lambda: list(inspection()))

    async def _verdicts(
        self, topic: str, rules: tuple[SchemaRule, ...], ids: list[tuple[str, bytes]]
    ) -> dict[tuple[str, bytes], Verdict]:
        by_part: dict[str, SchemaRule] = {rule.part: rule for rule in rules}
        verdicts = {}
        async for part, schema_id in self._node.slices.each(ids):
            try:
                verdict = await self._verdict(topic, by_part[part], schema_id)
            except InvalidSchema as error:
                verdict = Verdict(f"has {described(schema_id)}, which is invalid: {error.reason}")
            verdicts[part, schema_id] = verdict
        return verdicts

    async def _verdict(self, topic: str, rule: SchemaRule, schema_id: bytes) -> Verdict:
        cache, state = self._cache, self._cache.state

        def subject(name: str) -> str:
            given = rule.subject.format(topic=topic, part=rule.part, name=name)
            return state.unaliased(qualify(given, rule.context))

        def refusal(name: str) -> str | None:
            return membership.refusal(state, schema_id, subject(name), context)

        has = f"has {described(schema_id)}"
        if not cache.topic_exists:
            return Verdict(f"{has}, but this cluster has no registry: {cache.topic} does not exist")
        named = "{name}" in rule.subject
        # A subject alias may point to another registry context, where the same id means a different
        # schema.
        context = context_of(qualify("", rule.context) if named else subject(""))
        if not named and ((reason := refusal("")) or not rule.payload):
            return Verdict(reason)
        versions = membership.holders(state, schema_id, context)
        if not versions:
            return Verdict(f"{has}, which is not in the registry")
        source = state.source(preferred(versions, subject(""))[0])
        decode_with = source if rule.payload else None
        if not named:
            return Verdict(None, None, decode_with)
        names = await self._record_names(topic, source)
        if not names:
            return Verdict(f"{has}, which has no record name for the subject name strategy")
        if () in names:
            return Verdict(refusal(names[()]), None, decode_with)
        return Verdict(None, {path: refusal(name) for path, name in names.items()}, decode_with)

    async def _record_names(self, topic: str, source: SchemaSource) -> Names:
        names = self._names.get(source.digest)
        if names is None:
            (names,) = await self._in_worker(topic, RecordNames(source))
            if len(self._names) >= MAX_NAMED_SCHEMAS:
                self._names.clear()
            self._names[source.digest] = names
        if isinstance(names, str):
            raise InvalidSchema(names)
        return names

    async def _in_worker(self, topic: str, job: Callable[[Bench], Iterator[T]]) -> list[T]:
        """Run `job` in a worker process, and return the items that it yields.

        Raises `KafkaError` if the process stalls or dies.
        """
        turn = self._turns.setdefault(topic, asyncio.Lock())
        async with turn, self._workers:
            items: list[T] = []
            ended: asyncio.Future[BaseException | None] = asyncio.get_running_loop().create_future()
            timer: Timer

            def end(error: BaseException | None) -> None:
                if not ended.done():
                    ended.set_result(error)

            def watch(seen: int) -> None:
                nonlocal timer
                if len(items) > seen:
                    timer = self._node.clock.call_later(STALL_MS, partial(watch, len(items)))
                else:
                    text = f"Checking the records took more than {STALL_MS // 1000} s."
                    end(KafkaError(ErrorCode.INVALID_RECORD, text))

            timer = self._node.clock.call_later(STALL_MS, partial(watch, 0))
            cancel = self._node.executor.stream(job, items.append, end, bytes_per_second=1e12)
            try:
                error = await ended
            finally:
                timer.cancel()
                cancel()
        if isinstance(error, WorkerLost):
            raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, f"Checking the records failed: {error}")
        if error is not None:
            raise error
        return items


def _extended(known: tuple[bytes, ...], part: str, found: list[Findings]) -> tuple[bytes, ...]:
    """Return the newly accepted prefixes and then those in `known`, up to `MAX_PREFIXES` in all."""
    passed = sorted({prefix for each in found for of, prefix in each.passed if of == part})
    return tuple(dict.fromkeys([*passed, *known]))[:MAX_PREFIXES]


def _refusal(topic: str, found: list[Findings]) -> Appended | None:
    """Build the error for a batch, or return None if all records passed. One bad record fails all.

    The message describes the first bad record, because some clients show only the message.
    """
    errors = tuple(error for each in found for error in each.errors)
    if not errors:
        return None
    index, reason = errors[0]
    key = next(each.first_key for each in found if each.errors)
    shown = "" if key is None else f" (key {key[:_SHOWN_KEY_BYTES]!r})"
    message = f"The topic {topic} refuses record {index} of the batch{shown}: {reason}"
    return Appended(ErrorCode.INVALID_RECORD, message=message, record_errors=errors)
