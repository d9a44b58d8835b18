"""What one client did, as typed events; as lines of JSON they come from a client in any language.

A history is a list of such events of many clients. `at` is microseconds of one clock that all of
them read, such as the machine's. Values are unique within a topic. Record an event after it
happened, except `Produced`, `Ending` and a commit's `begun`, which are recorded before.
"""

from __future__ import annotations

import json
import types
import typing
from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields
from enum import Enum
from functools import cache
from typing import Any, NamedTuple


class NamedPartition(NamedTuple):
    """One partition of a topic, by name: within a history no topic is recreated."""

    topic: str
    partition: int


class Isolation(Enum):
    """What a consumer asked to see (isolation.level)."""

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
    """Idempotent, or never repeated: it must not be in the log twice, and keeps its order."""


@dataclass(frozen=True, slots=True)
class Acked(Event):
    """A send was acknowledged."""

    topic: str
    partition: int
    offset: int
    value: str


@dataclass(frozen=True, slots=True)
class Failed(Event):
    """A send was definitively refused and nothing was appended. No response means no event."""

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
    """Records of one partition were handed out."""

    topic: str
    partition: int
    records: tuple[tuple[int, str], ...]
    """(offset, value)."""
    group: str | None = None
    isolation: Isolation = Isolation.UNCOMMITTED
    transaction: str | None = None
    """The transaction that consumes, when it is a read-process-write loop."""


@dataclass(frozen=True, slots=True)
class Assigned(Event):
    """Partitions were given to a member, in addition to those it has."""

    group: str
    partitions: tuple[NamedPartition, ...]
    generation: int | None = None
    """Generation or member epoch, if the client reports it."""


@dataclass(frozen=True, slots=True)
class Revoked(Event):
    """A member gives partitions back."""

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
    """(topic, partition, next offset to read)."""
    transaction: str | None = None


@dataclass(frozen=True, slots=True)
class Unanswered(Event):
    """A commit got no answer: it may come into effect at any time from now on, or never."""

    group: str
    offsets: tuple[tuple[str, int, int], ...]
    """As those of `Committed`."""


@dataclass(frozen=True, slots=True)
class Crashed(Event):
    """The client was killed: nothing that it had open will end."""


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
