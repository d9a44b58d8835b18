"""Lets applications of the PyPI package `eventsourcing` 9.5 keep their events in event stores.

Set PERSISTENCE_MODULE to this module's name, and BARNABAS_BOOTSTRAP to the cluster's address. Each
recorder is a store with one partition, so its events have one order, and a save is one append.

- An aggregate is a key. The package numbers its events itself, from 0 or 1, and with gaps for
  snapshots. So that number is a header, and must rise within a key.
- A notification's id is its offset plus one. Consumers read them.
- A tracking record is an event of one more key, in the same append as the events that it caused.
"""

from collections.abc import Generator, Sequence
from contextlib import ExitStack, closing
from itertools import islice
from threading import Lock
from typing import Any, TypeVar
from uuid import UUID

from eventsourcing import persistence
from eventsourcing.utils import resolve_topic

from barnabas import Event
from barnabas.events import Conflict, NewEvent, StoredEvent
from barnabas.sync import Consumer, EventStore

TRACKING = "tracking:"
R = TypeVar("R", bound="Recorder")


def key_of(originator_id: UUID | str) -> str:
    """The key of an aggregate, which says what type its id has."""
    return f"uuid:{originator_id}" if isinstance(originator_id, UUID) else f"text:{originator_id}"


def number_of(event: StoredEvent | Event[Any, Any]) -> int:
    """The package's own number of an event."""
    return int(dict(event.headers)["number"] or b"")


def fields_of(key: str, event: StoredEvent | Event[Any, Any]) -> dict[str, Any]:
    """The fields of the package's `StoredEvent`."""
    kind, _, name = key.partition(":")
    return {
        "originator_id": UUID(name) if kind == "uuid" else name,
        "originator_version": number_of(event),
        "topic": (dict(event.headers)["topic"] or b"").decode(),
        "state": event.value,
    }


class Recorder:
    """What all recorders share: a store, and the append of numbered events."""

    def __init__(self, topic: str, settings: dict[str, Any]) -> None:
        self.partition, self.settings, self.stack = (topic, 0), settings, ExitStack()
        self.store = self.stack.enter_context(EventStore(topic, settings, partitions=1))

    def close(self) -> None:
        """Disconnect."""
        self.stack.close()

    def append(
        self, events: Sequence[persistence.StoredEvent], tracking: persistence.Tracking | None
    ) -> list[int]:
        """Store all or nothing, and return the events' notification ids. Raises `IntegrityError`."""
        rows = [(key_of(e.originator_id), e.originator_version, e.topic, e.state) for e in events]
        if tracking is not None:
            rows.append((TRACKING + tracking.application_name, tracking.notification_id, "", b""))
        while rows:
            changes: dict[Any, tuple[int, list[NewEvent]]] = {}
            numbers, places = {}, []
            for key, number, topic, state in rows:
                if key not in changes:
                    last = self.store.read(key, last=1)
                    changes[key], numbers[key] = (
                        (last.version, []),
                        number_of(last[0]) if last else -1,
                    )
                if number <= numbers[key]:
                    raise persistence.IntegrityError(f"{key} has reached {numbers[key]} already")
                numbers[key], (_, new) = number, changes[key]
                places.append((key, len(new)))
                new.append(NewEvent(state, {"number": b"%d" % number, "topic": topic.encode()}))
            try:
                appended = self.store.append_all(changes)
            except Conflict:
                continue  # The other writer's numbers decide whether these are still valid.
            return [appended[key].offset + index + 1 for key, index in places[: len(events)]]
        return []


class AggregateRecorder(Recorder, persistence.AggregateRecorder):
    """Records the events or the snapshots of aggregates."""

    def insert_events(
        self, stored_events: Sequence[persistence.StoredEvent], **_: Any
    ) -> Sequence[int] | None:
        """Store events."""
        self.append(stored_events, None)
        return None

    def select_events(
        self,
        originator_id: UUID | str,
        *,
        gt: int | None = None,
        lte: int | None = None,
        desc: bool = False,
        limit: int | None = None,
    ) -> Sequence[persistence.StoredEvent]:
        """Return an aggregate's events by their numbers."""
        key, after = key_of(originator_id), 0
        if gt is not None and (last := self.store.read(key, last=1)):
            # Numbers rise by at least one, so no earlier event can have a number above `gt`.
            after = max(last.version - max(number_of(last[0]) - gt, 0), 0)
        if desc and limit and lte is None:
            history = self.store.read(key, last=limit)
        else:
            history = self.store.read(key, after=after)
        found = [
            persistence.StoredEvent(**fields_of(key, each))
            for each in (reversed(history) if desc else history)
            if (gt is None or number_of(each) > gt) and (lte is None or number_of(each) <= lte)
        ]
        return found[:limit]


def notification_of(event: Event[Any, Any], topics: Sequence[str]) -> Any:
    """The notification for a record, or None if it is a tracking record or has another topic."""
    if (key := (event.key or b"").decode()).startswith(TRACKING):
        return None
    found = persistence.Notification(id=event.offset + 1, **fields_of(key, event))
    return found if not topics or found.topic in topics else None


class ApplicationRecorder(AggregateRecorder, persistence.ApplicationRecorder):
    """Also gives all events in their order, as notifications."""

    def __init__(self, topic: str, settings: dict[str, Any]) -> None:
        super().__init__(topic, settings)
        # A fetch that waits at the end of the topic would delay the next selection.
        self._consumer = self.stack.enter_context(Consumer(settings, fetch_max_wait_ms=10))
        self._reading = Lock()

    def insert_events(
        self, stored_events: Sequence[persistence.StoredEvent], **more: Any
    ) -> Sequence[int] | None:
        """Store events, and return their notification ids."""
        return self.append(stored_events, more.get("tracking"))

    def _end(self) -> int:
        return self._consumer.end_offsets(self.partition)[self.partition]

    def _between(self, start: int, end: int, topics: Sequence[str]) -> Generator[Any]:
        """Yield the notifications of a range of offsets."""
        if start >= end:
            return
        with self._reading:
            self._consumer.assign({self.partition: start})
            try:
                for event in self._consumer:
                    if found := notification_of(event, topics):
                        yield found
                    if event.offset + 1 >= end:
                        return
            finally:
                self._consumer.assign([])

    def select_notifications(
        self,
        start: int | None,
        limit: int,
        stop: int | None = None,
        topics: Sequence[str] = (),
        *,
        inclusive_of_start: bool = True,
    ) -> Sequence[persistence.Notification]:
        """Return notifications by their ids."""
        first = max((start or 0) - inclusive_of_start, 0)
        end = self._end() if stop is None else min(self._end(), stop)
        with closing(self._between(first, end, topics)) as found:
            return list(islice(found, limit))

    def max_notification_id(self) -> int | None:
        """Return the last notification's id. Any number of tracking records may follow it."""
        end, count = self._end(), 1
        while end > 0:
            if found := list(self._between(max(end - count, 0), end, ())):
                return found[-1].id
            end, count = end - count, count * 8
        return None

    def subscribe(self, gt: int | None = None, topics: Sequence[str] = ()) -> Subscription:
        """Follow the notifications after the id `gt`."""
        return Subscription(self, gt, topics)


class Subscription(persistence.Subscription[ApplicationRecorder]):
    """Yields notifications as they are recorded, with a consumer of its own."""

    def __init__(
        self, recorder: ApplicationRecorder, gt: int | None, topics: Sequence[str]
    ) -> None:
        super().__init__(recorder, gt, topics)
        self._consumer = recorder.stack.enter_context(Consumer(recorder.settings))
        self._consumer.assign({recorder.partition: gt or 0})
        self._events = iter(self._consumer)

    def stop(self) -> None:
        """End the iteration, also in another thread."""
        super().stop()
        self._consumer.close()

    def __next__(self) -> persistence.Notification:
        while not self._has_been_stopped:
            if found := notification_of(next(self._events), self._topics):
                return found
        raise StopIteration


class TrackingRecorder(Recorder, persistence.TrackingRecorder):
    """Records how far each upstream application has been processed."""

    def insert_tracking(self, tracking: persistence.Tracking) -> None:
        """Store a position."""
        self.append([], tracking)

    def max_tracking_id(self, application_name: str) -> int | None:
        """Return the last position."""
        last = self.store.read(TRACKING + application_name, last=1)
        return number_of(last[0]) if last else None


class ProcessRecorder(TrackingRecorder, ApplicationRecorder, persistence.ProcessRecorder):
    """Records events together with the position that caused them."""


class Factory(persistence.InfrastructureFactory[TrackingRecorder]):
    """Makes the stores APPLICATION-events, -snapshots and -tracking, after BARNABAS_PREFIX."""

    def __init__(self, env: Any) -> None:
        super().__init__(env)
        self._stack = ExitStack()

    def _open(self, kind: type[R], purpose: str) -> R:
        name = f"{self.env.get('BARNABAS_PREFIX', '')}{self.env.name.lower() or 'stored'}-{purpose}"
        address = self.env.get("BARNABAS_BOOTSTRAP")
        # Without an address, the clients use the file that BARNABAS_CLIENT_CONFIG names.
        is_named = address and not self.env.get("BARNABAS_CLIENT_CONFIG")
        recorder = kind(name, {"bootstrap.servers": address} if is_named else {})
        return self._stack.enter_context(closing(recorder))

    def aggregate_recorder(self, purpose: str = "events") -> AggregateRecorder:
        """Open a store of events or snapshots."""
        return self._open(AggregateRecorder, purpose)

    def application_recorder(self) -> ApplicationRecorder:
        """Open the application's store."""
        return self._open(ApplicationRecorder, "events")

    def process_recorder(self) -> ProcessRecorder:
        """Open the store of an application that follows others."""
        return self._open(ProcessRecorder, "events")

    def tracking_recorder(
        self, tracking_recorder_class: type[TrackingRecorder] | None = None
    ) -> TrackingRecorder:
        """Open a store of positions, with the class that is given or that the environment names."""
        topic = self.env.get(self.TRACKING_RECORDER_TOPIC)
        default = resolve_topic(topic) if topic else TrackingRecorder
        return self._open(tracking_recorder_class or default, "tracking")

    def close(self) -> None:
        """Close all recorders."""
        self._stack.close()
