"""Decides what happens to a record whose handler failed. No I/O."""

import inspect
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from barnabas.client.errors import ClientError
from barnabas.serialization.base import DeserializationError
from barnabas.wire.backoff import backoff_ms

OUTAGE_PAUSE_MS = 1_000
"""The pause after a failure that is not the record's fault."""
LOGIN_PATIENCE_MS = 30_000
"""How long `process` repeats a record whose handler meets a refused login, before it ends."""
_REMEMBERED_MS = 300_000  # A producer reports a refused login only after two minutes.


class Reject(Exception):
    """Raise it in a `process` handler to fail the record without retries."""


class RetryAfter(Exception):
    """Raise it in a `process` handler to retry the record after `delay_ms`.

    With a `ShareConsumer` this does not count as an attempt. With a `Consumer` it does. A
    `delay_ms` that is not a finite number raises `TypeError`.
    """

    def __init__(self, delay_ms: float, message: str = "") -> None:
        self.delay_ms = _whole_ms(delay_ms)
        super().__init__(self.delay_ms, message)

    def __str__(self) -> str:
        return str(self.args[1]) or f"again after {self.delay_ms} ms"


def _whole_ms(delay_ms: float) -> int:
    try:
        return max(0, math.ceil(delay_ms))
    except TypeError, ValueError, OverflowError:
        raise TypeError(f"RetryAfter takes a number of milliseconds, not {delay_ms!r}") from None


class HandlerDidNotRun(TypeError):
    """The handler returned a coroutine or a generator, so its body was never run."""


def check_result(result: object, name: str = "the handler") -> None:
    """Raise `HandlerDidNotRun` if a function's result is a coroutine or a generator.

    A `Reject` or `RetryAfter` that was returned is raised.
    """
    if isinstance(result, Reject | RetryAfter):
        raise result
    if inspect.iscoroutine(result):
        result.close()
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        is_handler = name == "the handler"
        advice = "pass the `async def` function itself" if is_handler else "use a plain function"
        raise HandlerDidNotRun(
            f"{name} returned a {type(result).__name__} instead of doing its work: {advice}, and "
            "do not yield"
        )


def leaves(error: BaseException) -> list[BaseException]:
    """The members of an exception group at any depth, or the error itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for each in error.exceptions for leaf in leaves(each)]
    return [error]


def as_failure(raised: BaseException) -> Exception:
    """Convert whatever a handler raised to an ordinary `Exception`.

    Even a `SystemExit` from a handler then fails only the record, not the worker. An exception
    group that has only `Reject` and `RetryAfter` becomes the `Reject`, or else the `RetryAfter`
    with the longest delay.
    """
    if isinstance(raised, ExceptionGroup):
        members = [as_failure(each) for each in leaves(raised)]
        if all(isinstance(each, Reject | RetryAfter) for each in members):
            return max(members, key=lambda e: e.delay_ms if isinstance(e, RetryAfter) else math.inf)
    if isinstance(raised, RetryAfter):
        # A subclass of `RetryAfter` may have skipped the constructor, which validates the delay.
        try:
            raised.delay_ms = _whole_ms(getattr(raised, "delay_ms", math.nan))
        except (TypeError, AttributeError) as error:
            return error
    if isinstance(raised, Exception):
        return raised
    failure = ClientError(f"the handler raised {type(raised).__name__}")
    failure.__cause__ = raised
    return failure


class Refusals:
    """Times the refused logins of handlers. A restart may bring the new password that a wait can't."""

    def __init__(self) -> None:
        self._first_ms: dict[tuple[str, int, int], int] = {}

    def is_lasting(self, record: tuple[str, int, int], now_ms: int) -> bool:
        """Note a refusal, and return whether the same record met one `LOGIN_PATIENCE_MS` ago."""
        first_ms = self._first_ms
        while first_ms and first_ms[oldest := next(iter(first_ms))] < now_ms - _REMEMBERED_MS:
            del first_ms[oldest]
        return now_ms - first_ms.setdefault(record, now_ms) >= LOGIN_PATIENCE_MS


@dataclass(frozen=True, slots=True)
class Retry:
    """How `Consumer.process` retries a record.

    A record that waits for a retry does not count against `concurrency`. It holds back only its
    key, or its partition with order="partition".

    Args:
        attempts: The number of attempts in one series.
        backoff_ms: The pause after the first attempt. Pauses double, with 20% jitter.
        backoff_max_ms: The limit up to which pauses double.
        delays_ms: Longer waits between series. When a series has failed, the record waits for the
            next of these delays, and then gets another series.
        only: The exception types to retry.

    Raises:
        ValueError: `attempts` is below 1, or a pause is negative.

    Example:
        retry = Retry(attempts=3, delays_ms=(60_000,), only=ConnectionError)
    """

    attempts: int = 5
    backoff_ms: int = 200
    backoff_max_ms: int = 10_000
    delays_ms: tuple[int, ...] = ()
    only: type[Exception] | tuple[type[Exception], ...] = Exception

    def __post_init__(self) -> None:
        """Validate the fields. Raises `ValueError` or `TypeError`."""
        kinds = self.only if isinstance(self.only, tuple) else (self.only,)
        if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
            raise TypeError("only: expected exception types")
        object.__setattr__(self, "only", kinds)
        if self.attempts < 1:
            raise ValueError("a record is tried at least once: attempts must be 1 or more")
        if min((self.backoff_ms, self.backoff_max_ms, *self.delays_ms)) < 0:
            raise ValueError("a pause is not negative")

    @property
    def most(self) -> int:
        """The total number of attempts."""
        return self.attempts * (1 + len(self.delays_ms))


class RetryLater(NamedTuple):
    """Retry the record after this delay."""

    delay_ms: int


class SendToDlq(NamedTuple):
    """Write the record to the dead letter topic."""


class Stop(NamedTuple):
    """End `process` with the error. The record stays uncommitted, so it is not lost."""


Verdict: TypeAlias = RetryLater | SendToDlq | Stop


def judge(
    retry: Retry,
    attempts: int,
    error: Exception,
    *,
    dead_letter: bool,
    below: Callable[[int], int],
) -> Verdict:
    """Decide what to do with a record after failed attempt number `attempts` (from 1).

    `dead_letter` says whether there is a dead letter topic. `below` supplies random numbers for the
    jitter.
    """
    # Stop even if there is a dead letter topic, or every record would end up in it.
    if isinstance(error, HandlerDidNotRun):
        return Stop()
    wanted = isinstance(error, (RetryAfter, retry.only)) and not isinstance(error, Reject)
    if isinstance(error, DeserializationError) and not error.retriable:
        wanted = False  # the same bytes would fail again
    if wanted and attempts < retry.most:
        if isinstance(error, RetryAfter):
            return RetryLater(error.delay_ms)
        series, within = divmod(attempts, retry.attempts)
        if within == 0:
            return RetryLater(retry.delays_ms[series - 1])
        return RetryLater(backoff_ms(within - 1, retry.backoff_ms, retry.backoff_max_ms, below))
    return SendToDlq() if dead_letter else Stop()
