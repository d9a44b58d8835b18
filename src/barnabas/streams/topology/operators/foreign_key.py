"""The foreign-key join of two tables, over Java's subscription and response topics.

A left row and the right row that it refers to are usually in different tasks, so the two sides
exchange messages:

1. `subscribe`: when a left row changes, it sends a subscription to the partition of its foreign
   key. The subscription includes a hash of the left value.
2. `receive` and `respond`: the right side stores the subscription, and responds with its row.
3. `notify`: whenever a right row changes, the right side responds again to all its subscribers.
4. `resolve`: the left side joins a response only if the hash still matches the left row. Otherwise
   the response is for an older value.

The hash of an unchanged row can change with its serde, for example when a field is added. So a row
subscribes again if it gets a response with a different hash and has not subscribed recently.

In a backlog, the left table runs ahead of the responses, and intermediate results would be lost. If
a later step needs the join's result at every point in time, the messages therefore carry the left
value in a header. A row that has changed in the meantime can then still be joined.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final, TypeAlias

import mmh3
import msgspec

from barnabas.streams.topology.batches import OutputBatch
from barnabas.streams.topology.engine.slices import Job
from barnabas.streams.topology.engine.task import Task, Wiring
from barnabas.streams.topology.engine.watermark import SourceTime
from barnabas.streams.topology.graph import SinkNode, Step
from barnabas.streams.topology.operators.formats import sized
from barnabas.streams.topology.operators.tables import Table
from barnabas.streams.topology.rows import NO_ENTRY, Change, value_of
from barnabas.streams.topology.serdes import INT32, TWO_INT64, Codec, WrappingSerde
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.state.layouts import successor
from barnabas.streams.topology.windows import FOREVER

_UNSUBSCRIBE: Final = 0
_UNSUBSCRIBE_AND_RESPOND: Final = 1
_SUBSCRIBE_AND_RESPOND: Final = 2
_SUBSCRIBE: Final = 3
"""A subscription's instruction to subscribe, but to respond only if the right row exists."""

_NO_HASH: Final = 0x80
_HASH_SEED: Final = 104729
_LEFT_HEADER: Final = "__barnabas.left"
_LEFT_PREFIX: Final = b"\xff"
"""Where a subscription's left value is stored: under the subscription's key with this prefix."""
_NOTICE_PREFIX: Final = b"\xfe"
_NOTICE_KEY: Final = Struct(">cq")
"""The key of a `_Notice` in the store of subscriptions: the prefix, and a rising number."""
_MAX_SUBSCRIBED: Final = 50_000
_SELF_JOIN_REMEDY: Final = "join with table.to_stream().repartition().to_table()"


_Response: TypeAlias = tuple[bytes, Any, int]
"""A response: the left row's hash, the right value, and the left row's partition."""


def route_response(_topic: str, _key: Any, response: _Response) -> int:
    """The partition that a response goes to."""
    _, _, partition = response
    return partition


class ResponseSerde(WrappingSerde):
    """Java's format of a response. The partition is not written."""

    def wrap(self, inner: Codec) -> Codec:
        """Return the codec of responses, given the codec of the right table's values."""

        def encode(response: _Response) -> bytes:
            digest, value, _ = response
            return bytes([0 if digest else _NO_HASH]) + digest + (inner.dump(value) or b"")

        def decode(data: bytes) -> _Response:
            end = 1 if data[0] & _NO_HASH else 17
            return data[1:end], inner.load(data[end:] or None), -1

        return Codec(encode, decode)


def _parse(subscription: bytes) -> tuple[int, bytes, bytes, int]:
    """Split a subscription into its instruction, hash, left key and left partition."""
    end = 2 if subscription[0] & _NO_HASH else 18
    (partition,) = INT32.unpack(subscription[-4:])
    return subscription[1], subscription[2:end], subscription[end:-4], partition


def _left_value(task: Task) -> bytes | None:
    """Return the left value from the current record's header, or None if it has no such header."""
    return task.headers[-1][1] if task.headers and task.headers[-1][0] == _LEFT_HEADER else None


def _forward(wiring: Wiring, key: Any, value: Any, time: int, left: bytes | None) -> None:
    task, own = wiring.task, wiring.task.headers
    task.headers = own if left is None else (*own, (_LEFT_HEADER, left))
    wiring.forward(key, value, time)
    task.headers = own


@dataclass(slots=True)
class _Subscriber:
    """The state that `subscribe` and `resolve`, the left side's two steps, share in one task."""

    send: Callable[[Any, Any, list[tuple[Any, int]], int], None] | None = None
    recent: dict[int, int] = field(default_factory=dict)
    """The timestamp of each left row's recent subscription, by the hash of the row's key."""


class _Notice(msgspec.Struct, array_like=True):
    """A right row's change, for the subscriptions with keys from `start` to before `stop`."""

    start: bytes
    stop: bytes | None
    time: int
    headers: tuple[tuple[str, bytes | None], ...]
    response: bytes = b""
    key: bytes = b""
    """The notice's own key, once it is stored."""


class _Notifier:
    """Sends changes of right rows to their subscribers, in order, as one job.

    A `_Notice` is one such change. A commit stores those that are not fully sent, and they hold
    back the watermark of the responses.
    """

    def __init__(self, wiring: Wiring, store: str, keys: Codec) -> None:
        task, (sink,) = wiring.task, wiring.node.children
        assert isinstance(sink, SinkNode)
        self._wiring, self._keys = wiring, keys
        self._responses = task.codec(sink.value, str(sink.topic), "value")
        self._carries = task.timing.needs_history(wiring.node)
        self._cache: Cache = task.stores[store].cache
        self._job, self._cap, self._number = Job(self._send), SourceTime(), 0
        next(mark for mark in task.watermarks.all if sink in mark.nodes).caps.append(self._cap)
        log = next(output for output in task.outputs.values() if output.store == store)
        self._early_log = task.outputs[f"{log.topic} early"] = OutputBatch(log.topic, log.partition)
        self._notices: deque[tuple[_Notice, Any]] = deque()
        for key, (data, _) in self._cache.scan(_NOTICE_PREFIX, _LEFT_PREFIX):
            self._keep(msgspec.msgpack.decode(data, type=_Notice))
            _, self._number = _NOTICE_KEY.unpack(key)
        if self._notices:
            task.slicer.restore(self._job)
        task.before_commit.append(self._save)

    def notify(self, prefix: bytes, value: Any, time: int) -> None:
        """Send `value` to the subscriptions whose keys begin with `prefix`."""
        task = self._wiring.task
        notice = _Notice(prefix, successor(prefix), time, task.headers)
        self._notices.append((notice, value))
        task.slicer.run(self._job, in_step=True)
        if self._notices:  # Keep a copy, because another step may change the value.
            self._notices.pop()
            try:
                notice.response = self._responses.encode((b"", value, -1))
            except Exception as error:
                task.failed("production", self._wiring.name, error)
            else:
                self._keep(notice)

    def _keep(self, notice: _Notice) -> None:
        _, value, _ = self._responses.decode(notice.response)
        self._notices.append((notice, value))
        self._cap.cap = -1

    def _send(self) -> Iterator[None]:
        wiring, cache, notices = self._wiring, self._cache, self._notices
        while notices:
            notice, _ = notices[0]
            for stored, (subscription, _) in cache.scan(notice.start, notice.stop):
                _, digest, left_key, partition = _parse(subscription)
                left = value_of(cache.get(_LEFT_PREFIX + stored)) if self._carries else None
                notice.start, wiring.task.headers = stored + b"\0", notice.headers
                response = digest, notices[0][1], partition
                try:
                    _forward(wiring, self._keys.decode(left_key), response, notice.time, left)
                except Exception as error:
                    wiring.task.failed("processing", wiring.name, error)
                yield
                if not notices or notices[0][0] is not notice:
                    break  # Its value could not be serialized.
            else:
                notices.popleft()
                if notice.key:
                    cache.put(notice.key, None, notice.time)
        self._cap.cap = FOREVER

    def _save(self) -> None:
        for index, (notice, _) in enumerate(self._notices):
            if not notice.key:
                self._number += 1
                notice.key = _NOTICE_KEY.pack(_NOTICE_PREFIX, self._number)
                # Without transactions, the notice must be written with the results. If only the
                # right table's changelog survived a crash, a repeated delete would notify nobody.
                self._early_log.append(notice.key, msgspec.msgpack.encode(notice), notice.time)
            elif index:
                continue
            self._cache.put(notice.key, msgspec.msgpack.encode(notice), notice.time)
        self._cache.flush()


@dataclass(frozen=True, slots=True)
class ForeignKeyJoin:
    """One foreign-key join. Its public methods build the steps that the module docstring lists."""

    left: Table
    right: Table
    foreign_key: Callable[[Any, Any], Any]
    joiner: Callable[[Any, Any], Any]
    is_left_join: bool
    topic: str
    left_key: Any
    left_value: Any
    right_key: Any

    def _hasher(self, task: Task) -> Callable[[Any], bytes]:
        encode = task.codec(self.left_value, f"{self.topic}-vh", "value").encode
        return lambda value: (
            b"" if value is None else TWO_INT64.pack(*mmh3.hash64(encode(value), _HASH_SEED))
        )

    def _left_keys(self, task: Task) -> Codec:
        return task.codec(self.left_key, f"{self.topic}-pk", "key")

    def _right_keys(self, task: Task) -> Codec:
        return task.codec(self.right_key, f"{self.topic}-fk", "key")

    def subscribe(self, wiring: Wiring) -> Step:
        """Build the step that turns the left table's changes into subscriptions."""
        task, digest_of = wiring.task, self._hasher(wiring.task)
        keys, foreign_keys = self._left_keys(task), self._right_keys(task)

        subscriber: _Subscriber = task.shared.setdefault(self.topic, _Subscriber())

        carries = task.timing.needs_history(wiring.node)
        values = task.codec(self.left_value, f"{self.topic}-vh", "value")

        def send(key: Any, value: Any, messages: list[tuple[Any, int]], time: int) -> None:
            raw_key, digest = keys.encode(key), digest_of(value)
            if len(subscriber.recent) >= _MAX_SUBSCRIBED:
                subscriber.recent.clear()
            subscriber.recent[hash(raw_key)] = time
            tail = digest + raw_key + INT32.pack(task.partition)
            for target, instruction in messages:
                message = bytes([1 if digest else 1 | _NO_HASH, instruction]) + tail
                left = (values.dump(value) or b"") if carries else None
                _forward(wiring, target, message, time, left)

        subscriber.send = send

        def step(key: Any, change: Change, time: int) -> None:
            new, old, latest = change
            if self.left.versioned and not latest:
                task.drop("it is not the latest version of its row")
                return
            if new is None and old is None:
                return
            before = None if old is None else self.foreign_key(key, old)
            after = None if new is None else self.foreign_key(key, new)
            moved = before is not None and foreign_keys.dump(before) != foreign_keys.dump(after)
            if after is None and not self.is_left_join:
                if new is not None:
                    task.drop("its foreign key is null")
                messages = [(before, _UNSUBSCRIBE_AND_RESPOND)] * moved
            else:
                always = moved or self.is_left_join or carries
                messages = [(before, _UNSUBSCRIBE)] * moved
                messages.append((after, _SUBSCRIBE_AND_RESPOND if always else _SUBSCRIBE))
            send(key, new, messages, time)

        return step

    def receive(self, store: str, wiring: Wiring) -> Step:
        """Build the step that stores subscriptions, ordered by foreign key and then by left key."""
        cache: Cache = wiring.task.stores[store].cache
        foreign_keys = self._right_keys(wiring.task)

        def step(key: Any, subscription: bytes, time: int) -> None:
            if key is not None:
                instruction, _, left_key, _ = _parse(subscription)
                kept = None if instruction <= _UNSUBSCRIBE_AND_RESPOND else subscription
                stored = sized(foreign_keys.encode(key)) + left_key
                cache.put(stored, kept, time)
                if (left := _left_value(wiring.task)) is not None:
                    cache.put(_LEFT_PREFIX + stored, kept and left, time)
            wiring.forward(key, subscription, time)

        return step

    def respond(self, wiring: Wiring) -> Step:
        """Build the step that responds to a subscription with the right row."""
        get, keys = self.right.getter(wiring, True), self._left_keys(wiring.task)
        timing = wiring.task.timing
        reports = timing.needs_history(wiring.node) and timing.right_table_runs_ahead(wiring.node)

        def step(key: Any, subscription: bytes, time: int) -> None:
            instruction, digest, left_key, partition = _parse(subscription)
            entry = None if key is None else get(key, None)
            if instruction == _UNSUBSCRIBE or (instruction == _SUBSCRIBE and entry is None):
                return
            value, updated = entry or NO_ENTRY
            updated = wiring.task.result_time(time, updated)
            if reports and updated > time:
                message = "A foreign-key join of a table with itself gets a newer row"
                wiring.task.late(message, time, None, _SELF_JOIN_REMEDY)
            value = None if instruction == _UNSUBSCRIBE_AND_RESPOND else value
            wiring.forward(keys.decode(left_key), (digest, value, partition), updated)

        return step

    def notify(self, store: str, wiring: Wiring) -> Step:
        """Build the step that sends each change of a right row to all its subscribers."""
        task = wiring.task
        notifier = _Notifier(wiring, store, self._left_keys(task))
        foreign_keys = self._right_keys(task)

        def step(key: Any, change: Change, time: int) -> None:
            new, _, latest = change
            if self.right.versioned and not latest:
                task.drop("it is not the latest version of its row")
                return
            notifier.notify(sized(foreign_keys.encode(key)), new, time)

        return step

    def resolve(self, wiring: Wiring) -> Step:
        """Build the step that joins each response with its left row, or drops it as outdated."""
        get, digest_of = self.left.getter(wiring, True), self._hasher(wiring.task)
        subscriber: _Subscriber = wiring.task.shared.setdefault(self.topic, _Subscriber())
        keys = self._left_keys(wiring.task)
        task, mark = wiring.task, wiring.task.watermarks.at([wiring.node])
        values = task.codec(self.left_value, f"{self.topic}-vh", "value")
        is_sorted = wiring.is_sorted

        def step(key: Any, response: _Response, time: int) -> None:
            digest, right, _ = response
            if (carried := _left_value(task)) is not None:
                task.headers = task.headers[:-1]
            left, changed = get(key, None) or NO_ENTRY
            if digest != digest_of(left):
                changed = max(changed, subscriber.recent.get(hash(keys.encode(key)), -1))
                # The response is for an older left value. Join it only if the response for the
                # current value is sure to follow. Otherwise the join's result for the old value
                # would replace its result for the current value.
                if carried is None or not is_sorted or changed <= mark.time:
                    if carried is not None and changed < 0:
                        message = "A foreign-key join skips an old version of a deleted row"
                        task.late(message, time, None, None)
                    outdated(key, left, time)
                    return
                left = values.decode(carried) if digest else None
            if left is None or (right is None and not self.is_left_join):
                wiring.forward(key, None, time)
            else:
                wiring.forward(key, self.joiner(left, right), time)

        def outdated(key: Any, left: Any, time: int) -> None:
            # This is normal when a row changes quickly, so there is no warning.
            task.metrics.dropped += 1
            if left is None or hash(keys.encode(key)) in subscriber.recent:
                return
            if (target := self.foreign_key(key, left)) is not None and subscriber.send:
                subscriber.send(key, left, [(target, _SUBSCRIBE_AND_RESPOND)], time)

        return step
