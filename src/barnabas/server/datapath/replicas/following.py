"""A follower's side of one fetch session: encodes the requests, and appends the fetched records.

`follower_rounds.py` runs this cycle for each leader:

1. `FollowerSession.request` encodes a Fetch with the partitions that have changed.
2. `read_response` finds each partition's records in the response, without copying them.
3. `FollowerSession.take` appends the records, and adopts the leader's high watermark.
4. `Appends` waits until the records are safe. That means synced to disk, or only written if
   the topic's `barnabas.ack.mode` is page-cache mode.

The last step matters because the leader takes the next fetch offset as an acknowledgement. A
follower must therefore not fetch beyond records that it could still lose, unless the request says how
far its log is safe (`server/replicas/read_ahead.py`).

`server/replicas/fetcher.py` handles every partition that needs more than an append: errors,
truncations and throttling.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol, final

from barnabas.records.errors import CorruptRecord
from barnabas.server.datapath.log.follower import Overlap, append_fetched
from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.replicas.fetch_sessions import INITIAL_EPOCH, NO_SESSION
from barnabas.server.datapath.replicas.followed import Fetched, FetchLimits, Followed
from barnabas.server.datapath.replicas.follower_codec import read_fetched, write_fetch
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.log.errors import StorageError
from barnabas.wire.errors import ErrorCode, ProtocolError
from barnabas.wire.partitions import TopicIdPartition

NO_DEADLINE: Final = 2**61


class NoSpace(Exception):
    """A partition's disk is too full for a follower's append."""


def read_response(body: bytes, version: int, start: int = 0) -> tuple[int, int, list[Fetched]]:
    """Parse a Fetch response with topic ids. Returns its error code, session id and partitions.

    The response begins at position `start` of `body`. Raises `ProtocolError`.
    """
    response = read_fetched(body, start, version)
    if response is None:
        raise ProtocolError("its Fetch response is malformed")
    source = Source(body)
    for fetched in response[2]:
        fetched.source = source
    return response


@final
class Appends:
    """Waits until the appends of one response are safe.

    It queues itself as a `Waiter` at each partition that was appended to, which then calls
    `reached`.
    """

    __slots__ = ("_callbacks", "deadline_ms", "left")

    def __init__(self) -> None:
        self.deadline_ms = NO_DEADLINE
        self.left = 0
        self._callbacks: list[Callable[[], object]] = []

    def add(self, hosted: HostedPartition) -> None:
        """Include everything that a partition has appended so far in the wait."""
        if hosted.safe_offset < hosted.log.end_offset:
            self.left += 1
            hosted.wait_local(hosted.log.end_offset, self)

    def when_safe(self, then: Callable[[], object]) -> None:
        """Call `then` when the partitions that are `left` are safe. There must be one.

        The call is put off until the next iteration of the event loop. A wait also ends when a
        partition stops or changes its leader, and the fetcher must first have removed that one.
        """
        assert self.left
        self._callbacks.append(then)

    def reached(self, _hosted: HostedPartition, _error: ErrorCode) -> None:
        """End the wait at one partition, which is safe or is not followed any more."""
        self.left -= 1
        while self._callbacks and not self.left:
            asyncio.get_running_loop().call_soon(self._callbacks.pop(0))


class Fetcher(Protocol):
    """Deals with the partitions for which an append is not enough."""

    def holds_back(self, followed: Followed) -> bool:
        """Whether to leave a throttled partition out of the request. If so, it has been paused."""

    def goes_on(self, followed: Followed, fetched: Fetched, /) -> bool:
        """Handle an error or a divergence, or check a log that may be stale.

        A log may be stale (`Log.unconfirmed`) if it had records when it was opened, and has not
        caught up with a leader yet.

        Returns False if the partition was paused, so that its records must not be appended.
        """

    def not_appended(
        self, followed: Followed, fetched: Fetched, error: Exception | None, /
    ) -> None:
        """Pause a partition whose append raised `error`, or that got no batch it could append."""

    def lacks_space(self, followed: Followed) -> None:
        """Pause a partition whose disk is too full."""

    def count_throttled(self, nbytes: int) -> None:
        """Charge the bytes that a throttled partition has appended to the replication quota."""


@final
class FollowerSession:
    """The partitions that are fetched from one leader, and the state of that fetch session."""

    def __init__(
        self,
        fetcher: Fetcher,
        max_wait_ms: int,
        min_bytes: int,
        max_bytes: int,
        partition_bytes: int,
    ) -> None:
        self._fetcher = fetcher
        self._limits = FetchLimits(max_wait_ms, min_bytes, max_bytes, partition_bytes)
        self._limits_ahead = FetchLimits(0, min_bytes, max_bytes, partition_bytes)
        self.id = NO_SESSION
        self.epoch = INITIAL_EPOCH
        self.partitions: dict[TopicIdPartition, Followed] = {}
        #: The partitions that the next request adds or updates. It removes those in `forgotten`.
        self.changed: dict[Followed, None] = {}
        self.forgotten: dict[TopicIdPartition, None] = {}
        #: The partitions that are in the session on the leader.
        self.listed: set[TopicIdPartition] = set()

    @property
    def idle(self) -> bool:
        """Whether the next request would leave no partition in the session."""
        return not self.changed and len(self.listed) == len(self.forgotten)

    def request(self, version: int, node_id: int, broker_epoch: int, ahead: bool = False) -> bytes:
        """Encode the body of the next Fetch, with only the partitions that changed.

        With `ahead`, their records need not be safe yet, and the Fetch does not wait for more.
        """
        topics = self._take_changed(ahead)  # this can pause partitions, which are then forgotten
        forgotten = self._take_forgotten() if self.forgotten else []
        limits = self._limits_ahead if self.changed else self._limits
        return write_fetch(
            version, node_id, broker_epoch, limits, self.id, self.epoch, topics, forgotten
        )

    def _take_changed(self, ahead: bool) -> list[list[Followed]]:
        """Take the partitions for the next request, grouped into runs of the same topic.

        Those that read ahead stay in `changed`, because they have yet to be acknowledged.
        """
        topics: list[list[Followed]] = []
        changed, self.changed = self.changed, {}
        for followed in changed:
            hosted = followed.hosted
            if hosted.follower_throttled and self._fetcher.holds_back(followed):
                continue
            followed.sent = True
            followed.ahead = ahead and hosted.safe_offset < hosted.log.end_offset
            if followed.ahead:
                self.changed[followed] = None
            self.listed.add(followed.key)
            if topics and topics[-1][0].hosted.topic_id == hosted.topic_id:
                topics[-1].append(followed)
            else:
                topics.append([followed])
        return topics

    def _take_forgotten(self) -> list[tuple[bytes, list[int]]]:
        """Take the partitions that the next request removes, as topic ids with their indexes."""
        topics: dict[bytes, list[int]] = {}
        for key in self.forgotten:
            self.listed.discard(key)
            topics.setdefault(key[0], []).append(key[1])
        self.forgotten.clear()
        return list(topics.items())

    def take(self, partitions: list[Fetched], appends: Appends) -> list[tuple[Followed, int]]:
        """Append the records of a response, and add the partitions to `appends`.

        Returns the partitions whose leader has a higher log start offset, each with that offset.
        """
        starts: list[tuple[Followed, int]] = []
        for fetched in partitions:
            followed = self.partitions.get((fetched.topic_id, fetched.index))
            if followed is None or not followed.sent:
                continue
            hosted = followed.hosted
            unusual = fetched.error_code != 0 or fetched.diverges or hosted.log.unconfirmed
            if unusual and not self._fetcher.goes_on(followed, fetched):
                continue
            if fetched.late_records != hosted.log.late.text:
                hosted.log.late.adopt(fetched.late_records)
            if fetched.start < fetched.stop and not self._append_or_pause(followed, fetched):
                continue
            followed.failures = followed.refuses = 0
            followed.failure = None
            hosted.replica.leader_high_watermark = fetched.high_watermark
            hosted.progress()
            appends.add(hosted)
            if fetched.log_start_offset > followed.log_start:
                starts.append((followed, fetched.log_start_offset))
        return starts

    def _append_or_pause(self, followed: Followed, fetched: Fetched) -> bool:
        """Append one partition's records. Returns False if the partition was paused instead."""
        try:
            nbytes = self.append(followed, fetched)
        except NoSpace:
            self._fetcher.lacks_space(followed)
            return False
        except (Overlap, CorruptRecord, StorageError) as error:
            self._fetcher.not_appended(followed, fetched, error)
            return False
        if not nbytes:
            self._fetcher.not_appended(followed, fetched, None)
            return False
        self.changed[followed] = None
        return True

    def append(self, followed: Followed, fetched: Fetched) -> int:
        """Append one partition's records, count them for metrics and throttle, and return their size.

        Every append of a follower goes through here. Raises `NoSpace` before anything is appended,
        and otherwise what `append_fetched` raises.
        """
        hosted = followed.hosted
        own = hosted.log
        if not own.volume.can_replicate(hosted.topic, fetched.stop - fetched.start):
            raise NoSpace
        nbytes = append_fetched(
            own, fetched.body, followed.epoch, fetched.start, fetched.stop, fetched.source
        )
        hosted.counters.replication_bytes_in += nbytes
        if nbytes and hosted.follower_throttled:
            self._fetcher.count_throttled(nbytes)
        return nbytes
