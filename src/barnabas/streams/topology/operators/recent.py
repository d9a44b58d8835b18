"""Steps that compare each record with recent ones: dropping duplicates, and rolling aggregates.

Both emit their result immediately. They keep their state in a key-value store, whose entries expire
as event time advances. The exception is a rolling window whose size is a number of records: its
entries do not expire.
"""

from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Any, Final

import msgspec

from barnabas.records.record import Headers
from barnabas.serialization.base import Context, Part
from barnabas.streams.topology.engine.task import Stage, Task, Wiring
from barnabas.streams.topology.engine.tickets import ticket_of, voided
from barnabas.streams.topology.graph import Operator, Step
from barnabas.streams.topology.rows import NO_ENTRY
from barnabas.streams.topology.serdes import Codec, bind
from barnabas.streams.topology.state.expiring import ExpiringCache

_TIME: Final = itemgetter(0)
_read_rows: Final = msgspec.msgpack.Decoder(list[tuple[int, bytes | None]]).decode


def id_bytes(found: object) -> bytes | None:
    """Serialize an id. Equal ids give equal bytes in every process, even reordered dicts."""
    return None if found is None else msgspec.json.encode(found, order="deterministic")


def drop_duplicates(
    store: str, by: Callable[[Any, Any], bytes | None] | None, within_ms: int
) -> Operator:
    """Return the operator of `drop_duplicates`.

    The store has an empty entry for each id. The entry's timestamp is that of the last record with
    this id that was passed on.
    """

    def build(wiring: Wiring) -> Step:
        task, forward = wiring.task, wiring.forward
        seen: ExpiringCache = task.stores[store].cache
        identify = by or (lambda key, _: task.stores[store].keys.dump(key))
        horizons, stored = task.watermarks.horizons, task.stored_name(store)

        def step(key: Any, value: Any, time: int) -> None:
            if (identity := identify(key, value)) is not None:
                _, last = seen.get(identity) or NO_ENTRY
                if last >= 0 and abs(time - last) <= within_ms:
                    return
                # An entry from a clock that runs ahead is replaced, or it would match nothing.
                # For the same reason, such a record does not replace an ordinary entry.
                reached = -1 if last < 0 else task.reached(horizons[stored].writer)
                is_older = time < last <= reached
                if is_older or not seen.remembers(time - within_ms):
                    message = "A late record is passed on, but may be a duplicate"
                    task.late(message, time, seen.horizon(), "raise within=")
                if not (is_older or 0 <= last <= reached < time):
                    seen.put(identity, b"", time)
            forward(key, value, time)

        return step

    return build


@dataclass(frozen=True, slots=True)
class Detour:
    """The serdes of records that travel, serialized, to the tasks of their ids and back."""

    topic: str
    key: Any
    value: Any

    def decoder(self, task: Task) -> Callable[[Any, Any, Headers], tuple[Any, Any]]:
        """Return a function that deserializes a record's key and value, given also its headers."""
        topic = f"{task.application_id}-{self.topic}"
        keys = bind(self.key, task.config, topic, "key")
        values = bind(self.value, task.config, topic, "value")

        def load(codec: Codec, part: Part, data: bytes | None, headers: Headers) -> Any:
            if data is None or codec.serde is None:
                return codec.load(data)
            return codec.serde.deserialize(data, Context(topic, part, headers))

        if keys.serde is None and values.serde is None:
            return lambda key, value, _: (keys.load(key), values.load(value))
        return lambda key, value, h: (load(keys, "key", key, h), load(values, "value", value, h))

    def filtering(self, operator: Operator) -> Operator:
        """Wrap a filter, so that a void ticket replaces each record that it drops or fails on."""

        def build(wiring: Wiring) -> Step:
            task, decode = wiring.task, self.decoder(wiring.task)
            passed: list[int] = []
            test = operator(replace(wiring, forward=lambda _key, _value, t: passed.append(t)))

            def step(key: Any, value: Any, time: int) -> None:
                ticket = ticket_of(task.headers)
                stage: Stage = "deserialization"
                try:
                    if ticket is None or not ticket.is_void:
                        record, stage = decode(key, value, task.headers), "processing"
                        test(*record, time)
                except Exception as error:
                    task.failed(stage, wiring.name, error)
                if passed:
                    wiring.forward(key, value, passed.pop())
                elif ticket is not None:
                    task.headers = voided(ticket)
                    wiring.forward(None, None, time)

            return step

        return build


@dataclass(frozen=True, slots=True)
class Rolling:
    """A rolling aggregation, by time or by count.

    The store has one entry for each key. It lists the key's recent values with their timestamps, as
    MessagePack.
    """

    store: str
    size: int
    kept_ms: int | None
    """How long a value is kept. If None, `size` is a number of records instead of milliseconds."""
    select: Callable[[Any], Any]
    """Maps a record's value to the value to store."""
    serde: Any
    result: Callable[[Any, list[Any]], Any]
    """Computes the result from a key and the stored values in its window, oldest first."""

    def build(self, wiring: Wiring) -> Step:
        """Build the step for one task."""
        task, forward, size = wiring.task, wiring.forward, self.size
        cache, encode = task.stores[self.store].cache, task.stores[self.store].keys.encode
        values = task.codec(self.serde, f"{self.store}-changelog", "value")

        def step(key: Any, value: Any, time: int) -> None:
            if key is None or value is None:
                task.drop("an aggregation needs a key and a value")
                return
            stored, row = encode(key), (time, values.dump(self.select(value)))
            data, updated = cache.get(stored) or NO_ENTRY
            rows = _read_rows(data) if data else []
            if self.kept_ms is not None:
                del rows[: bisect_right(rows, cache.horizon() - self.kept_ms, key=_TIME)]
                rows.insert(end := bisect_right(rows, time, key=_TIME), row)
                window = rows[bisect_right(rows, time - size, key=_TIME) : end + 1]
                if not cache.remembers(time - size + 1):
                    message = "A late record's rolling window may lack earlier records"
                    task.late(message, time, cache.horizon(), "raise grace=")
            else:
                window = rows = [*rows, row][-size:]
            result = self.result(key, values.load_all([each for _, each in window]))
            cache.put(stored, msgspec.msgpack.encode(rows), max(time, updated), key)
            forward(key, result, time)

        return step
