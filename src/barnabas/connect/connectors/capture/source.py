"""What the change capture sources share: one source partition, whose offset they keep track of."""

from __future__ import annotations

from abc import abstractmethod
from typing import Any

from barnabas.connect.connector import Source
from barnabas.connect.records import Batch, Position


class CaptureSource(Source):
    """A subclass sets `_partition` and `_offset` in its `start`."""

    _partition: dict[str, Any]
    _offset: Position
    """The last offset that was handed to the worker, with records or by `_store`."""

    @abstractmethod
    def _position(self) -> dict[str, Any]:
        """The offset that covers all records polled so far."""

    def _checkpoint(self) -> Batch:
        """An empty batch that ends a poll. The worker stores its offset after the poll's records."""
        self._offset = self._position()
        return Batch("", [], source_partition=self._partition, source_offset=self._offset)

    def _store(self, offset: Position) -> None:
        self.context.store(self._partition, offset)
        self._offset = offset
