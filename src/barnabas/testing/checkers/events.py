"""The events that clients record for `check_events`.

Each event can be written as a line of JSON, so a client in any language can record them. A history
is a list of the events of many clients, and must follow three rules:

- `at` is in microseconds, on a clock that all clients share, such as the machine's.
- Record values are unique within a topic.
- An event is recorded after it has happened. The exceptions are `Produced`, `Ending` and the
  `begun` time of a commit, which are recorded beforehand.
"""

import json
import types
import typing
from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields
from enum import Enum
from functools import cache
from typing import Any, NamedTuple


class NamedPartition(NamedTuple):
    """One partition, by topic name. The name is enough because no topic is recreated in a history."""

    topic: str
    partition: int


class Isolation(Enum):
    """A consumer's `isolation.level`."""

    UNCOMMITTED = "read_uncommitted"
    COMMITTED = "read_committed"


@dataclass(frozen=True, slots=True)
class Event:
    """The base class of all events."""

    client: str
    """The client's name. A restarted client has a new one."""
    at: int


@dataclass(frozen=True, slots=True)
class Produced(Event):
    """A send begins."""

    topic: str
    value: str
    transaction: str | None = None
    once: bool = True
    """Whether the send is idempotent or never retried.

    If so, a duplicate or a reordering of the record is a violation.
    """


@dataclass(frozen=True, slots=True)
class Acked(Event):
    """A send was acknowledged."""

    topic: str
    partition: int
    offset: int
    value: str


@dataclass(frozen=True, slots=True)
class Failed(Event):
    """A send was definitively refused, so nothing was appended.

    Do not record this event for a send that got no response.
    """

    topic: str
    value: str


@dataclass(frozen=True, slots=True)
class Begun(Event):
    """A transaction begins; its name is unique in the history."""

    transaction: str


@dataclass(frozen=True, slots=True)
class Ending(Event):
    """A transaction is about to be committed or aborted."""

    transaction: str
    commit: bool


@dataclass(frozen=True, slots=True)
class Ended(Event):
    """A transaction was committed or aborted for certain."""

    transaction: str
    commit: bool


@dataclass(frozen=True, slots=True)
class Consumed(Event):
    """A consumer received records of one partition."""

    topic: str
    partition: int
    records: tuple[tuple[int, str], ...]
    """The records, as (offset, value) pairs."""
    group: str | None = None
    isolation: Isolation = Isolation.UNCOMMITTED
    transaction: str | None = None
    """The transaction in which a read-process-write loop consumed the records, if any."""


@dataclass(frozen=True, slots=True)
class Assigned(Event):
    """Partitions were assigned to a member, in addition to those that it already has."""

    group: str
    partitions: tuple[NamedPartition, ...]
    generation: int | None = None
    """Generation or member epoch, if the client reports it."""


@dataclass(frozen=True, slots=True)
class Revoked(Event):
    """A member gives up partitions in a rebalance, or because it leaves the group."""

    group: str
    partitions: tuple[NamedPartition, ...]


@dataclass(frozen=True, slots=True)
class Lost(Event):
    """A member learns that it was removed from the group and has lost these partitions."""

    group: str
    partitions: tuple[NamedPartition, ...]


@dataclass(frozen=True, slots=True)
class Committed(Event):
    """Offsets were committed, in a transaction or not."""

    group: str
    begun: int
    offsets: tuple[tuple[str, int, int], ...]
    """The committed offsets, as (topic, partition, next offset to read)."""
    transaction: str | None = None


@dataclass(frozen=True, slots=True)
class Unanswered(Event):
    """An offset commit got no response. It may take effect at any later time, or never."""

    group: str
    offsets: tuple[tuple[str, int, int], ...]
    """The offsets of the commit, as (topic, partition, next offset to read)."""


@dataclass(frozen=True, slots=True)
class Crashed(Event):
    """The client was killed. It records no end for its open sends, transactions and assignments."""


KINDS: dict[str, type[Event]] = {
    kind.__name__.lower(): kind
    for kind in (
        Produced, Acked, Failed, Begun, Ending, Ended, Consumed, Assigned, Revoked, Lost,
        Committed, Unanswered, Crashed,
    )
}  # fmt: skip


def to_json(event: Event) -> str:
    """Encode `event` as one line of JSON, without a newline.

    Example:
        line = to_json(Crashed("producer-1", at=0))
    """
    data = {"event": type(event).__name__.lower()}
    data |= {name: value for name, value in asdict(event).items() if value is not None}
    return json.dumps(data, default=lambda value: value.value, separators=(",", ":"))


def from_json(line: str) -> Event:
    """Decode the event in one `line` of JSON.

    Raises:
        ValueError: The line is not an event.

    Example:
        event = from_json('{"event": "crashed", "client": "producer-1", "at": 0}')
    """
    try:
        data = json.loads(line)
        event = data.pop("event")
        kind, wanted = KINDS[event], _types(event)
        return kind(**{name: _typed(wanted[name], value) for name, value in data.items()})
    except (KeyError, TypeError, AttributeError, ValueError) as wrong:
        raise ValueError(f"no event of a client: {line[:200]!r} ({wrong!r})") from wrong


def read_events(lines: Iterable[str]) -> list[Event]:
    """Decode the events in `lines` of JSON, sorted by time. Blank lines are skipped.

    Raises:
        ValueError: A line is not an event.

    Example:
        events = read_events(output.splitlines())
    """
    return sorted((from_json(line) for line in lines if line.strip()), key=lambda each: each.at)


@cache
def _types(name: str) -> dict[str, Any]:
    kind = KINDS[name]
    hints = typing.get_type_hints(kind)
    return {field.name: hints[field.name] for field in fields(kind)}


def _typed(wanted: Any, value: Any) -> Any:
    """Convert a JSON value to a field's type: lists to tuples, names to enum members."""
    if isinstance(wanted, types.UnionType):
        if value is None:
            return None
        wanted = typing.get_args(wanted)[0]
    if wanted is Isolation:
        return Isolation(value)
    if wanted is NamedPartition:
        topic, partition = value
        return NamedPartition(_typed(str, topic), _typed(int, partition))
    inner = typing.get_args(wanted)
    if inner:
        if not isinstance(value, list):
            raise TypeError(f"{value!r} is not a list")
        if inner[-1] is Ellipsis:
            return tuple(_typed(inner[0], each) for each in value)
        return tuple(_typed(kind, each) for kind, each in zip(inner, value, strict=True))
    if type(value) is not wanted:
        raise TypeError(f"{value!r} is not of type {wanted.__name__}")
    return value
