"""Test connectors and transforms without a worker or a broker.

Configs are validated, and transforms and converters run, as they would in a worker.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Self, cast

from barnabas.connect.changes import ChangePolicy
from barnabas.connect.config import as_text
from barnabas.connect.connector import (
    SinkContext,
    SourceContext,
    SourceOffsets,
    TopicInfo,
    position_key,
)
from barnabas.connect.plugins import Plugins, plugin_of
from barnabas.connect.records import Position, Record, batched
from barnabas.connect.runtime.calls import Caller
from barnabas.connect.runtime.connector_config import ConnectorSpec, load
from barnabas.connect.runtime.pipeline import (
    Failure,
    Pipeline,
    apply_steps,
    as_batches,
    renamed_topic,
)
from barnabas.connect.runtime.source_task import positions_of, routed_topic
from barnabas.connect.runtime.supervisor import task_configs
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.wire import lineage
from barnabas.wire.lineage import Departure, Lineage, Point
from barnabas.wire.partitions import TopicPartition

__all__ = ["SinkHarness", "SourceHarness", "apply_transforms"]


def _texts(config: Mapping[str, object] | None) -> dict[str, str]:
    return {key: as_text(value) for key, value in (config or {}).items()}


def _raise(_record: Record, failure: Failure, _again: object) -> None:
    raise failure.error


def _transformed(spec: ConnectorSpec, records: Iterable[Record]) -> list[Record]:
    try:
        results = [apply_steps(spec.steps, record.replace()) for record in records]
    except Failure as failure:
        raise failure.error from None
    return [record for record in results if record is not None]


def apply_transforms(
    config: Mapping[str, object], records: Iterable[Record], *, plugins: Iterable[Any] = ()
) -> list[Record]:
    """Run the `transforms` and `predicates` of a config, and return the records that remain.

    Args:
        config: The settings, as in a connector's config.
        records: The input, which is not changed.
        plugins: Your own transforms and predicates.

    Raises:
        ConfigError: The config is invalid.
        DataError: A transform refused a record.

    Example:
        config = {"transforms": "t", "transforms.t.type": "HoistField$Value"}
        [record] = apply_transforms(config | {"transforms.t.field": "n"}, [Record("t", 1)])
        assert record.value == {"n": 1}
    """
    raw = {"name": "test", "connector.class": "FileStreamSink", "topics": "test", **_texts(config)}
    spec = load(raw, WorkerConfig({}), Plugins(extra=plugins), validate=True)
    return _transformed(spec.checked(), records)


class _Harness:
    """Runs one task of a connector. Use it in a `with` block."""

    task: Any
    """The instance of the connector's class."""

    def __init__(
        self,
        connector: type | str,
        config: Mapping[str, object] | None = None,
        *,
        worker: Mapping[str, object] | None = None,
        plugins: Iterable[Any] = (),
        task_id: int = 0,
    ) -> None:
        """Validate the config. The task starts in the `with` block.

        Args:
            connector: A class, or the name of one.
            config: The connector's settings.
            worker: The worker's settings.
            plugins: Your own converters, transforms and predicates.
            task_id: Which of the connector's tasks to run.

        Raises:
            ConfigError: The config is invalid.
        """
        extra = [*plugins] if isinstance(connector, str) else [*plugins, connector]
        name = connector if isinstance(connector, str) else plugin_of(connector).name
        raw = {"name": "test", "connector.class": name, **_texts(config)}
        if isinstance(self, SinkHarness) and "topics.regex" not in raw:
            raw.setdefault("topics", "test")
        known = WorkerConfig(_texts(worker)), Plugins(extra=extra)
        self.task_configs = task_configs(load(raw, *known, validate=True).checked())
        self._spec = load(self.task_configs[task_id], *known).checked()
        self._task_id = task_id
        self.reported: list[tuple[Record, Exception]] = []
        """The bad records that the task has reported, regardless of `errors.tolerance`."""

    def __enter__(self) -> Self:
        self._call = Caller()
        spec = self._spec
        context = self._context(spec.name, self._task_id, spec.worker.access, spec.client_settings)
        context.report = lambda record, error: self.reported.append((record, error))
        self.task = spec.new_task(context)
        try:
            self._call(self.task.start)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with self._call:
            self.task.context.stopping.set()
            self._call(self.task.stop)

    def restart(self) -> None:
        """Stop the task without a commit, as a crash would, and start a new one."""
        self.__exit__()
        self.__enter__()

    def _context(self, *arguments: Any) -> Any:
        raise NotImplementedError


class SourceHarness(_Harness):
    """Runs a source task in a test.

    To start from stored offsets, set `offsets` before entering the `with` block.

    Example:
        with SourceHarness(Counter) as source:
            assert [record.value for record in source.poll()] == [1]
            source.commit()
            source.restart()
            assert [record.value for record in source.poll()] == [2]
    """

    offsets: SourceOffsets = ()

    def _context(self, *arguments: Any) -> SourceContext:
        self._polled: dict[Any, Any] = {}
        context = SourceContext(*arguments)
        context.stored = {position_key(pair[0]): pair for pair in self.offsets}
        context.store = self._store
        context.topic_of = lambda record: routed_topic(self._spec.steps, record)
        return context

    def _store(self, partition: Position, offset: Position) -> None:
        self.task.context.stored[position_key(partition)] = dict(partition), dict(offset)
        self.offsets = self.task.context.offsets()

    def poll(self) -> list[Record]:
        """Poll once and return the transformed records. Raises if a converter refuses a record."""
        batches = as_batches(self._call(self.task.poll))
        self._polled |= positions_of(batches)
        records = _transformed(self._spec, (record for batch in batches for record in batch))
        Pipeline(self._spec.converters, (), _raise).encode(batched(records))
        return records

    def read(self) -> list[Record]:
        """Poll until there are no more records and no backlog, and return all the records."""
        records: list[Record] = []
        while (more := self.poll()) or self.task.context.backlog:
            records += more
        return records

    def commit(self) -> SourceOffsets:
        """Store the polled offsets, call the task's `commit`, and return all stored offsets."""
        polled, self._polled = self._polled, {}
        self.task.context.stored |= polled
        self.offsets = cast("SourceOffsets", self.task.context.offsets())
        if polled:
            self._call(self.task.commit, list(polled.values()))
        return self.offsets


class SinkHarness(_Harness):
    """Runs a sink task in a test.

    The harness keeps the records that you `put`, and `restart` delivers the uncommitted ones again.
    It takes the same `arguments` and `options` as `SourceHarness`.

    Example:
        with SinkHarness(Printer, {"topics": "orders"}) as sink:
            sink.put(["tea", "milk"])
            assert sink.commit() == {("orders", 0): 2}
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.committed: dict[TopicPartition, int] = {}
        self.topic_ids: dict[str, str] = {}
        """The id of each topic. A topic that is not listed uses its name as its id."""
        self._logs: dict[TopicPartition, list[Record]] = {}
        self._departures: list[Departure] = []
        self._committed_ids: dict[TopicPartition, str | None] = {}

    def _context(self, *arguments: Any) -> SinkContext:
        self._positions: dict[TopicPartition, int] = {}
        context = SinkContext(*arguments)
        context.last_commit = lambda name: lineage.Position(
            self._committed_ids.get(name), name[1], self.committed.get(name, 0)
        )
        context.subscribed = lambda: sorted({topic for topic, _ in self._logs})
        context.renamed = lambda record: renamed_topic(self._spec.steps, record)
        self._policy: ChangePolicy | None = None
        if self._departures:
            known = Lineage(self._departures)
            context.locate = lambda topic, at: known.locate(at, self.topic_ids.get(topic, topic))
        return context

    def put(self, items: Iterable[Any], *, topic: str | None = None, partition: int = 0) -> None:
        """Append records to their partitions, and deliver them.

        Args:
            items: Records, or plain values.
            topic: The topic for plain values. By default, the first in the config's `topics`.
            partition: The partition for items that don't specify one.
        """
        topic = topic or next(iter(self._spec.config["topics"]), "test")
        for item in items:
            record = item.replace() if isinstance(item, Record) else Record(topic, item)
            record.partition = partition if record.partition is None else record.partition
            record.origin = record.topic, record.partition
            log = self._logs.setdefault(record.origin, [])
            record.offset = len(log)
            log.append(record)
        self._deliver()

    def _deliver(self) -> None:
        context = self.task.context
        policy = self._policy = self._policy or self.task.change_policy()
        if new := sorted(self._logs.keys() - context.assignment):
            context.assignment.update(new)
            for topic, _ in new:
                count = sum(name == topic for name, _ in self._logs)
                context.topics[topic] = TopicInfo(self.topic_ids.get(topic, topic), count)
            self._positions |= {name: self.committed.get(name, 0) for name in new}
            context.seek(self._call(self.task.open, new) or {})
        self._positions |= {k: v for k, v in context.seeks.items() if k in self._logs}
        context.seeks.clear()
        for name, log in self._logs.items():
            records = _transformed(self._spec, log[self._positions[name] :])
            for batch in batched(records, merge_nulls=True):
                for part in policy.apply(batch, context) if policy else [batch]:
                    self._call(self.task.put, part)
            self._positions[name] = max(len(log), self._positions[name])

    def tick(self) -> None:
        """Call the task's `tick`."""
        self._call(self.task.tick)

    def commit(self) -> dict[TopicPartition, int]:
        """Flush, commit what the task's `pre_commit` allows, and return all committed offsets."""
        self._call(self.task.flush)
        self.committed |= self._call(self.task.pre_commit, dict(self._positions)) or {}
        self._committed_ids |= {n: self.task.context.topic_id(n[0]) for n in self.committed}
        return dict(self.committed)

    def restart(self) -> None:
        """Stop the task without a commit, start a new one, and deliver the uncommitted records."""
        super().restart()
        self._deliver()

    def recreate_topic(self, topic: str) -> None:
        """Replace `topic` by an empty one without committed offsets, and restart the task."""
        self._logs = {name: log for name, log in self._logs.items() if name[0] != topic}
        self.committed = {name: at for name, at in self.committed.items() if name[0] != topic}
        self._committed_ids = {n: id_ for n, id_ in self._committed_ids.items() if n[0] != topic}
        self.topic_ids[topic] = self.topic_ids.get(topic, topic) + "+"
        self.restart()

    def restore_topic(self, topic: str, end: int) -> None:
        """Restore `topic` from a backup whose partitions stop at offset `end`, and restart the task."""
        points = []
        for partition in range(1 + max(number for name, number in self._logs if name == topic)):
            log = self._logs.get(name := (topic, partition), [])
            del log[end:]
            self.committed[name] = min(self.committed.get(name, 0), len(log))
            points.append(Point(len(log), len(log)))
        parent = self.topic_ids.get(topic, topic)
        self.topic_ids[topic] = parent + "+"
        self._departures.append(Departure(parent + "+", parent, 0, tuple(points)))
        self.restart()
