"""`foreach_batch`: passes records to a user's function in lists, when full and before a commit."""

import inspect
from collections.abc import Iterator
from contextvars import copy_context
from typing import Any

from barnabas.context_variables import Loan, borrowing, run_isolated
from barnabas.streams.topology.batches import AsyncCalls
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.functions import Function, finished, is_async
from barnabas.streams.topology.processor import Record


class BatchSink:
    """The step of `foreach_batch`, which collects records and calls the user's function with them.

    No offset is committed while its record is in `pending`, or in a call that has not returned. A
    failed call cannot be blamed on a single record, so it stops the application whatever the error
    handlers say.
    """

    def __init__(self, wiring: Wiring, action: Function, max_records: int) -> None:
        self.pending: list[Any] = []
        self.batch_size = 1 << 30
        self.concurrency: int | None = None
        self.round_size = max_records
        self._task, self._name = wiring.task, wiring.name
        self._action, self._max_records = action, max_records
        self._idle: list[Loan] = []
        wiring.task.deferred[wiring.name] = self

    def step(self, key: Any, value: Any, time: int) -> None:
        """Keep a record until its batch is full, or the task commits."""
        self.pending.append(Record(key, value, time, self._task.headers))

    def _due(self) -> Iterator[list[Record[Any, Any]]]:
        size, records = self._max_records, self.pending
        count = len(records) - (0 if self._task.committing else len(records) % size)
        self.pending = records[count:]
        return (records[first : first + size] for first in range(0, count, size))

    def start(self) -> AsyncCalls | None:
        """Write the full batches, or all records at a commit.

        If the user's function is async, return the call that does the writing.
        """
        if len(self.pending) < self._max_records and not self._task.committing:
            return None
        rounds = len(self.pending) / self._max_records
        batches, span = self._due(), self._task.surroundings.span

        async def write() -> None:
            for batch in batches:
                with span(self._name):
                    await borrowing(self._idle, copy_context(), self._action, batch)

        if is_async(self._action):
            calls = AsyncCalls([write], 1)
            calls.rounds = rounds
            return calls
        for batch in batches:
            try:
                with span(self._name):
                    result = run_isolated(self._action, batch)
                finished("The function of foreach_batch", result)
            except Exception as error:
                raise self._failure(error) from error
            if inspect.isawaitable(result):
                raise self._failure(TypeError("only an `async def` is awaited, not its result"))
        return None

    def finish(self, calls: AsyncCalls) -> None:
        """Raise `StreamsError` if the async call failed or was cancelled."""
        (outcome,) = calls.results
        _, error = outcome or (None, StreamsError("its call was cancelled"))
        if error is not None:
            raise self._failure(error) from error

    def _failure(self, error: Exception) -> StreamsError:
        return StreamsError(
            f"{self._name} could not write a batch in task {self._task.id}: {error!r}. Its records "
            "are not committed, so the next start gives them to it again."
            + self._task.surroundings.advice(error)
        )
