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

from __future__ import annotations

from abc import abstractmethod
from typing import Any

from barnabas.connect.connector import Source
from barnabas.connect.records import Batch, Position


class CaptureSource(Source):
    """A source with a single offset. A subclass sets `_partition` and `_offset` in `start`."""

    _partition: dict[str, Any]
    _offset: Position
    """The last offset that was handed to the worker, with records or by `_store`."""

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
