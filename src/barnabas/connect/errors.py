"""Errors that connectors, converters and transforms raise."""

from collections.abc import Iterable
from importlib import import_module
from typing import Any, NamedTuple


class ConnectError(Exception):
    """A failure that its message fully explains. Statuses and logs show it without a traceback."""


class RetriableError(ConnectError):
    """The same call may succeed later. The worker repeats `poll` or `put` with back-off."""


class Unavailable(ConnectError, ConnectionError):
    """The external system is down. The task restarts with back-off from its committed offsets."""


class DataError(ConnectError):
    """One record is bad. `errors.tolerance` decides what happens to it."""


class MismatchError(DataError):
    """A record does not fit the config or the target, and similar records will fail too.

    It is handled like any other bad record, except that the error message does not suggest
    `errors.tolerance=all`.
    """


class BadRecord(DataError):
    """A bad record that is not tolerated ends the run. `context.report` raises it."""

    def __init__(self, message: str, origin: tuple[str, int] | None, offset: int | None) -> None:
        super().__init__(message)
        self.origin, self.offset = origin, offset


class Problem(NamedTuple):
    """What is wrong with one setting."""

    setting: str
    message: str


class ConfigError(ConnectError):
    """One or more settings are wrong."""

    def __init__(self, setting: str, message: str, more: Iterable[Problem] = ()) -> None:
        self.problems = [Problem(setting, message), *more]
        super().__init__("\n".join(f"{name}: {text}" for name, text in self.problems))


def raise_problems(problems: list[Problem]) -> None:
    """Raise `ConfigError` unless the list is empty."""
    if problems:
        raise ConfigError(*problems[0], problems[1:])


def require(module: str, extra: str) -> Any:
    """Import an optional library. If it is missing, raise `ConnectError` with an install hint."""
    try:
        return import_module(module)
    except ModuleNotFoundError as error:
        from barnabas.extras import install_hint

        hint = install_hint(extra)
        raise ConnectError(f"{error.name or module} is not installed: {hint}") from None
