"""A member's share session with one leader: its connection, and the acknowledgements to send.

| state  | represented by     | next                                                           |
|--------|--------------------|----------------------------------------------------------------|
| new    | `_epoch` is `OPEN` | The first ShareFetch connects, and opens the session.          |
| open   | `_epoch` above 0   | `close`, a failed request or a lost connection ends it.        |
| ended  | `ended` is true    | This state is final.                                           |

The broker releases a session's records when its connection ends. So a session has a connection of
its own, and is never resumed. After a failure it is over, with all its locks, and the engine starts
another. Only a new login moves it to another connection, while the old one is still open.

A verdict is the acknowledgement chosen for a record (see `verdicts`). The application's verdicts
wait in `outbox`, and are in `in_flight` until the response arrives. The engine then reports each as
confirmed or failed. Verdicts that the engine makes itself wait in `unused`, and their outcome is
not reported.

At most one fetch (`asked`) and one request with these verdicts (`acknowledging`) are in flight, and
they may be the same request. Lock renewals are sent separately. Requests are pipelined. Each takes
its epoch just as it is written to the connection, so the broker receives the epochs in order.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from typing import Final, NamedTuple, TypeAlias, TypeVar

from barnabas.client.channel import Callback
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.errors import ClientError, ConnectionLost, broker_error
from barnabas.client.gathering import Gathering
from barnabas.client.share.membership import UNSUPPORTED
from barnabas.client.share.records import AckRange, ShareEvent, merged
from barnabas.client.share.settings import ACQUIRE_MODES, ShareConfig
from barnabas.client.share.verdicts import Verdict
from barnabas.client.watchdog import Awaited
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import share_acknowledge_request as ack
from barnabas.wire.messages import share_fetch_request as fetch
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import MetadataResponse
from barnabas.wire.messages.share_acknowledge_response import ShareAcknowledgeResponse
from barnabas.wire.messages.share_fetch_response import PartitionData, ShareFetchResponse
from barnabas.wire.partitions import TopicIdPartition
from barnabas.wire.private_tags import encode_tag
from barnabas.wire.share_tags import WORKER

_log = get_logger("barnabas.client")
R = TypeVar("R", ShareFetchResponse, ShareAcknowledgeResponse)
OPEN: Final = 0
CLOSE: Final = -1
BULK_RECORDS: Final = 32
"""A fetch that finds this many records suggests a backlog, even if it asked for more."""
_MAX_EPOCH: Final = 0x7FFFFFFF
_WITH_RENEWAL: Final = 2
_AS_WORKER: Final = encode_tag(WORKER)
B = TypeVar("B", fetch.AcknowledgementBatch, ack.AcknowledgementBatch)
Ranges: TypeAlias = dict[tuple[TopicIdPartition, Verdict], list[tuple[int, int]]]
"""Inclusive (first, last) offset ranges to acknowledge, by partition and verdict."""


class Outgoing(NamedTuple):
    """The application's verdict on some records. The application is notified if it fails."""

    partition: TopicIdPartition
    verdict: Verdict
    events: list[ShareEvent]


class Session:
    """The share session with the leader `node`. Only the engine's thread uses it."""

    def __init__(self, cluster: Cluster, config: ShareConfig, member_id: str, node: int) -> None:
        self._cluster = cluster
        self._config = config
        self._member_id = member_id
        self.node = node
        self._connection: Connection | None = None
        self._connecting = asyncio.Lock()
        self._epoch = OPEN
        self._known: set[TopicIdPartition] = set()
        self._ended = False
        self.lock_ms = 30_000
        self.extended = False
        """Whether the leader supports Barnabas's tagged fields (`wire/share_tags.py`)."""
        self.held = 0
        """How many records of this session are locked and have no verdict yet."""
        self.outbox: list[Outgoing] = []
        self.in_flight: list[Outgoing] = []
        self.unused: Ranges = {}
        """The engine's own verdicts that wait to be sent.

        They are for gaps (acquired offsets without a record), and for records that the engine
        releases unprocessed.
        """
        self.asked = 0
        """How many records the fetch in flight may acquire, or 0 if no fetch is in flight."""
        self.acknowledging = False
        self.drained = False
        """Whether the last fetch found nothing."""
        self.has_backlog = False
        """Whether the last fetch found so much that the next one need not wait for records."""
        self._pace = Gathering(config.gather_ms, config.fetch_min_bytes)
        self.gathers = False
        """Whether the next fetch waits for `gather.ms`. The records stay unlocked meanwhile."""
        self.postponed = 0
        """How many jobs the last fetch acquired from partitions where none of them was due yet."""
        self.empty_ms: tuple[int, int] | None = None
        """The start times of the first and the last fetch in the current run of empty fetches.

        Only fetches that waited and found no record to deliver count. Any other fetch resets this
        to None.
        """

    @property
    def ended(self) -> bool:
        """Whether the session is over, so that all its locks are lost."""
        return self._ended or (self._connection is not None and self._connection.closed)

    @property
    def busy(self) -> bool:
        """Whether the session has something to send, or is waiting for a response."""
        return bool(self.asked or self.acknowledging or self.outbox or self.unused)

    def take_verdicts(self) -> Ranges:
        """Return all verdicts that wait to be sent, and move `outbox` to `in_flight`."""
        ranges, self.in_flight = self.unused, self.outbox
        self.unused, self.outbox, self.acknowledging = {}, [], True
        for partition, verdict, events in self.in_flight:
            offsets = list(map(itemgetter(2), events))
            first, last = min(offsets), max(offsets)
            is_whole = last - first + 1 == len(offsets)
            own = ranges.setdefault((partition, verdict), [])
            own += [(first, last)] if is_whole else zip(offsets, offsets, strict=True)
        return ranges

    def disconnect(self) -> None:
        """End the session. The broker releases its records."""
        self._ended = True
        if self._connection is not None:
            self._connection.close()

    async def connect(self) -> None:
        """Open the connection, or replace one whose login is old."""
        async with self._connecting:
            if (old := self._connection) is None:
                await self._open()
            elif old.has_old_login():
                await self._move(old)

    async def _move(self, old: Connection) -> None:
        """Open the session anew on another connection. The member keeps its locks that way."""
        # Responses come in order, so no request with an old epoch is left after this one.
        await old.request(MetadataRequest(topics=[]), MetadataResponse, timeout_ms=self._timeout_ms)
        await self._open()
        try:
            self._epoch, self._known = OPEN, set()
            await self._request(
                fetch.ShareFetchRequest(max_records=1, batch_size=1), ShareFetchResponse
            )
        finally:
            old.close()
            if self._ended:
                self.disconnect()

    async def _open(self) -> None:
        cluster = self._cluster
        address = cluster.metadata.nodes.get(self.node)
        if address is None:
            raise ConnectionLost(f"node {self.node} is not in the cluster's metadata")
        connection = await cluster.own_connection(address.host, address.port, self._awaited)
        self._connection, connection.closes_when_old = connection, False
        if connection.version(fetch.ShareFetchRequest) < _WITH_RENEWAL:
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, UNSUPPORTED)

    def _awaited(self) -> Awaited:
        names = self._cluster.metadata.names
        known = [(names[topic_id], index) for topic_id, index in self._known if topic_id in names]
        return Awaited(known, is_repeatable=False)

    def _stamp(self, request: fetch.ShareFetchRequest | ack.ShareAcknowledgeRequest) -> Connection:
        """Give a request the next session epoch, and return the connection to send it on."""
        if self._connection is None or self.ended:
            raise ConnectionLost(f"the share session with node {self.node} was lost")
        request.group_id, request.member_id = self._config.group_id, self._member_id
        request.share_session_epoch = self._epoch
        self._epoch = self._epoch % _MAX_EPOCH + 1
        return self._connection

    @property
    def _timeout_ms(self) -> int:
        return self._cluster.config.request_timeout_ms + self._config.fetch_max_wait_ms

    def checked(self, response: R) -> R:
        """Raises `KafkaError` if the whole request has failed. The caller must end the session."""
        if response.error_code:
            what = response.error_message or f"the share session with node {self.node}"
            raise broker_error(response.error_code, what)
        if response.acquisition_lock_timeout_ms > 0:
            self.lock_ms = response.acquisition_lock_timeout_ms
        return response

    async def _request(
        self, request: fetch.ShareFetchRequest | ack.ShareAcknowledgeRequest, kind: type[R]
    ) -> R:
        connection = self._stamp(request)
        return self.checked(await connection.request(request, kind, timeout_ms=self._timeout_ms))

    @property
    def is_new(self) -> bool:
        """Whether `connect` has to be awaited before `fetch`."""
        connection = self._connection
        return connection is None or self._connecting.locked() or connection.has_old_login()

    def fetch(
        self, partitions: Sequence[TopicIdPartition], wait_ms: int, ranges: Ranges, then: Callback
    ) -> None:
        """Acknowledge `ranges` and acquire up to `asked` records, in one ShareFetch.

        Raises `ClientError` or `KafkaError` if it cannot be sent.
        """
        config = self._config
        batches = _batches(ranges, fetch.AcknowledgementBatch)
        # The session keeps its partitions, so list only new ones and those with verdicts.
        known, self._known = self._known, {*partitions, *batches}
        forgotten = _by_topic(sorted(known - self._known)) if known != self._known else {}
        partitions = sorted((self._known - known).union(batches))
        request = fetch.ShareFetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=config.fetch_min_bytes,
            max_bytes=config.fetch_max_bytes,
            max_records=self.asked,
            batch_size=self.asked,
            share_acquire_mode=ACQUIRE_MODES.index(config.share_acquire_mode),
            topics=[
                fetch.FetchTopic(
                    topic_id,
                    [
                        fetch.FetchPartition(
                            n, acknowledgement_batches=batches.get((topic_id, n), [])
                        )
                        for n in indexes
                    ],
                )
                for topic_id, indexes in _by_topic(partitions).items()
            ],
            forgotten_topics_data=[fetch.ForgottenTopic(*each) for each in forgotten.items()],
        )
        request.unknown_tags = _AS_WORKER
        self._stamp(request).send(
            request, ShareFetchResponse, then, timeout_ms=self._timeout_ms, held_ms=wait_ms
        )

    def note_fetched(self, response: ShareFetchResponse, now: int, sessions: int) -> int:
        """Set `has_backlog` from a response, and return for how long the next fetch gathers."""
        parts = [part for topic in response.responses for part in topic.partitions]
        count = sum([r.last_offset - r.first_offset + 1 for p in parts for r in p.acquired_records])
        # Among several sessions, a drained one asks for one record, which shows no backlog.
        is_full = count >= self.asked + (self.drained and sessions > 1)
        self.has_backlog = is_full or count >= BULK_RECORDS
        if is_full or sum(2 * len(p.records or b"") for p in parts) > self._config.fetch_max_bytes:
            self._pace.hurry()
        else:
            self._pace.read(now, found=count)
        return self._pace.wait_ms(now)

    async def acknowledge(
        self, ranges: Ranges, *, renew: bool = False
    ) -> dict[TopicIdPartition, Exception]:
        """Acknowledge `ranges`, and return the error of each partition that was not confirmed.

        Raises `ClientError` or `KafkaError` if the whole request fails.
        """
        if self._epoch > OPEN and self.is_new:
            await self.connect()
        topics: dict[bytes, list[ack.AcknowledgePartition]] = defaultdict(list)
        for (topic_id, index), batches in _batches(ranges, ack.AcknowledgementBatch).items():
            topics[topic_id].append(ack.AcknowledgePartition(index, batches))
        request = ack.ShareAcknowledgeRequest(
            is_renew_ack=renew, topics=[ack.AcknowledgeTopic(*each) for each in topics.items()]
        )
        return self.refusals(ranges, await self._request(request, ShareAcknowledgeResponse))

    def refusals(self, ranges: Ranges, response: R) -> dict[TopicIdPartition, Exception]:
        """Return the error of each partition in `ranges` that the response does not confirm."""
        outcomes = {
            (topic.topic_id, part.partition_index): (
                (part.acknowledge_error_code, part.acknowledge_error_message)
                if isinstance(part, PartitionData)
                else (part.error_code, part.error_message)
            )
            for topic in response.responses
            for part in topic.partitions
        }
        failed: dict[TopicIdPartition, Exception] = {}
        for name, _ in ranges:
            code, message = outcomes.get(name, (ErrorCode.UNKNOWN_SERVER_ERROR, "no result"))
            if code:
                failed[name] = broker_error(code, message or f"node {self.node} refused", "Read")
        return failed

    async def close(self) -> None:
        """Send the verdicts in `unused`, close the session and disconnect.

        The broker releases all records that are still locked, even if the request fails.
        """
        try:
            if self._epoch != OPEN:
                self._epoch = CLOSE
                ranges, self.unused = self.unused, {}
                await self.acknowledge(ranges)
        except (ClientError, KafkaError) as error:
            _log.debug("a share session did not close: %s", error)
        finally:
            self.disconnect()


def _batches(
    ranges: Ranges, make: Callable[[int, int, list[int]], B]
) -> dict[TopicIdPartition, list[B]]:
    """Build each partition's acknowledgement batches, in ascending order.

    Adjacent ranges are merged, except those of failed attempts, so that each of them gets its own
    backoff jitter.
    """
    found: dict[TopicIdPartition, list[B]] = defaultdict(list)
    for (partition, verdict), own in ranges.items():
        typed = [AckRange(first, last, verdict.kind) for first, last in own]
        for first, last, kind in typed if verdict.backs_off else merged(typed):
            batch = make(first, last, [kind])
            batch.unknown_tags = verdict.tags
            found[partition].append(batch)
    for batches in found.values():
        batches.sort(key=lambda batch: batch.first_offset)
    return found


def _by_topic(partitions: Iterable[TopicIdPartition]) -> dict[bytes, list[int]]:
    topics: dict[bytes, list[int]] = defaultdict(list)
    for topic_id, index in partitions:
        topics[topic_id].append(index)
    return topics
