"""The base class of the change capture sources, which tracks a task's offset.

A task first reads a snapshot of the tables, if one is due, and then streams changes from the
database's log. It has one source partition. The offset of that partition holds everything that a
restart needs, including the log position and the queue of incremental snapshots.

Events carry no offsets. An offset reaches the worker in one of two ways:

- `_checkpoint` returns an empty batch that ends a poll. The worker stores its offset only once the
  records before it are in Kafka, so a stored offset never covers an unsent change.
- `_store` writes an offset immediately. It may be used only while no polled record is uncommitted:
  at the start, or when the log has advanced without any captured change.
"""

from abc import abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from functools import cache, partial
from typing import Any

from barnabas.connect.config import Config
from barnabas.connect.connector import Source
from barnabas.connect.connectors.capture.jobs import Jobs
from barnabas.connect.connectors.capture.large_offsets import LargeField
from barnabas.connect.connectors.capture.notices import (
    Notices,
    heartbeat_topic,
    joined,
    transaction_topic,
)
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.capture.signal_topic import SignalTopic
from barnabas.connect.forms import Capture
from barnabas.connect.records import Batch, Position


class CaptureSource(Source):
    """A source with a single offset. A subclass calls `_load` first in `start`."""

    _partition: dict[str, Any]
    _offset: Position
    """The last offset that was handed to the worker, with records or by `_store`."""

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`. A setting that comes from a secret is taken to turn its records on."""
        topics = [joined(config, config["topic.prefix"], "") + "*"]
        if config.get("provide.transaction.metadata", True):
            topics.append(transaction_topic(config))
        if config.get("heartbeat.interval.ms", 1) and Capture(config).heartbeats_and_messages:
            topics.append(heartbeat_topic(config))
        return topics

    def _load(self, *fields: str) -> None:
        """Read the offset. `fields` are the subclass's own fields that may outgrow a record."""
        config, context = self.config, self.context
        self._resources, self._partition = ExitStack(), {"server": config["topic.prefix"]}
        self._mode: str = config["snapshot.mode"]
        self._warn = cache(partial(context.log.warning, "%s"))
        self._offset = context.offset(self._partition) or {}
        names = (*fields, "incremental", "counts", "columns", "lacking")
        self._large = {name: LargeField(context, self._partition, name) for name in names}
        seen, has_run = (
            self._large["columns"].load(),
            not {"lsn", "lsn_commit", "pos"}.isdisjoint(self._offset),
        )
        self._selection = Protection(config, context.log, seen, has_run=has_run)
        self._jobs = Jobs(self._large["incremental"].load())
        self._notices = Notices(config, self._large["counts"].load())
        self._signals: SignalTopic | None = None
        if "kafka" in config["signal.enabled.channels"]:
            stored = self._offset.get("signals")
            self._signals = SignalTopic(config, context, stored, self._resources)

    def _state(self, **texts: str | None) -> dict[str, Any]:
        """Return the offset's fields beside the log position. `texts` has the subclass's own."""
        texts["incremental"], texts["counts"] = self._jobs.dump(), self._notices.dump()
        texts["columns"] = self._selection.dump()
        state = {name: self._large[name].dump(text) for name, text in texts.items()}
        state["signals"] = self._signals.dump() if self._signals else None
        return {name: text for name, text in state.items() if text is not None}

    @abstractmethod
    def _position(self) -> dict[str, Any]:
        """Return the offset that covers all records polled so far."""

    def _checkpoint(self) -> Batch:
        """Return the empty batch that ends a poll and carries the current offset.

        The worker stores that offset after the poll's records.
        """
        self._offset = self._position()
        return Batch("", [], source_partition=self._partition, source_offset=self._offset)

    def _store(self, offset: Position) -> None:
        self.context.store(self._partition, offset)
        self._offset = offset
