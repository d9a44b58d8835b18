"""What an event store takes, returns and raises."""

from typing import Any, NamedTuple

from barnabas.client.errors import ClientError
from barnabas.client.producer.validation import GivenHeaders
from barnabas.records.record import Headers


class NewEvent(NamedTuple):
    """A value to append, with headers. A value without headers needs no wrapper."""

    value: Any
    headers: GivenHeaders = ()


class StoredEvent(NamedTuple):
    """One event of a key. The first has the `version` 1.

    `headers` are the writer's own, and `id` is that of the append. `timestamp` is the leader's
    time of the append, in milliseconds since the epoch.
    """

    version: int
    value: Any
    headers: Headers
    id: str
    partition: int
    offset: int
    timestamp: int


class History(list[StoredEvent]):
    """A list of one key's events, oldest first.

    `version` is the key's version at the time of the read, also if only some events were asked for.

    Example:
        history = await store.read("ann")
    """

    version: int = 0


class Appended(NamedTuple):
    """A key's new `version`, and the position of the first event that was appended to it."""

    version: int
    partition: int
    offset: int


class Conflict(ClientError):
    """Nothing was stored, because `key` has the version `actual` instead of `expected`."""

    def __init__(self, key: str | bytes, expected: int, actual: int) -> None:
        super().__init__(f"the key {key!r} has the version {actual}, not {expected}")
        self.key, self.expected, self.actual = key, expected, actual


class OutcomeUnknown(ClientError):
    """The append may have been stored, or may yet be. `__cause__` is the last error.

    Repeat the call with this `id`, until it succeeds or raises `Conflict`.
    """

    def __init__(self, id: str, cause: object) -> None:
        super().__init__(
            f"the append may have been stored; repeat the same call with id={id!r} ({cause})"
        )
        self.id = id
