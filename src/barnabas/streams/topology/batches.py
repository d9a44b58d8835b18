"""A task's interface to the runtime: input batches, output batches and pending async calls."""

import heapq
from asyncio import CancelledError, current_task
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from numbers import Integral
from typing import Any, Protocol, TypeAlias

from barnabas.records.record import Headers
from barnabas.streams.topology.errors import as_failure

Turn: TypeAlias = tuple[int, ...]
"""A record's place in the order that it would have if no step deferred records.

Each deferring step adds a number, so the results of one record keep their order among themselves.
"""
Route: TypeAlias = bytes | int | Callable[[int], int | Iterable[int] | None]
"""Chooses a record's partition when the hash of its key should not.

It is bytes to hash instead of the key, a partition number, or a function of the partition count.
"""


class InputBatch(Protocol):
    """Records of one partition as columns. The consumer's `Batch` is one."""

    @property
    def topic(self) -> str: ...
    @property
    def partition(self) -> int: ...
    @property
    def offsets(self) -> Sequence[int]: ...
    @property
    def timestamps(self) -> Sequence[int]: ...
    @property
    def keys(self) -> Sequence[bytes | None]: ...
    @property
    def values(self) -> Sequence[bytes | None]: ...
    @property
    def headers(self) -> Sequence[Headers]: ...


@dataclass(frozen=True, slots=True)
class RecordColumns:
    """An `InputBatch` made from lists."""

    topic: str
    partition: int
    offsets: Sequence[int]
    timestamps: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    headers: Sequence[Headers]


@dataclass(slots=True)
class OutputBatch:
    """Records for one topic, in the shape of `Producer.send_many`.

    If `routes` is not empty, send the results of `split` instead.
    """

    topic: str
    partition: int | None = None
    """The target partition. With None, the murmur2 hash of each key chooses the partition."""
    store: str | None = None
    """The name of the store, if `topic` is a store's changelog."""
    keys: list[bytes | None] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)
    timestamps: list[int] = field(default_factory=list)
    headers: list[Headers] = field(default_factory=list)
    routes: dict[int, Route] = field(default_factory=dict)
    """The route of each record that is not partitioned by its key, by the record's index."""
    paths: list[list[tuple[Turn, int]]] = field(default_factory=list)
    """If the topic's sinks can overtake each other: for each sink, its records' turns and indexes."""

    def __len__(self) -> int:
        return len(self.keys)

    def append(
        self, key: bytes | None, value: bytes | None, timestamp: int, headers: Headers = ()
    ) -> None:
        """Add one record."""
        self.keys.append(key)
        self.values.append(value)
        self.timestamps.append(timestamp)
        self.headers.append(headers)

    def take(self) -> OutputBatch:
        """Move the records to a new batch, and return that batch.

        This batch keeps its list objects, because the sink nodes hold references to those lists.
        """
        if any(self.paths):
            self._merge_paths()
        columns = self.keys[:], self.values[:], self.timestamps[:], self.headers[:]
        taken = OutputBatch(self.topic, self.partition, self.store, *columns, dict(self.routes))
        for column in (self.keys, self.values, self.timestamps, self.headers, self.routes):
            column.clear()
        return taken

    def _merge_paths(self) -> None:
        """Interleave the sinks' records by their turns. Each sink's own order stays."""
        merged = [index for _, index in heapq.merge(*self.paths)]
        moved = dict(zip(sorted(merged), merged, strict=True))
        order = [moved.get(index, index) for index in range(len(self))]
        columns: list[list[Any]] = [self.keys, self.values, self.timestamps, self.headers]
        for column in columns:
            column[:] = [column[index] for index in order]
        self.routes = {new: self.routes[old] for new, old in enumerate(order) if old in self.routes}
        for path in self.paths:
            path.clear()

    def split(self, partitions: int, murmur2: Callable[[bytes], int]) -> list[OutputBatch]:
        """Resolve the routes into one batch per partition. `partitions` is the topic's count.

        Raises `ValueError` if a partitioner names a partition that the topic does not have.
        """
        parts: dict[int | None, OutputBatch] = {}
        for index, key in enumerate(self.keys):
            route = self.routes.get(index)
            chosen: Any = route(partitions) if callable(route) else route
            if chosen is None:
                chosen = key
            if isinstance(chosen, bytes):
                chosen = (murmur2(chosen) & 0x7FFFFFFF) % partitions
            elif isinstance(chosen, Integral):  # includes numpy's integers
                chosen = int(chosen)
            for target in (chosen,) if chosen is None or isinstance(chosen, int) else chosen:
                if target is not None and not 0 <= target < partitions:
                    raise ValueError(
                        f"The partitioner chose partition {target} of {self.topic!r}, "
                        f"which has partitions 0 to {partitions - 1}."
                    )
                if target not in parts:
                    parts[target] = OutputBatch(self.topic, target)
                parts[target].append(
                    key, self.values[index], self.timestamps[index], self.headers[index]
                )
        return list(parts.values())


class AsyncCalls:
    """The calls of a user's `async def` function that a task waits for.

    Run all of `workers()` concurrently, then call `TaskExecutor.resume`. A worker raises only when
    it is cancelled itself: any other failure of a call is kept as that call's result.

    `keys` can give each call a key. Calls with equal keys run one after another, in their order.
    """

    def __init__(
        self,
        calls: Sequence[Callable[[], Awaitable[Any]]],
        concurrency: int,
        keys: Sequence[object] | None = None,
    ) -> None:
        self.results: list[tuple[Any, Exception | None] | None] = [None] * len(calls)
        self._calls = calls
        chains = [[index] for index in range(len(calls))] if keys is None else _grouped(keys)
        longest, share = max(map(len, chains), default=0), len(calls) / concurrency
        self.rounds: float = share if longest <= 1 else max(share, longest)
        """How many calls run one after another. Below 1, the share of `concurrency` in use."""
        self.idle_ms = 0
        """For how long the event loop was free while the calls ran."""
        self._remaining = iter(chains)
        self._concurrency = min(concurrency, len(chains))

    def workers(self) -> list[Coroutine[Any, Any, None]]:
        """Return one worker coroutine for each call that may run concurrently."""
        return [self._work() for _ in range(self._concurrency)]

    async def _work(self) -> None:
        for chain in self._remaining:
            for index in chain:
                try:
                    self.results[index] = (await self._calls[index](), None)
                except Exception as error:
                    self.results[index] = (None, error)
                except CancelledError as error:
                    if (worker := current_task()) is None or worker.cancelling():
                        raise
                    self.results[index] = (None, as_failure(error))


def _grouped(keys: Sequence[object]) -> list[list[int]]:
    """Group the indexes of equal keys. Unhashable keys, such as dicts, are compared with `==`."""
    hashable: dict[object, list[int]] = {}
    others: list[list[int]] = []
    for index, key in enumerate(keys):
        try:
            hashable.setdefault(key, []).append(index)
        except TypeError:
            if (chain := next((each for each in others if keys[each[0]] == key), None)) is None:
                others.append([index])
            else:
                chain.append(index)
    return [*hashable.values(), *others]
