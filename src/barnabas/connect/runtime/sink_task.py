"""One run of a sink task: consume records, convert them, call `put`, and commit offsets.

A *run* lasts until the task stops or fails; `task` starts a new one after an error. All calls to
the sink happen in the task's thread. The consumer fetches only `prefetch.bytes` ahead of `put`,
which bounds memory when a sink is slow. A `BulkSink` gets the batches that have already arrived in
one call. Under steady traffic, they arrive together once in each `gather.ms`.

For each partition, `_positions` is the offset after the last record passed to `put`, and
`_committed` is the offset that the consumer group has. A commit takes these steps:

1. The sink's `flush` makes its buffered records durable.
2. The sink's `pre_commit` returns the offsets that are safe to commit.
3. The task waits until all bad records are in the dead-letter topic.
4. The consumer commits the offsets, but never one beyond `_positions`.

The task commits every `offset.flush.interval.ms`, and when the sink requests it. It also commits
before it pauses, stops or gives up revoked partitions. Each commit's metadata has the time and the
topic id, with which a sink can later detect a recreated or rolled-back topic.

**What is known to be written is committed, however a run ends.** If the error came from elsewhere,
such as a converter, the sink is flushed as for a stop. After its own error, its buffer may be lost
although `flush` would succeed. So it is asked only if it has no buffer, or `Salvages`.

Before each `put` and `flush`, `sink_membership.py` checks that the task may still write.
"""

import re
import threading
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, Final

from barnabas import AdminError, OffsetAndMetadata
from barnabas import Batch as Fetched
from barnabas.client.admin.settings import connection_settings
from barnabas.client.errors import ClientError, CommitRefused, NotAssigned, is_denial
from barnabas.client.lineage import locate_blocking
from barnabas.connect import microseconds
from barnabas.connect.access import real_path
from barnabas.connect.connector import (
    BulkSink,
    Offsets,
    Salvages,
    Sink,
    SinkContext,
    TopicInfo,
    has_no_buffer,
    takes_bulk,
)
from barnabas.connect.errors import BadRecord, ConnectError, DataError, Unavailable
from barnabas.connect.records import Batch, Record
from barnabas.connect.runtime.bad_records import SAMPLE, BadRecords
from barnabas.connect.runtime.calls import Caller
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.connect.runtime.dead_members import MemberFile
from barnabas.connect.runtime.output_forms import commit_metadata
from barnabas.connect.runtime.pipeline import Failure, Pipeline, Recover, renamed_topic
from barnabas.connect.runtime.sink_membership import Membership
from barnabas.connect.runtime.task import PAUSED, RUNNING, TaskRunner
from barnabas.connect.runtime.topics import missing_text
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.sync import Admin, Consumer
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import Position, Verdict
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.secret_topics import is_webhooks

POLL_MS: Final = 100
TICK_MS: Final = 1000
RELIST_MS: Final = 10_000
BULK_RECORDS: Final = 5000
BULK_BYTES: Final = 4 << 20
BULK_TOPICS: Final = 500
"""A write takes no further batch once it has reached one of these limits.

The number of topics bounds the tables that one transaction locks.
"""
_CONSUMER: Final = {
    "allow.auto.create.topics": "false",
    "auto.offset.reset": "earliest",
    "gather.ms": "60",
    "isolation.level": "read_committed",
    "metadata.max.age.ms": "30000",
}
_REBALANCING: Final = (
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.STALE_MEMBER_EPOCH,
)
_COMMIT: Final = re.compile(r"time\.ms=([0-9]+) topic\.id=(\S*)")
_log = get_logger("barnabas.connect")


def sink_pipeline(spec: ConnectorSpec, recover: Recover) -> Pipeline:
    """Create the pipeline of converters and transforms for a sink's config."""
    restores = spec.config[microseconds.SETTING] == "restore"
    return Pipeline(spec.converters, spec.steps, recover, restores_micros=restores)


def needs_naming(topic: str, spec: ConnectorSpec) -> bool:
    """Whether `topics.regex` skips a topic, since it has passwords or is internal to Barnabas."""
    is_ours = topic.startswith("__barnabas_")  # Apache Kafka doesn't mark these as internal.
    return is_ours or is_webhooks(topic) or topic == spec.worker["config.storage.topic"]


class _Interrupted(Exception):
    """A long `put_all` ends early, because the task must stop, pause or attend to a rebalance."""


class SinkTask:
    """Runs a sink with at-least-once delivery.

    Delivery is exactly once if the sink stores the offsets together with its data.
    """

    _sink: Sink
    _consumer: Consumer[bytes, bytes]

    def __init__(self, runner: TaskRunner, spec: ConnectorSpec) -> None:
        self._runner, self._spec = runner, spec
        self._context = SinkContext(
            spec.name, runner.task_id, spec.worker.access, spec.client_settings, runner.stopping
        )
        runner.counters.context = self._context
        self._context.report = self._report
        self._bad = BadRecords(spec, self._context, runner.counters, self._is_kept, self._try_later)
        self._context.end_offset = self._end_offset
        self._context.next_offset = self._next_offset
        self._context.locate = self._locate
        self._context.timestamp_before = self._timestamp_before
        self._context.last_commit = self._last_commit
        self._context.subscribed = self._subscribed
        self._context.renamed = partial(renamed_topic, spec.steps)
        self._admin: Admin | None = None
        self._last_read: dict[TopicPartition, tuple[Sequence[int], Sequence[int | None]]] = {}
        """The offsets and timestamps of each partition's last batch."""
        self._tracked: set[TopicPartition] = set()
        """The partitions for which the sink has called `context.last_commit`.

        `_store_ends` keeps a second copy of their commits in the worker's offset store.
        """
        self._context.flush_reports = self._flush_reports
        self._pipeline = sink_pipeline(spec, self._bad.recover)
        self._call = Caller()
        self._connected = self._joined = self._sink_failed = False
        self._raw: list[Batch] = []
        """The batches being delivered, before decoding. Dead letters are copied from them."""
        self._read_back: Fetched | None = None
        """The batch that `_fetch` read last.

        It is cached because a sink often reports many records of one batch.
        """
        self._positions: dict[TopicPartition, int] = {}
        """For each partition, the offset after the last record that was passed to `put`."""
        self._committed: dict[TopicPartition, int] = {}
        self._first: dict[TopicPartition, int] = {}
        """The first offset that this run fetched from each partition."""
        self._committed_ms = self._ticked_ms = monotonic_ms()
        self._member = Membership(self._settings(), self._context.assignment, self._admin_client)
        self._context.check_assignment = self._member.check
        offsets = real_path(spec.worker["offset.storage.file.filename"])
        self._file = None if spec.worker.distributed else MemberFile(offsets, spec.sink_group)
        self._missing: frozenset[str] = frozenset()
        """The topics that are listed in `topics` but do not exist."""
        self._existing: list[str] = []
        self._unmatched_ms: int | None = None
        """While no topic matches `topics.regex`, when that was last checked."""

    def run(self) -> None:
        """See `Task`."""
        with self._call, ExitStack() as stack:
            stack.callback(self._bad.close)
            stack.callback(self._disconnect)
            self._sink = self._spec.new_task(self._context)
            stack.callback(self._stop_sink)
            self._call(self._sink.start, until=self._runner.stopping)
            self._policy = self._sink.change_policy()
            self._connect()
            self._find_missing_topics()
            try:
                self._loop()
                self._commit(self._context.assignment)
            except Exception as error:
                raise self._commit_after(error)  # noqa: B904 - it is `error`, or an earlier record's

    def abandon(self) -> None:
        """See `Task`."""
        self._disconnect()

    def _settings(self) -> dict[str, str]:
        return {
            **_CONSUMER,
            "client.id": f"connector-consumer-{self._spec.name}-{self._runner.task_id}",
            **self._spec.client_settings("consumer"),
            "group.id": self._spec.sink_group,
            "enable.auto.commit": "false",
        }

    def _connect(self) -> None:
        settings, config = self._settings(), self._spec.config
        self._limit = int(settings["max.poll.records"]) if "max.poll.records" in settings else None
        self._consumer = self._member.consumer = Consumer(settings, listener=self._member)
        self._connected = True
        self._runner.counters.client = self._consumer
        if self._file is not None:
            self._file.remove_dead_members(self._admin_client)
        self._consumer.subscribe(config["topics"] or config["topics.regex"])

    def _find_missing_topics(self) -> None:
        """Find the topics that don't exist yet, and name them in the status and the log.

        The sink does not fail because of them. It waits for them to be created.
        """
        config, runner = self._spec.config, self._runner
        self._existing = runner.services.list_topics(self._spec)
        self._missing = runner.counters.awaited = frozenset(config["topics"]) - set(self._existing)
        self._match(self._existing)
        self._check_missing_topics()
        self._set_running()
        if self._missing:
            text = missing_text(self._missing, self._existing)
            _log.warning("%s: %s The sink waits for it.", self._spec.name, text)
        elif self._unmatched_ms is not None:
            _log.warning("%s: no topic matches topics.regex yet.", self._spec.name)

    def _match(self, topics: Iterable[str]) -> None:
        pattern = self._spec.config["topics.regex"]
        is_matched = pattern is None or any(map(pattern.fullmatch, topics))
        self._unmatched_ms = None if is_matched else monotonic_ms()

    def _check_missing_topics(self) -> None:
        """Check whether the missing topics exist by now, and update the status.

        Raises `KafkaError` if a topic only seems to be missing because the user may not access it.
        """
        for topic in self._missing:
            try:
                self._consumer.partitions_for(topic)
            except KafkaError as error:
                if is_denial(error):
                    raise
            else:
                self._missing -= {topic}
                self._set_running()
        if self._unmatched_ms is None:
            return
        if self._context.assignment:
            self._unmatched_ms = None
        elif monotonic_ms() - self._unmatched_ms >= RELIST_MS:  # another task may have them all
            with suppress(AdminError, ClientError, KafkaError):
                self._match(self._admin_client().list_topics(timeout_ms=TICK_MS))
        self._set_running()

    def _set_running(self) -> None:
        unmatched = None if self._unmatched_ms is None else "No topic matches topics.regex yet."
        self._runner.set_state(RUNNING, missing_text(self._missing, self._existing) or unmatched)

    def _disconnect(self) -> None:
        self._member.closed = True
        if self._admin is not None:
            self._admin.close()
        if self._connected:
            self._consumer.close(finished=False)
        if self._file is not None:
            self._file.release()

    def _stop_sink(self) -> None:
        calls: list[Callable[[], object]] = [self._sink.stop]
        if self._context.assignment:
            calls.insert(0, partial(self._sink.close, sorted(self._context.assignment)))
        for method in calls:
            try:
                self._call(method)
            except Exception as error:
                text = self._spec.worker.secrets.describe(error).partition("\n")[0]
                _log.warning("%s: closing raised %s", self._spec.name, text)

    def _loop(self) -> None:
        runner, paused = self._runner, False
        while not runner.stopping.is_set():
            if runner.services.lease.stops_work and self._must_make_way():
                return
            if paused != runner.paused:
                paused = runner.paused
                self._commit(self._context.assignment)
                if paused:
                    runner.set_state(PAUSED)
                else:
                    self._set_running()
                self._pause(paused, self._context.assignment)
            arrived: list[Fetched] = []
            try:
                self._gather(arrived)
            finally:
                # The records before a damaged batch are delivered before its error ends the run.
                self._deliver(self._still_ours(arrived, paused))
            self._bad.keep(self._is_kept)
            runner.counters.waiting = not arrived and self._is_at_end()
            now = monotonic_ms()
            if now - self._ticked_ms >= TICK_MS and not paused and self._member.is_settled():
                self._ticked_ms = now
                self._in_sink(self._sink.tick)
                self._bad.check()
                self._show_progress()
                self._check_missing_topics()
            self._seek()
            if self._commit_is_due() and not self._member.rebalances:
                self._commit(self._context.assignment)
            if runner.drain_to and not self._member.rebalances:
                self._drain(runner.drain_to)

    def _must_make_way(self) -> bool:
        """Whether the worker's group is out of reach, although the consumer could leave its own."""
        with suppress(ClientError, KafkaError):
            if self._context.assignment and self._member.is_known_soon():
                self._consumer.committed(*self._context.assignment)
                return self._runner.services.lease.stops_work
        return False

    def _drain(self, ends: dict[TopicPartition, int]) -> None:
        """Once the task has read up to `ends`, empty the sink's buffers and remove its partitions."""
        context = self._context
        mine = [name for name in context.assignment if name in ends]
        if mine and all((self._next_offset(name) or 0) >= ends.get(name, 0) for name in mine):
            context.draining = True
            self._commit(context.assignment)
            context.draining = False
            for name in () if context.unfinished else mine:
                ends.pop(name, None)

    def _commit_is_due(self) -> bool:
        passed = monotonic_ms() - self._committed_ms
        interval: int = self._spec.worker["offset.flush.interval.ms"]
        return self._context.commit_requested or passed >= interval

    def _in_sink(self, method: Callable[..., Any], *arguments: object) -> Any:
        """Call one of the sink's methods, and note in `_sink_failed` whether it has raised."""
        self._sink_failed = True
        result = self._call(method, *arguments)
        self._sink_failed = False
        return result

    def _write(self, method: Callable[..., Any], *arguments: object) -> None:
        """Call a method that may write, and repeat it after `RetriableError`."""

        def attempt() -> None:
            self._member.check()
            self._in_sink(method, *arguments)

        self._runner.retrying(self._spec, attempt)

    def _gather(self, arrived: list[Fetched]) -> None:
        """Wait for a batch. For a `BulkSink`, add those that are ready, up to the limits."""
        records, size, topics = self._limit or BULK_RECORDS, BULK_BYTES, set[str]()
        while records > 0 and size > 0 and len(topics) < BULK_TOPICS:
            limit, wait_ms = self._limit and records, 0 if arrived else POLL_MS
            if (fetched := self._consumer.get_batch(limit, timeout_ms=wait_ms, merge=True)) is None:
                return
            arrived.append(fetched)
            if not takes_bulk(self._sink):
                return
            topics.add(fetched.topic)
            records -= len(fetched)
            headers = [data for each in fetched.headers for _, data in each]
            size -= sum(map(len, filter(None, fetched.keys + fetched.values + headers)))

    def _still_ours(self, arrived: list[Fetched], paused: bool) -> list[Fetched]:
        """Handle rebalances, and return the batches that may be delivered after them."""
        moved = self._rebalance(paused)
        firsts = {(each.topic, each.partition): each.offsets[0] for each in reversed(arrived)}
        for name, first in firsts.items():
            self._first.setdefault(name, first)
            if name in moved or paused:
                self._read_again(name, first, moved)
        return [
            each for each in arrived if not paused and (each.topic, each.partition) not in moved
        ]

    def _is_at_end(self) -> bool:
        with suppress(NotAssigned):
            lags = map(self._consumer.lag, self._context.assignment)
            return self._joined and all(lag == 0 for lag in lags)
        return False

    def _show_progress(self) -> None:
        with suppress(NotAssigned):
            lag = sum(self._consumer.lag(name) or 0 for name in self._context.assignment)
            done = self._runner.counters.records
            self._context.progress = done, done + lag

    def _pause(self, paused: bool, partitions: Iterable[TopicPartition]) -> None:
        for name in partitions:
            with suppress(NotAssigned):
                (self._consumer.pause if paused else self._consumer.resume)(name)

    def _rebalance(self, paused: bool) -> set[TopicPartition]:
        """Open and close partitions in the sink for the queued rebalance events.

        Return the partitions that those events named.
        """
        moved: set[TopicPartition] = set()
        while self._member.rebalances:
            what, partitions, done = self._member.rebalances.popleft()
            moved.update(partitions)
            try:
                if what == "assigned":
                    self._open(partitions, paused)
                else:
                    self._close(self._context.assignment & set(partitions), what == "revoked")
            finally:
                done.set()
        return moved

    def _open(self, partitions: list[TopicPartition], paused: bool) -> None:
        self._joined, counters = True, self._runner.counters
        counters.waiting = False
        self._member.joined()
        if self._file is not None:
            self._file.hold(self._member.member_id)
        if not self._spec.config["topics"]:
            left_out = {name for name in partitions if needs_naming(name[0], self._spec)}
            self._pause(True, left_out)
            partitions = [name for name in partitions if name not in left_out]
        counters.awaited -= {topic for topic, _ in partitions}
        self._context.assignment.update(partitions)
        if paused:
            self._pause(True, partitions)
        for topic in {topic for topic, _ in partitions}:
            count = len(self._consumer.partitions_for(topic))
            self._context.topics.setdefault(topic, TopicInfo(self._consumer.topic_id(topic), count))
            self._check_topic(topic)
            self._context.topics[topic] = self._context.topics[topic]._replace(partitions=count)
        if partitions:
            self._context.seek(self._in_sink(self._sink.open, partitions) or {})
            self._seek()

    def _check_topic(self, topic: str) -> None:
        """Restart the task if `topic` has been deleted and created again.

        The sink's offsets and buffers belong to the old topic, so they must not be used for the new
        one.
        """
        if self._is_recreated(topic):
            raise Unavailable(f"the topic {topic} was deleted and created again")

    def _is_recreated(self, topic: str) -> bool:
        known, today = self._context.topic_id(topic), self._consumer.topic_id(topic)
        return None not in (known, today) and known != today

    def _subscribed(self) -> list[str]:
        pattern, existing = self._spec.config["topics.regex"], self._runner.services.list_topics
        return list(filter(pattern.fullmatch, existing(self._spec))) if pattern else []

    def _end_offset(self, name: TopicPartition) -> int | None:
        return self._consumer.end_offsets(name).get(name)

    def _next_offset(self, name: TopicPartition) -> int | None:
        with suppress(NotAssigned):
            return self._consumer.position(name)
        return None

    def _admin_client(self) -> Admin:
        if self._admin is None:
            self._admin = Admin(connection_settings(self._spec.client_settings("consumer")))
        return self._admin

    def _locate(self, topic: str, position: Position) -> Verdict:
        return locate_blocking(self._admin_client(), topic, position)

    def _timestamp_before(self, name: TopicPartition, offset: int) -> int | None:
        offsets, timestamps = self._last_read.get(name, ((), ()))
        at = bisect_left(offsets, offset - 1)
        return timestamps[at] if at < len(offsets) and offsets[at] == offset - 1 else None

    def _last_commit(self, name: TopicPartition) -> Position | None:
        """Return a partition's newest commit, from the consumer group or the offset store."""
        self._tracked.add(name)
        known = [
            Position(at["topic_id"], name[1], at["end"], at["timestamp_ms"], at["valid_ms"])
            for key, at in self._runner.services.read_ends()
            if at and key == _end_key(name)
        ]
        stored = self._consumer.committed(name).get(name)
        if stored is not None and (found := _COMMIT.search(stored.metadata or "")):
            known.append(Position(found[2] or None, name[1], stored.offset, valid_ms=int(found[1])))
        return max(known, key=lambda each: each.valid_ms or 0, default=None)

    def _store_ends(self, committed: Mapping[TopicPartition, int]) -> None:
        """Also save the commits of the `_tracked` partitions in the worker's offset store.

        That copy survives a reset of the consumer group. If the store is a file, it also survives a
        rollback of the cluster.
        """
        ends = []
        for name in self._tracked & committed.keys() & self._last_read.keys():
            end = min(committed[name], self._last_read[name][0][-1] + 1)
            at = self._context.position(name, end)
            times = {"timestamp_ms": at.timestamp_ms, "valid_ms": wall_ms()}
            ends.append((_end_key(name), {"end": end, "topic_id": at.history, **times}))
        if ends:
            # A sink must be able to run without a writable offsets file.
            with suppress(ConnectError):
                self._runner.services.write_ends(ends)

    def _with_metadata(self, name: TopicPartition, offset: int) -> OffsetAndMetadata:
        topic_id = self._context.topic_id(name[0]) or ""
        text = f"{commit_metadata(self._spec)} time.ms={wall_ms()} topic.id={topic_id}"
        return OffsetAndMetadata(offset, text.lstrip())

    def _try_later(self, record: Record, failure: Failure) -> list[bool]:
        """Return whether each of the next records passes the converters and transforms.

        The result is empty if the sink's `put` has failed, because trying that would store them.
        """
        name, offset, passed = record.origin, record.offset, list[bool]()
        if name is None or offset is None or failure.stage == "TASK_PUT":
            return passed
        with suppress(ClientError, KafkaError), self._reader(name, offset + 1) as consumer:
            end = min(consumer.end_offsets(name).get(name) or 0, offset + 1 + SAMPLE)
            for _ in range(SAMPLE):
                if (consumer.position(name) or 0) >= end or self._runner.stopping.is_set():
                    break
                if fetched := consumer.get_batch(SAMPLE, timeout_ms=POLL_MS):
                    passed += self._pipeline.trials(_batch_of(fetched))
        return passed

    @contextmanager
    def _reader(self, name: TopicPartition, offset: int) -> Iterator[Consumer[bytes, bytes]]:
        """Open a consumer outside the group, at this offset."""
        settings = self._spec.client_settings("consumer")
        settings = {k: v for k, v in settings.items() if not k.startswith("group.")}
        with Consumer({**settings, "auto.offset.reset": "earliest"}) as consumer:
            consumer.assign({name: offset})
            yield consumer

    def _close(self, partitions: set[TopicPartition], commit: bool) -> None:
        if not partitions:
            return
        if commit:
            self._commit(partitions)
        self._context.assignment -= partitions
        for topic in self._context.topics.keys() - {topic for topic, _ in self._context.assignment}:
            del self._context.topics[topic]
        for name in partitions:
            self._bad.drop(name)
            self._positions.pop(name, None)
            self._committed.pop(name, None)
            self._last_read.pop(name, None)
        self._in_sink(self._sink.close, sorted(partitions))

    def _read_again(self, name: TopicPartition, first: int, moved: set[TopicPartition]) -> None:
        """Seek back, so that a batch that was fetched but not delivered is fetched again.

        If the partition has just been reassigned, the batch may date from before the rebalance.
        Seek to the position at which the new assignment starts instead.
        """
        if name not in self._context.assignment:
            return
        if name in moved:
            stored = self._consumer.committed(name).get(name)
            first = self._positions.get(name, stored.offset if stored else self._first[name])
        with suppress(NotAssigned):
            self._consumer.seek(name, first)

    def _seek(self) -> None:
        while self._context.seeks:
            name, offset = self._context.seeks.popitem()
            if name in self._context.assignment:
                with suppress(NotAssigned):
                    self._consumer.seek(name, offset)
                self._positions[name] = offset
                self._bad.drop(name, offset)

    def _is_kept(self, record: Record) -> bool:
        """Whether the task is past a bad record, or may be without knowing it.

        A sink with its own `open` may store offsets in a `put` that then fails, and resume there.
        """
        stores = type(self._sink).open is not Sink.open and not takes_bulk(self._sink)
        if record.origin is None or (stores and self._bad.tolerant):
            return True
        return (record.offset or 0) < self._positions.get(record.origin, 0)

    def _deliver(self, arrived: list[Fetched]) -> None:
        """Pass the records to the sink, up to the first one that ends the run."""
        is_bulk = takes_bulk(self._sink)
        held: list[Batch] = []
        ends: dict[TopicPartition, int] = {}
        self._raw = [] if arrived else self._raw[-1:]
        failure = None
        try:
            for run in _runs(arrived):
                name, end = (run[0].topic, run[0].partition), run[-1].next_offset
                batches, bad = self._decode(name, run)
                for batch in batches:
                    parts, refused = self._changes(batch)
                    for part in parts:
                        if is_bulk:
                            held.append(part)
                            continue
                        self._put(name, part)
                    self._runner.counters.records += 0 if is_bulk else len(batch)
                    if name in self._context.seeks and not is_bulk:
                        return
                    if refused is not None:
                        raise refused
                if bad is not None:
                    raise bad
                ends[name] = end
        except Exception as error:
            failure = error
        # The records before an error are written first. If that is interrupted, the error is
        # dropped, because its record is read again.
        if not held or self._put_all(held, arrived):
            self._positions |= ends
            if failure is not None:
                raise failure

    def _changes(self, batch: Batch) -> tuple[list[Batch], ConnectError | None]:
        return self._policy.until_error(batch, self._context) if self._policy else ([batch], None)

    def _put(self, name: TopicPartition, batch: Batch) -> None:
        try:
            self._write(self._sink.put, batch)
        except BadRecord as bad:
            if bad.origin == name:  # the sink has taken the records before it
                self._runner.counters.records += bisect_left(batch.offsets, bad.offset or 0)
            raise
        self._positions[name] = batch.offsets[-1] + 1

    def _put_all(self, batches: list[Batch], arrived: list[Fetched]) -> bool:
        """Write to a `BulkSink`. Return False if that was interrupted, and the rest comes again."""
        sink = self._sink
        assert isinstance(sink, BulkSink)
        sink.between_writes = partial(self._between_writes, monotonic_ms())
        sink.may_check = self._member.is_known_soon
        try:
            self._write(sink.put_all, batches)
        except Exception as error:
            written = sink.offsets_written()
            self._positions |= written
            done = (bisect_left(b.offsets, written.get(b.origin, 0)) for b in batches if b.origin)
            self._runner.counters.records += sum(done)
            if not isinstance(error, _Interrupted):
                raise
            self._sink_failed = False
            firsts = {(each.topic, each.partition): each.offsets[0] for each in reversed(arrived)}
            self._context.seek({**firsts, **written})
            self._seek()
            return False
        self._positions |= {each.origin: each.offsets[-1] + 1 for each in batches if each.origin}
        self._runner.counters.records += sum(map(len, batches))
        return True

    def _between_writes(self, began_ms: int, waits: bool) -> None:
        """See `BulkSink.between_writes`."""
        assert isinstance(self._sink, BulkSink)
        is_long = waits or monotonic_ms() - began_ms >= TICK_MS
        runner = self._runner
        if is_long and (runner.stopping.is_set() or runner.paused or not self._member.is_settled()):
            raise _Interrupted
        self._member.check(early=True)
        if waits or (is_long and self._commit_is_due()):
            self._positions |= self._sink.offsets_written()
            self._commit(self._context.assignment)
            self._sink_failed = True  # until `put_all` returns

    def _decode(
        self, name: TopicPartition, run: list[Fetched]
    ) -> tuple[list[Batch], DataError | None]:
        if not self._raw or self._raw[-1].topic != name[0]:
            self._check_topic(name[0])
            self._runner.services.topic_used(name[0])
        self._raw.append(raw := _batch_of(*run))
        self._last_read[name] = raw.offsets, raw.timestamps or ()
        return self._pipeline.decode(raw)

    def _report(self, record: Record, error: Exception) -> None:
        """Handle a bad record that the sink reports.

        The dead-letter topic gets the original bytes. If they are not in a current batch, they
        are fetched from Kafka again.
        """
        original = None
        for raw in self._raw:
            if raw.origin == record.origin and record.offset in raw.offsets:
                original = raw.record(raw.offsets.index(record.offset))
        if original is None and self._spec.config["errors.deadletterqueue.topic.name"]:
            original = self._fetch(record)
        self._bad.handle(original or record, Failure("TASK_PUT", self._sink, error))

    def _flush_reports(self) -> None:
        self._bad.keep(lambda _: self._bad.tolerant)  # the sink is about to store its own offsets
        self._bad.flush()

    def _fetch(self, record: Record) -> Record | None:
        """Fetch the original bytes of `record` from Kafka. Return None if they are gone."""
        if record.origin is None or record.offset is None:
            return None
        last = self._read_back
        if (
            last is None
            or (last.topic, last.partition) != record.origin
            or not last.offsets[0] <= record.offset < last.next_offset
        ):
            with self._reader(record.origin, record.offset) as consumer:
                last = self._read_back = consumer.get_batch(timeout_ms=30_000)
        if last is None or (at := last.index(record.offset)) == len(last):
            return None
        if last.offsets[at] != record.offset:  # compaction has removed the record
            return None
        return record.replace(key=last.keys[at], value=last.values[at], headers=last.headers[at])

    def _commit_after(self, error: Exception) -> Exception:
        """Commit what is known to be written, and return the error with which the run ends.

        That is `error`, unless it names a record and an earlier one turns out to be bad or can't be
        written. A user who moves the offset past the record that is named must not lose any other.
        """
        # Tell the sink that it is stopping, because some write their buffers only then. Use a new
        # event, since setting the runner's would prevent a restart.
        self._context.stopping = threading.Event()
        self._context.stopping.set()
        while True:
            bad = error if isinstance(error, BadRecord) else None
            try:
                self._seek()
                if not self._sink_failed or has_no_buffer(self._sink):
                    self._commit(self._context.assignment)
                elif isinstance(self._sink, Salvages):
                    self._member.check()
                    self._store(self._sink.salvage_offsets(dict(self._positions), bad))
            except BadRecord as earlier:
                if bad is None or (earlier.origin, earlier.offset) != (bad.origin, bad.offset):
                    error = earlier
                    continue
            except Exception as failure:
                if bad is not None:
                    return failure
                text = self._spec.worker.secrets.describe(failure).partition("\n")[0]
                _log.info("%s: the last commit failed: %s", self._spec.name, text)
            if bad is not None and not self._runner.stopping.is_set():  # or the failure comes again
                named = bad.origin, bad.offset
                self._bad.keep(lambda each: (each.origin, each.offset) == named)  # noqa: B023
                self._bad.flush()
            return error

    def _commit(self, partitions: set[TopicPartition]) -> None:
        self._committed_ms, self._context.commit_requested = monotonic_ms(), False
        if self._member.closed or all(
            self._positions.get(name) == self._committed.get(name) for name in partitions
        ):
            return
        self._write(self._sink.flush)
        safe = self._in_sink(self._sink.pre_commit, dict(self._positions)) or {}
        self._store({name: at for name, at in safe.items() if at <= self._positions.get(name, -1)})

    def _store(self, safe: Offsets) -> None:
        self._bad.keep(self._is_kept)
        self._bad.flush()
        offsets = {
            name: offset
            for name, offset in safe.items()
            if offset != self._committed.get(name)
            and name in self._context.assignment
            and not self._is_recreated(name[0])
        }
        if not offsets:
            return
        try:
            self._consumer.commit({n: self._with_metadata(n, at) for n, at in offsets.items()})
        except (CommitRefused, KafkaError) as error:
            if isinstance(error, KafkaError) and error.code not in _REBALANCING:
                raise
            _log.info("%s: a rebalance came before the commit: %s", self._spec.name, error)
        else:
            self._committed |= offsets
            self._store_ends(offsets)


def _runs(arrived: list[Fetched]) -> list[list[Fetched]]:
    """Group batches by topic and partition, because a batch costs as much as several rows.

    Offsets that go back, as after a topic's rollback, start a new run so that the sink notices.
    """
    topics: dict[str, list[list[Fetched]]] = {}
    last: dict[TopicPartition, list[Fetched]] = {}
    for each in arrived:
        name = each.topic, each.partition
        if name not in last or each.offsets[0] < last[name][-1].next_offset:
            last[name] = []
            topics.setdefault(each.topic, []).append(last[name])
        last[name].append(each)
    return [run for runs in topics.values() for run in runs]


def _batch_of(fetched: Fetched, *more: Fetched) -> Batch:
    keys, values, headers = fetched.keys, fetched.values, fetched.headers
    offsets, timestamps = fetched.offsets, fetched.timestamps
    for each in more:  # Nothing else reads these lists, so they are extended in place.
        keys += each.keys
        values += each.values
        headers += each.headers
        offsets += each.offsets
        timestamps += each.timestamps
    return Batch(
        fetched.topic,
        values,
        keys=None if keys.count(None) == len(keys) else keys,
        headers=headers if any(headers) else None,
        timestamps=timestamps,
        partition=fetched.partition,
        offsets=offsets,
        origin=(fetched.topic, fetched.partition),
    )


def _end_key(name: TopicPartition) -> dict[str, str | int]:
    return {"topic": name[0], "partition": name[1]}
