"""The registry's store on the topic `_schemas`, which any number of instances can share.

Any instance may write, and there is no leader election. Each committed decision must have seen all
earlier ones, or two instances could give the same id to different schemas. Kafka's producer fencing
ensures this: all instances write with the same transactional id, so only the instance that
initialised it last can commit. That holds however long another instance was frozen.

| state      | field                   | entered when                                  |
|------------|-------------------------|-----------------------------------------------|
| reader     | `_writer` is None       | the store starts, or a write fails            |
| writer     | `_writer` is set        | a change has records to write (`_take_over`)  |
| unreadable | `_unreadable` not empty | a registry record can't be decoded            |
| went back  | `went_back`             | the topic has lost records that were read     |

A writer may have been fenced already, which it only notices at its next write. The last two states
refuse changes, because an id could be given out twice. *Unreadable* ends when a correction or a
tombstone with the same key is read. *Went back* also fails every `catch_up`, and only ends with a
restart.

A change takes these steps, under the lock `_writing`:

1. Become the writer, if necessary. The brokers fence the previous writer and abort its open
   transaction.
2. Read the topic to its end, and call `decide` on the resulting state.
3. Send the records in a transaction, and read the topic again. If a new record has appeared, the
   decision is out of date, so abort. This catches programs that write without the transactional id,
   which fencing can't stop.
4. Commit, and wait until the records have been read back and applied. Only then is the response
   sent, so that any instance that catches up afterwards sees the change.

After an abort or a retriable error, such as being fenced, the store drops its writer, backs off for
a random time and starts again at step 1. A commit that reported an error may still have succeeded.
`_awaited` detects that, and the earlier result is then returned without deciding again.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import Final, TypeVar

from msgspec.structs import replace

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.compacted_topic import CompactedTopic, UnusableTopic
from barnabas.client.errors import AuthenticationFailed, ClientError, RecordTooLarge, is_denial
from barnabas.client.lineage import read_lineage, read_rollbacks
from barnabas.client.producer.api import Producer
from barnabas.host.clock import HostClock, wall_ms
from barnabas.host.random_ import HostRandom
from barnabas.registry.decisions import Decision, skip_ids
from barnabas.registry.errors import CannotStart, Code, RegistryError
from barnabas.registry.high_ids import HighIds
from barnabas.registry.records import TOPIC, Record, Restored
from barnabas.registry.state import RegistryState
from barnabas.telemetry import get_logger
from barnabas.wire import uuids
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import Departure

T = TypeVar("T")
CLIENT_ERRORS: Final = (ClientError, KafkaError, AdminError)
READ_TIMEOUT_S: Final = 15
WRITE_TIMEOUT_S: Final = 30
_WRITER: Final = {
    "acks": "all",
    "linger.ms": 0,
    "max.request.size": 16 << 20,
    "enable.idempotence": True,
    "retry.backoff.ms": 10,
    "transaction.timeout.ms": 30_000,
}
_NEW_TOPIC: Final = {"delete.retention.ms": str(10 * 365 * 86_400_000)}
"""The config of a new topic, which keeps tombstones for ten years.

An instance that was paused or disconnected for longer than this would miss deletions.
"""
_WAITS_BEFORE_FENCING: Final = 8

log = get_logger("barnabas.registry")


@dataclass(frozen=True, slots=True)
class TopicConfig:
    """The registry's topic, and the settings of the admin client, consumer and producer for it."""

    admin: Mapping[str, object]
    consumer: Mapping[str, object]
    producer: Mapping[str, object]
    topic: str = TOPIC
    replication_factor: int | None = None
    """The replication factor of a new topic. None means one replica per broker, up to three."""
    default_level: str = "BACKWARD"


class TopicStore:
    """A `Store` on a compacted topic. Create it with `open_store`."""

    def __init__(self, config: TopicConfig, admin: Admin) -> None:
        self.state = RegistryState(config.default_level)
        self.cluster_id = ""
        self._config, self._admin = config, admin
        self._clock = HostClock(asyncio.get_running_loop())
        layout = (1, config.replication_factor, _NEW_TOPIC)
        self._topic = CompactedTopic(config.topic, admin, None, config.consumer, layout)
        self._high_ids = HighIds(config.topic, admin, config.producer, config.replication_factor)
        self._writer: Producer[bytes, bytes] | None = None
        self._writing = asyncio.Lock()
        self._reading = asyncio.Lock()
        self._reads_started = self._reads_done = 0
        self._next_offset = 0
        self.went_back = False
        self._restores: list[Departure] | None = None
        self._rollbacks: list[Departure] = []
        self._unreadable: dict[bytes, int] = {}
        """The offset of each record that can't be decoded but may hold an id or a setting, by key.
        """
        self._awaited: dict[int, bool] = {}
        """The last offset of each transaction that the current change has tried to commit.

        The value becomes True when that offset is read back, which proves that the commit
        succeeded.
        """

    @property
    def failed(self) -> bool:
        """Whether changes are refused because records are lost or unreadable."""
        return self.went_back or bool(self._unreadable)

    async def start(self) -> None:
        """Create the topic if needed, and read it. Raises `UnusableTopic` and `CannotStart`."""
        self.cluster_id = (await self._admin.describe_cluster()).cluster_id or ""
        await self._topic.start(self._apply, read_committed=True)
        first, *others = await self._topic.catch_up(read_committed=True)
        # Partitions that were added to a topic in use are tolerated, as long as they stay empty.
        if others and (any(others) or not first):
            raise CannotStart(
                f"The topic {self._config.topic} has {len(self._topic.partitions)} partitions, "
                "and the registry needs exactly one. Choose another with --topic."
            )
        await self._count_lost_records()
        await self._high_ids.start(self.state)

    async def _count_lost_records(self) -> None:
        """Set `state.lost_records` to the number of records deleted from the start of the topic.

        That number is the log start offset. Compaction leaves it at 0, but retention and
        DeleteRecords advance it.
        """
        partition = (self._config.topic, 0)
        start = (await self._admin.list_offsets({partition: OffsetSpec.EARLIEST}))[partition].offset
        if start > self.state.lost_records:
            self.state.lost_records = start
            log.error(
                "The first %d records of %s were deleted, so schemas may be missing. New ids start "
                "above that number. Restore the schemas with `barnabas schemas import`.",
                start,
                self._config.topic,
            )

    async def close(self) -> None:
        """Stop reading and writing."""
        await self._drop_writer()
        await self._topic.close()

    def _apply(self, key: bytes, value: bytes | None, offset: int) -> None:
        self.went_back |= offset < self._next_offset
        if self.went_back:
            return
        self._next_offset = offset + 1
        if offset in self._awaited:
            self._awaited[offset] = True
        self._unreadable.pop(key, None)
        try:
            self.state.apply(key, value, offset)
        except (ValueError, RecursionError) as error:
            if value is None:
                return
            if b"keytype" in key or b'"id"' in value:
                self._unreadable[key] = offset
                log.error("%s The cause: %s", self._blocked(key), error)
            else:
                log.warning("Offset %d of %s is not a registry record.", offset, self._config.topic)

    def _blocked(self, key: bytes) -> str:
        return (
            f"The record at offset {self._unreadable[key]} of {self._config.topic} can't be read, so "
            "changes are refused: an id or a version could be given out twice. Write a corrected "
            f"record or a tombstone with its key, {key[:1200].decode(errors='backslashreplace')!r}."
        )

    async def catch_up(self) -> None:
        """Apply every change that any instance has acknowledged. Raises `RegistryError`.

        An instance acknowledges a change only after it has read its commit back. Reading up to the
        last stable offset is therefore enough, and the open transaction of a dead instance delays
        nothing. Calls that wait at the same time share one request.
        """
        needed = self._reads_started + 1
        try:
            async with asyncio.timeout(READ_TIMEOUT_S), self._reading:
                if self._reads_done < needed:
                    self._reads_started += 1
                    await self._read_to_end(read_committed=True)
                    self._reads_done = self._reads_started
        except (*CLIENT_ERRORS, TimeoutError) as error:
            reason = str(error) or f"no answer within {READ_TIMEOUT_S} s"
            text = f"The registry can't read the topic {self._config.topic}: {reason}"
            raise RegistryError(Code.STORE, text) from error

    async def _read_to_end(self, *, read_committed: bool) -> None:
        known = self._next_offset
        end, *_ = await self._topic.catch_up(read_committed=read_committed)
        self.went_back |= end < known
        if self.went_back:
            raise RegistryError(
                Code.STORE,
                f"The topic {self._config.topic} has lost records that this instance has read, so "
                "ids could be given out twice. Restore the topic, then restart the registry.",
            )

    async def commit(self, decide: Callable[[RegistryState], Decision[T]]) -> T:
        """Call `decide` on the latest state, commit its records, and return its result.

        Raises `RegistryError`. After a timeout, the change may still take effect.
        """
        await self.catch_up()
        decision = decide(self.state)
        # Most calls register a schema that already exists. They need not fence the current writer.
        if not decision.records:
            return decision.result
        failures: list[Exception] = []
        try:
            async with asyncio.timeout(WRITE_TIMEOUT_S), self._writing:
                return await self._commit(decide, failures)
        except TimeoutError:
            cause = (
                f"The last error was: {failures[-1]}"
                if failures
                else "The registry needs transactions: on fewer than three brokers, lower "
                "transaction.state.log.replication.factor and transaction.state.log.min.isr."
            )
            text = f"No commit within {WRITE_TIMEOUT_S} s; the change may still be made. {cause}"
            raise RegistryError(Code.TIMEOUT, text) from None

    async def _commit(
        self, decide: Callable[[RegistryState], Decision[T]], failures: list[Exception]
    ) -> T:
        self._awaited.clear()
        decision: Decision[T] | None = None
        while True:
            try:
                writer = self._writer or await self._take_over()
                await self._read_to_end(read_committed=True)
                await self._count_lost_records()
                await self._high_ids.note(self.state)
                if decision is not None and any(self._awaited.values()):
                    return decision.result  # an earlier attempt committed despite its error
                if not self._unreadable and (skipped := await self._skipped_ids()):
                    await self._write(writer, skipped)
                if decision is None:
                    self._awaited.clear()
                decision = decide(self.state)
                if decision.records:
                    if self._unreadable:
                        raise RegistryError(Code.STORE, self._blocked(next(iter(self._unreadable))))
                    await self._topic.check_compacted()
                    await self._write(writer, decision.records)
                    await self._high_ids.note(self.state)
                return decision.result
            except UnusableTopic as error:
                raise RegistryError(Code.STORE, f"Changes are refused: {error}.") from None
            except CLIENT_ERRORS as error:
                await self._drop_writer()
                if is_denial(error) or isinstance(error, AuthenticationFailed):
                    text = f"The registry may not write to {self._config.topic}: {error}"
                    raise RegistryError(Code.STORE, text) from error
                if _is_too_large(error):
                    text = (
                        f"The change is too large to store: {error}. "
                        f"Raise max.message.bytes of the topic {self._config.topic}."
                    )
                    raise RegistryError(Code.TOO_LARGE, text) from error
                log.debug("A write failed and is decided again: %s", error)
                failures.append(error)
                await self._clock.sleep(HostRandom().below(backoff_ms(len(failures), 50, 1500)))
            except asyncio.CancelledError:
                await self._drop_writer()
                raise

    async def _take_over(self) -> Producer[bytes, bytes]:
        """Take the transactional id, which fences the previous writer, and return the producer.

        First wait briefly for an open transaction to end, because fencing would abort it.
        """
        latest = dict.fromkeys(self._topic.partitions, OffsetSpec.LATEST)
        for attempt in range(_WAITS_BEFORE_FENCING):
            stable = await self._admin.list_offsets(latest, read_committed=True)
            ends = await self._admin.list_offsets(latest)
            if all(stable[name].offset == end.offset for name, end in ends.items()):
                break
            await self._clock.sleep(HostRandom().below(backoff_ms(attempt, 20, 200)))
        name = {"transactional.id": f"barnabas-registry-{self._config.topic}"}
        writer: Producer[bytes, bytes] = Producer({**self._config.producer, **_WRITER, **name})
        self._writer = writer
        await writer.start()
        await writer.init_transactions()
        await self._read_to_end(read_committed=False)
        return writer

    async def _skipped_ids(self) -> list[Record]:
        """Return the records that skip ids after a restore or a rollback of the cluster.

        Either event makes the topic forget ids that were already given out, so these records must
        be written before the next change. The list is empty if every restore and rollback already
        has its `Restored` record. `wire/lineage.py` describes how the cluster records both events.
        """
        if self._restores is None:
            self._rollbacks = await read_rollbacks(self._admin)
            name = self._config.topic
            history = uuids.to_text((await self._admin.describe_topics([name]))[name].id)
            try:
                lineage = await read_lineage(self._admin)
                ids = [history]
                # Also look for a restore of the cluster as a whole, because the backup may be older
                # than this topic or may not include it.
                if any(lineage):
                    ids.append((await self._admin.describe_cluster()).cluster_id or "")
                self._restores = [each for own in ids for each in lineage.ancestry(own)]
            except KafkaError as error:
                # The lineage topic lists the cluster's restores, and each restore adds an ACL that
                # lets every user read it. So if access is denied, there was no restore.
                if not is_denial(error):
                    raise
                self._restores = []
        pending = list(
            takewhile(lambda each: each.history not in self.state.floors, self._restores)
        )
        pending += [each for each in self._rollbacks if each.history not in self.state.floors]
        if not pending:
            return []
        since_ms = min(each.time_ms for each in pending)
        covered = [Restored(1, each.history, 0).record() for each in pending[1:]]
        return skip_ids(self.state, replace(pending[0], time_ms=since_ms), wall_ms()) + covered

    async def _write(self, writer: Producer[bytes, bytes], records: Sequence[Record]) -> None:
        decided_at = self._next_offset
        await writer.begin_transaction()
        sent = [
            writer.send(self._config.topic, value, key=key, partition=0) for key, value in records
        ]
        offsets = [(await delivery).offset for delivery in sent]
        await self._read_to_end(read_committed=True)
        if self._next_offset != decided_at:
            await writer.abort_transaction()
            raise ClientError("another program wrote to the topic at the same time")
        self._awaited[offsets[-1]] = False
        await writer.commit_transaction()
        attempt = 0
        while not self._awaited[offsets[-1]]:
            await self._clock.sleep(backoff_ms(attempt, 1, 50))
            attempt += 1

    async def _drop_writer(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None:
            with suppress(*CLIENT_ERRORS):
                await writer.close(flush=False)


def _is_too_large(error: Exception) -> bool:
    code = getattr(error, "code", None)
    return isinstance(error, RecordTooLarge) or code == ErrorCode.MESSAGE_TOO_LARGE


@asynccontextmanager
async def open_store(config: TopicConfig) -> AsyncIterator[TopicStore]:
    """Open a store and read its topic to the end.

    Raises `UnusableTopic`, `CannotStart`, or an error of the Kafka client.
    """
    async with AsyncExitStack() as stack:
        store = TopicStore(config, await stack.enter_async_context(Admin(config.admin)))
        stack.push_async_callback(store.close)
        await store.start()
        yield store
