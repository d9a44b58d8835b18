"""The queue of one input partition. Records are deserialized a chunk at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any, Final

from barnabas.records.record import Headers
from barnabas.serialization.base import Context, Part
from barnabas.topology.batches import InputBatch
from barnabas.topology.config import TaskConfig
from barnabas.topology.engine.task import Row
from barnabas.topology.graph import SourceNode, Step
from barnabas.topology.serdes import bind

CHUNK: Final = 500


class InputQueue:
    """A row with a negative timestamp is not to be processed. Its value is the error, if any."""

    def __init__(
        self, topic: str, node: SourceNode, step: Step, config: TaskConfig, deferred: frozenset[str]
    ) -> None:
        self.topic = topic
        self.node = node.name
        self.step = step
        self.deferred = deferred
        """The async and batch steps downstream."""
        self.rows: deque[Row] = deque()
        self.position: int | None = None
        self._codecs = {
            "key": bind(node.key, config, topic, "key"),
            "value": bind(node.value, config, topic, "value"),
        }
        default = None if node.writer else config.default_timestamp_extractor
        self._extractor = node.timestamp_extractor or default
        self._batches: deque[InputBatch] = deque()
        self._taken = 0
        self._waiting = 0

    def __len__(self) -> int:
        return len(self.rows) + self._waiting

    def add(self, batch: InputBatch) -> None:
        """Queue a batch."""
        if count := len(batch.offsets):
            self._batches.append(batch)
            self._waiting += count

    def fill(self) -> bool:
        """Have rows ready, if there are any records."""
        if self.rows or not self._batches:
            return bool(self.rows)
        batch, span = self._batches[0], slice(self._taken, self._taken + CHUNK)
        offsets, times, headers = batch.offsets[span], batch.timestamps[span], batch.headers[span]
        keys, values = batch.keys[span], batch.values[span]
        self._waiting -= len(offsets)
        self._taken += len(offsets)
        if self._taken == len(batch.offsets):
            self._batches.popleft()
            self._taken = 0
        columns: Sequence[Sequence[Any]]
        try:
            columns = self._decoded(keys, values, times, headers)
        except Exception:
            each = map(self._decoded_one, keys, values, times, headers)
            columns = list(zip(*each, strict=True))
        keys_, values_, times_ = columns
        self.rows.extend(
            zip(offsets, keys_, values_, times_, headers, keys, values, times, strict=True)
        )
        return True

    def _decoded_one(
        self, key: bytes | None, value: bytes | None, time: int, headers: Headers
    ) -> Sequence[Any]:
        try:
            return [column[0] for column in self._decoded([key], [value], [time], [headers])]
        except Exception as error:
            return None, error, -1

    def _decoded(
        self,
        raw_keys: Sequence[bytes | None],
        raw_values: Sequence[bytes | None],
        times: Sequence[int],
        headers: Sequence[Headers],
    ) -> tuple[list[Any], list[Any], Sequence[int]]:
        keys, values = (
            self._column("key", raw_keys, headers),
            self._column("value", raw_values, headers),
        )
        if self._extractor is None:
            if min(times) < 0:
                raise ValueError("The record has no timestamp. Set a timestamp_extractor")
            return keys, values, times
        times = list(map(self._extractor, keys, values, times))
        for index, time in enumerate(times):
            if not isinstance(time, int) or time >= 2**62:
                raise TypeError(f"A timestamp extractor must return int milliseconds, not {time!r}")
            if time < 0:
                values[index] = None
        return keys, values, times

    def _column(
        self, part: Part, column: Sequence[bytes | None], headers: Sequence[Headers]
    ) -> list[Any]:
        codec = self._codecs[part]
        if codec.serde is not None and any(headers):
            return [
                None
                if data is None
                else codec.serde.deserialize(data, Context(self.topic, part, h))
                for data, h in zip(column, headers, strict=True)
            ]
        decode = codec.decode
        return [None if data is None else decode(data) for data in column]
