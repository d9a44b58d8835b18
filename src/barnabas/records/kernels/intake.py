"""The usual call of a producer's `send`: bytes for a known topic, while there is memory for them.

`Intake` serves the asyncio producer, and `Inbox` the blocking one. For any other call their `send`
returns None and changes nothing. The producer then converts the arguments, waits or raises.

Neither keeps an object for each record that the garbage collector tracks. Thousands of such objects
would start collections, which cost as much as the rest of `send`. The result is tracked, but only the
caller refers to it, so it is freed at once unless the caller keeps it. It has to be tracked, because
raising its error makes a cycle through the traceback.
"""

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Protocol, final

from barnabas.records.compiler_hints import mypyc_attr
from barnabas.records.kernels.arguments import as_headers
from barnabas.records.kernels.decoding import Headers
from barnabas.records.kernels.encoding import NO_HEADERS, encode_headers
from barnabas.records.kernels.sending import CALLER_TIMESTAMP_BYTES, OpenBatches, record_size

if TYPE_CHECKING:
    from mypy_extensions import i64

PAGE_RECORDS: Final = 1024
"""The most records in a `Page`. It bounds the finished batches that one kept result keeps alive."""
UNATTENDED_ITEMS: Final = 250
"""An `Inbox` with this many items sets `needs_wake`, because its owner handles only a limited
number of them in one step.
"""
_LATEST: Final = 1 << 60
_new: Final[Callable[[type], Any]] = object.__new__


class Dispatching(Protocol):
    """The producer's work for each batch, which `Intake` leaves to the dispatcher."""

    def roll(self, topic: str, partition: int | None, key: bytes | None, size: int) -> bool:
        """Make room for a record that fits in no open batch. False if it needs the slow path."""

    def pump_if_needed(self) -> None:
        """Send the batches that `roll` has made due."""


def _is_usual(
    topic: object, value: object, key: object, partition: object, time: object, headers: object
) -> bool:
    """Whether the arguments need no conversion, and the headers can be read more than once."""
    return (
        type(topic) is str
        and (type(value) is bytes or value is None)
        and (key is None or type(key) is bytes)
        and (partition is None or type(partition) is int)
        and (time is None or (isinstance(time, int) and 0 <= time < _LATEST))
        and (isinstance(headers, (tuple, list, dict)) or headers is None)
    )


@final
class _Checked:
    """A record's headers, validated and encoded. Raises as `as_headers` does."""

    def __init__(self, given: object) -> None:
        #: The same object as `given` if that is immutable, so that the next call can recognise it.
        self.pairs: Headers = as_headers(given)
        self.encoded = encode_headers(self.pairs) if self.pairs else NO_HEADERS


_NONE: Final = _Checked(())


@final
class Intake:
    """Writes records straight into their open batches, on the thread that owns those.

    `result` is the class of the results. `require` raises if no record may be sent at present.
    """

    def __init__(
        self,
        batches: OpenBatches,
        result: type,
        wall_ms: Callable[[], int],
        require: Callable[[], None] | None,
        dispatcher: Dispatching,
    ) -> None:
        self._dispatcher = dispatcher
        self._batches = batches
        self._result = result
        self._wall_ms = wall_ms
        self._require = require
        self._headers = _NONE
        self.closed = False

    def send(
        self, topic: Any, value: Any, key: Any, partition: Any, time: Any, headers: Any
    ) -> Any:
        """Add a record to its open batch, and return its result."""
        batches, checked = self._batches, _NONE
        full = int(batches.buffered_bytes) >= batches.memory
        if full or self.closed or not _is_usual(topic, value, key, partition, time, headers):
            return None
        if headers:
            checked = self._headers
            if headers is not checked.pairs:
                checked = self._headers = _Checked(headers)
        if self._require is not None:
            self._require()
        size = record_size(key, value, checked.pairs)
        if time is None:
            time = self._wall_ms()
        else:
            size += CALLER_TIMESTAMP_BYTES
        found = batches.place(topic, partition, key, value, time, checked.encoded, size)
        has_rolled = found is None
        while found is None:
            if not self._dispatcher.roll(topic, partition, key, size):
                return None
            found = batches.place(topic, partition, key, value, time, checked.encoded, size)
        result = _new(self._result)
        result.batch, result.index = found.batch, found.content.count - 1
        if has_rolled:
            self._dispatcher.pump_if_needed()
        return result


@final
class Page:
    """The batches that a run of queued records have gone into, by their ids.

    A `Queued` must not refer to its batch, because the collector could not see a cycle through it. So
    it has the batch's id, and its result refers to both it and the page.
    """

    def __init__(self, owner: object) -> None:
        self.owner = owner
        self.batches: dict[int, Any] = {}
        self.records: i64 = 0


@final
@mypyc_attr(acyclic=True)
class Queued:
    """A record in an `Inbox`. After it has left, only `batch_id` and `index` are of use.

    `index` is set before `batch_id`, because other threads may read the two at any time.
    """

    def __init__(
        self,
        page: Page | None,
        topic: str,
        partition: int | None,
        key: bytes | None,
        value: bytes | None,
        timestamp: int | None,
        headers: bytes,
        size: i64,
    ) -> None:
        self.page = page
        self.topic = topic
        self.partition = partition
        self.key = key
        self.value = value
        self.timestamp = timestamp
        self.headers = headers
        self.size: i64 = size
        self.batch_id = 0
        self.index = 0


@final
class Inbox:
    """A queue of records from any thread to the thread that owns `batches`.

    The queue may also hold other items, at which `move` stops. `result` is the class of the results,
    and `owner` is what they find in their page.

    Appending is one atomic step, so neither another thread nor Ctrl-C can leave half a record. The
    bytes are counted without a lock, and `settle` corrects any error in that count.

    While a linger period runs, the owner will come for the records at its end anyway. So a caller
    wakes it only if `needs_wake` is set, because a record may be due before that.
    """

    def __init__(
        self,
        queue: deque[Any],
        batches: OpenBatches,
        result: type,
        wall_ms: Callable[[], int],
        owner: object,
    ) -> None:
        self._wall_ms = wall_ms
        self._queue = queue
        self._append = queue.append
        self._batches = batches
        self._result = result
        self._page = Page(owner)
        self._headers = _NONE
        #: The total bytes of the records that have entered the queue, and of those that have left it.
        self._queued_bytes: i64 = 0
        self._taken_bytes: i64 = 0
        self._wake_at_bytes: i64 = 0
        self.needs_wake = False

    @property
    def waiting_bytes(self) -> int:
        """The bytes of the queued records."""
        return self._queued_bytes - self._taken_bytes

    def allow(self, nbytes: i64) -> None:
        """Let up to `nbytes` of records wait in the queue before `needs_wake` is set."""
        self._wake_at_bytes = self._taken_bytes + nbytes if nbytes > 0 else 0

    @property
    def full(self) -> bool:
        """Whether the producer's memory is used up."""
        used: int = self._queued_bytes - self._taken_bytes + self._batches.buffered_bytes
        return used >= self._batches.memory

    def send(
        self, topic: Any, value: Any, key: Any, partition: Any, time: Any, headers: Any
    ) -> Any:
        """Queue a record, and return its result."""
        if self.full or not _is_usual(topic, value, key, partition, time, headers):
            return None
        return self.put(topic, value, key, partition, time, headers)

    def put(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        partition: int | None,
        time: int | None,
        headers: object,
    ) -> Any:
        """Like `send`, for converted arguments, and even if the memory is used up."""
        checked, page = _NONE, self._page
        if headers:
            checked = self._headers
            if headers is not checked.pairs:
                checked = self._headers = _Checked(headers)
        if page.records >= PAGE_RECORDS:
            page = self._page = Page(page.owner)
        page.records += 1
        size = record_size(key, value, checked.pairs)
        if time is not None:
            size += CALLER_TIMESTAMP_BYTES
        elif self._wake_at_bytes and not self.needs_wake:
            time = self._wall_ms()  # otherwise `move` reads the clock soon, once for all records
        record = Queued(page, topic, partition, key, value, time, checked.encoded, size)
        result = self.result_of(record)
        self._queued_bytes += size
        self._append(record)
        # This comes after the append, and the owner calls `allow(0)` before it empties the queue. So
        # either the owner sees the record, or the caller sees that it has to wake the owner.
        if not self.needs_wake and (
            time is None
            or self._queued_bytes >= self._wake_at_bytes
            or len(self._queue) >= UNATTENDED_ITEMS
            or not self._batches.knows(topic, partition)
        ):
            self.needs_wake = True
        return result

    def result_of(self, record: Queued) -> Any:
        """A new result for a record that is still queued. All its results show the same state."""
        result = _new(self._result)
        result._record, result._page = record, record.page
        return result

    def move(self, dispatcher: Dispatching, most: i64) -> i64:
        """Move up to `most` records from the queue to their open batches, and return how many."""
        queue, batches, popleft = self._queue, self._batches, self._queue.popleft
        count: i64 = 0
        now = self._wall_ms()
        while count < most and len(queue) and int(batches.buffered_bytes) < batches.memory:
            item = queue[0]
            if not isinstance(item, Queued) or (page := item.page) is None:
                break
            time, size = now if item.timestamp is None else item.timestamp, item.size
            found = batches.place(
                item.topic, item.partition, item.key, item.value, time, item.headers, size
            )
            if found is None:
                if dispatcher.roll(item.topic, item.partition, item.key, size):
                    continue
                break
            if found.listed_in is not page:
                found.listed_in = page
                page.batches[found.batch_id] = found.batch
            item.index = found.content.count - 1
            item.batch_id = found.batch_id
            popleft()
            self.taken(item)
            count += 1
        return count

    def taken(self, record: Queued) -> None:
        """Free the memory of a record that has left the queue."""
        self._taken_bytes += record.size
        record.page = record.key = record.value = None
        record.headers = NO_HEADERS

    def settle(self) -> None:
        """Reset the count of queued bytes to zero if the queue is empty, and begin a new page.

        Call this only while no record is being moved from the queue to a batch.
        """
        queued = self._queued_bytes
        if not len(self._queue):
            self._taken_bytes = queued
        if self._page.records:
            self._page = Page(self._page.owner)
