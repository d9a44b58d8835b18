"""The arguments of `process`, validated, and the limits that follow from them."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from barnabas.client.consumer.records import Event
from barnabas.client.handlers import check_arguments, check_plain
from barnabas.client.processing.failures import Retry
from barnabas.client.processing.key_scheduler import ORDERS, Limits, Order
from barnabas.telemetry import get_logger

LEAST_HELD = 1_000
HELD_FACTOR = 10
"""The scheduler may keep this many records in memory for each record that can be in flight.

It needs to see enough different keys to keep all handlers busy.
"""


@dataclass(frozen=True, slots=True)
class ProcessSetup:
    """The arguments of `process` that control how handler processes start and are replaced."""

    initializer: Callable[[], object] | None = None
    max_jobs: int | None = None

    def check(self, processes: int) -> None:
        """Raise `ValueError` or `TypeError` if the arguments are invalid with `processes`."""
        check_plain("initializer", self.initializer)
        if self.max_jobs is not None and (not isinstance(self.max_jobs, int) or self.max_jobs < 1):
            raise ValueError("max_jobs_per_process must be a whole number of 1 or more, or None")
        if not processes and self != ProcessSetup():
            raise ValueError("initializer and max_jobs_per_process need processes=N")


@dataclass(frozen=True, slots=True)
class ProcessingPlan:
    """The validated arguments of `Consumer.process`."""

    handler: Callable[[Event[Any, Any]], Any]
    """The application's handler, which receives deserialized events."""
    concurrency: int = 16
    order: Order = "key"
    processes: int = 0
    retry: Retry = field(default_factory=Retry)
    dead_letter: str | None = None
    max_in_flight: int | None = None
    process_setup: ProcessSetup = ProcessSetup()
    until_end: bool = False
    on_error: Callable[[Event, Exception], object] | None = None
    is_asyncio: bool = False
    """Whether `process` runs on the application's event loop."""

    def __post_init__(self) -> None:
        """Validate the fields. Raises `ValueError` or `TypeError`."""
        check_arguments("the handler", self.handler, "event")
        check_plain("on_error", self.on_error, "event", "error")
        if not isinstance(self.retry, Retry):
            raise TypeError("retry: expected a Retry")
        if self.order not in ORDERS:
            raise ValueError(f"order: {self.order!r} is none of {', '.join(ORDERS)}")
        if self.concurrency < 1 or self.processes < 0:
            raise ValueError("concurrency must be 1 or more, processes 0 or more")
        if self.max_in_flight is not None and self.max_in_flight < 1:
            raise ValueError("max_in_flight must be 1 or more")
        self.process_setup.check(self.processes)
        if self.processes > self.concurrency:
            text = "only %d of processes=%d can be busy: raise concurrency"
            get_logger("barnabas.client").warning(text, self.concurrency, self.processes)

    def limits(self, held_bytes: int) -> Limits:
        """Return the scheduler's limits. `max_in_flight` defaults to `concurrency`."""
        in_flight = self.concurrency if self.max_in_flight is None else self.max_in_flight
        held = max(LEAST_HELD, HELD_FACTOR * max(in_flight, self.concurrency))
        return Limits(self.concurrency, in_flight, held, held_bytes)
