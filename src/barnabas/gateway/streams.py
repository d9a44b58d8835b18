"""One client's stream of server-sent events, and the watch over all streams.

A stream sends a record only if it is the next of its partition, from a feed or from a fetch of its own.
An event's id is a cursor that covers exactly the events up to it. So whenever a response ends, for
whatever reason, the client misses nothing: it asks again with the last id that it has received.

Any status but 200 ends an `EventSource` for good. A failure that may pass is therefore a response
of 200 that ends at once.

Every block has data, because some clients report any other block as an empty message.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec
from starlette.types import Send

from barnabas.client.positions import Anchor, Start, parse_start
from barnabas.client.record_formats import RecordDecoder
from barnabas.gateway import limits
from barnabas.gateway.cursor import Cursor, Place, parse_cursor
from barnabas.gateway.errors import CLIENT_ERRORS, PASSING, Refusal, refusal_for
from barnabas.gateway.feeds import Event, Feed, Feeds, Piece, Source
from barnabas.gateway.messages import Reply, Request
from barnabas.gateway.positions import extent_of
from barnabas.host.clock import HostClock, monotonic_ms, wall_ms
from barnabas.records.record import Headers
from barnabas.serialization.registry.schemas import RegistryError
from barnabas.telemetry import get_logger

MEDIA_TYPE: Final = b"text/event-stream; charset=utf-8"
HEADERS: Final = ((b"cache-control", b"no-cache, no-transform"), (b"x-accel-buffering", b"no"))
_RETRY: Final = b"retry: 1000\n"
_WRITE_BYTES: Final = 32 << 10
_SMALL_CURSOR: Final = 32
"""The most partitions for which every event has an id. With more, only the last event of each write
has one, so a client that is cut off may get some events again.
"""
_TICK_MS: Final = 1_000
_OFFSET: Final = attrgetter("offset")
_log = get_logger("barnabas.gateway")


class Wanted(NamedTuple):
    """What a stream sends. `start` counts only if the request has no cursor."""

    topics: Sequence[str]
    start: Start
    key: bytes | None
    headers: Headers
    key_format: str
    value_format: str
    note: str = ""

    def checked(self, decoder: RecordDecoder) -> Wanted:
        """Return `self`. Raises `ValueError` if it exceeds a limit, or a format is unusable."""
        decoder.check(self.key_format)
        decoder.check(self.value_format)
        if not 0 < len(self.topics) == len({*self.topics}) <= limits.STREAM_TOPICS:
            raise ValueError(f"a stream has 1 to {limits.STREAM_TOPICS} different topics")
        if self.start.anchor is Anchor.LAST and self.start.number > limits.LAST_RECORDS:
            raise ValueError(f"a stream can start at most {limits.LAST_RECORDS:,} records back")
        return self

    def matches(self, event: Event) -> bool:
        """Whether a record passes the filters."""
        has_key = self.key is None or self.key in event.keys
        return has_key and (not self.headers or all(each in event.headers for each in self.headers))


def wanted_by(request: Request, topics: Sequence[str], decoder: RecordDecoder) -> Wanted:
    """Read the parameters of the gateway's route. Raises `Refusal`."""
    given = request.parameters()
    formats = given.text("key_format", "auto"), given.text("value_format", "auto")
    ignored = given.unknown(("from", "key", "header", "key_format", "value_format", "cursor"))
    note = f"ignored parameters: {ignored}" if ignored else ""
    try:
        start = parse_start(given.text("from", "end"), "UTC")
        return Wanted(
            topics, start, given.one("key"), given.record_headers(), *formats, note
        ).checked(decoder)
    except (ValueError, OverflowError) as error:
        raise Refusal(400, str(error)) from None


def _comment(text: str) -> bytes:
    return b": %b\n" % " ".join(text.split()).encode(errors="replace")


def come_back(refusal: Refusal) -> Reply:
    """The response after which an `EventSource` tries again."""
    return Reply(200, _RETRY + _comment(str(refusal)), MEDIA_TYPE, HEADERS)


@dataclass
class _Follower:
    """A stream's place in one topic. It has seen the feed's first `count` pieces."""

    feed: Feed
    place: Place
    count: int = -1


class Stream:
    """One response. `run` sends it, and returns when the client leaves or `end` is called."""

    def __init__(
        self, watch: Watch, feeds: Feeds, wanted: Wanted, request: Request, send: Send
    ) -> None:
        self._watch, self.feeds, self._wanted = watch, feeds, wanted
        self._request, self._send = request, send
        self._waiter, self._scope = asyncio.Event(), asyncio.timeout(None)
        self._cursor, self._followers = Cursor(1, wall_ms(), []), list[_Follower]()
        self._last_id, self.has_left = b"", False
        self.sent_ms = monotonic_ms()
        """When the last write began. `unsent` is the memory that is held until the writes end."""
        self.unsent = self._turns = 0
        # Streams that began together must not all come back together.
        self.until_ms = self.sent_ms + limits.STREAM_MS - hash(self) % (limits.STREAM_MS // 5 + 1)

    def wake(self) -> None:
        """Wake the stream, so that it checks its timers."""
        self._waiter.set()

    def end(self) -> None:
        """End the response now, even in the middle of a write."""
        with suppress(RuntimeError):  # It has ended already.
            self._scope.reschedule(0)

    async def run(self) -> None:
        """Raises `Refusal`, but only before the response has begun."""
        has_begun, leaving = False, None
        with ExitStack() as stack:
            try:
                async with self._scope:
                    self._watch.add(self)
                    stack.callback(self._watch.remove, self)
                    leaving = asyncio.create_task(self._until_disconnected())
                    stack.callback(leaving.cancel)
                    left_ms = limits.OPEN_STREAM_MS - self._request.waited_ms
                    async with asyncio.timeout(left_ms / 1000):
                        gaps = await self._open(stack)
                    headers = [(b"content-type", MEDIA_TYPE), *HEADERS]
                    await self._send(
                        {"type": "http.response.start", "status": 200, "headers": headers}
                    )
                    has_begun, note = True, self._wanted.note
                    await self._write(gaps + self._position(_RETRY + _comment(note) * bool(note)))
                    await self._follow()
            except (*CLIENT_ERRORS, RegistryError, OSError) as error:
                if not has_begun:
                    refusal = refusal_for(error)
                    # Let a resuming client retry on a 404, since its topic may be recreated soon.
                    is_deleted = refusal.status == 404 and b"last-event-id" in self._request.headers
                    raise (Refusal(PASSING, str(refusal)) if is_deleted else refusal) from None
                if not isinstance(error, TimeoutError | OSError):
                    _log.warning("a stream of %s ends: %s", self._wanted.topics[0], error)
        with suppress(TimeoutError, OSError):
            async with asyncio.timeout(limits.IDLE_CONNECTION_MS * 2 / 1000):
                await self._send({"type": "http.response.body", "body": b""})

    async def _until_disconnected(self) -> None:
        while (await self._request.receive())["type"] != "http.disconnect":
            pass
        self.has_left = True
        self.end()

    async def _open(self, stack: ExitStack) -> bytes:
        """Find the start, and follow the feeds. Returns the events that report gaps."""
        wanted, request, gaps, ends = self._wanted, self._request, [], []
        text = request.headers.get(b"last-event-id") or request.parameters().one("cursor")
        cursor = parse_cursor(text, len(wanted.topics)) if text else None
        for at, topic in enumerate(wanted.topics):
            extent = await extent_of(self.feeds, topic)
            if cursor is None:
                offsets = await extent.at(wanted.start)
            else:
                offsets, found = await extent.resumed(cursor.places[at], cursor.valid_ms)
                gaps += [
                    b"event: gap\ndata: %b\n\n" % msgspec.json.encode(g._asdict()) for g in found
                ]
            source = Source(
                topic, extent.topic.id, len(offsets), wanted.key_format, wanted.value_format
            )
            if not self.feeds.is_followed(source) and self._watch.feed_count() >= limits.FEEDS:
                raise Refusal(PASSING, f"The streams read {limits.FEEDS} topics already.")
            feed = self.feeds.follow(source, extent.ends, self._waiter)
            stack.callback(self.feeds.leave, feed, self._waiter)
            self._cursor.places.append(Place(source.topic_id, offsets))
            self._followers.append(_Follower(feed, self._cursor.places[-1]))
            ends.append(Place(source.topic_id, list(extent.ends.values())))
        if len(Cursor(1, wall_ms(), ends).encode()) > limits.CURSOR_CHARS:
            raise Refusal(
                400, "The stream has too many partitions for its position to fit in a header."
            )
        return b"".join(gaps)

    def _position(self, more: bytes = b"") -> bytes:
        """Return an event with the current cursor, and with the lines `more`.

        It has empty data, because some clients ignore an event that has only an id.
        """
        self._last_id = self._cursor.encode()
        return b"event: position\n%bdata: {}\nid: %b\n\n" % (more, self._last_id)

    async def _follow(self) -> None:
        followers = self._followers
        while monotonic_ms() < self.until_ms and not any(each.feed.has_ended for each in followers):
            self._waiter.clear()
            for each in followers:
                await self._advance(each)
            if monotonic_ms() - self.sent_ms >= limits.KEEP_ALIVE_MS:
                await self._write(self._position(_comment("keep-alive")))
            await self._waiter.wait()
        await self._write(self._position())

    async def _advance(self, follower: _Follower) -> None:
        feed, offsets = follower.feed, follower.place.offsets
        pieces, is_in_step = feed.since(follower.count)
        follower.count = feed.count
        ends = {} if is_in_step else dict(feed.positions)
        await self._write_pieces(offsets, pieces)
        if behind := [(p, offsets[p]) for p, end in ends.items() if offsets[p] < end]:
            # A broker fills a response with the first partitions, so they take turns at being first.
            self._turns += 1
            first = self._turns % len(behind)
            pieces = await self.feeds.catch_up(feed, dict(behind[first:] + behind[:first]))
            await self._write_pieces(offsets, pieces)
            follower.count = -1
            self._waiter.set()

    async def _write_pieces(self, offsets: list[int], pieces: list[Piece]) -> None:
        if pieces:
            self.unsent = sum(each.size for each in pieces)
            for data in self._writes(offsets, pieces):
                await self._write(data)
            self.unsent = 0

    def _writes(self, offsets: list[int], pieces: list[Piece]) -> Iterator[bytes]:
        """Yield the events that come next, and move `offsets` past them."""
        cursor, matches, out = self._cursor, self._wanted.matches, bytearray()
        has_all_ids = sum(len(each.offsets) for each in cursor.places) <= _SMALL_CURSOR
        for partition, start, end, events, _ in pieces:
            if not start <= offsets[partition] < end:
                continue
            first = bisect_left(events, offsets[partition], key=_OFFSET)
            for event in filter(matches, events[first:]):
                if out:
                    out += b"id: %b\n\n" % self._last_id if has_all_ids else b"\n"
                offsets[partition] = event.offset + 1
                self._last_id = cursor.encode() if has_all_ids else b""
                out += event.data
                self._watch.events_sent += 1
                if len(out) >= _WRITE_BYTES:
                    yield self._finished(out)
            offsets[partition] = end
        if out:
            yield self._finished(out)

    def _finished(self, out: bytearray) -> bytes:
        self._last_id = self._last_id or self._cursor.encode()
        data = b"%bid: %b\n\n" % (bytes(out), self._last_id)
        out.clear()
        return data

    async def _write(self, data: bytes) -> None:
        self.sent_ms = monotonic_ms()
        held, self.unsent = self.unsent, self.unsent + len(data)
        await self._send({"type": "http.response.body", "body": data, "more_body": True})
        self.unsent = held


class Watch:
    """All streams of a process. It wakes them for their timers, and ends those that have stalled."""

    def __init__(self) -> None:
        self.streams: set[Stream] = set()
        self.events_sent = 0
        self.is_stopping = False
        self._ticking: asyncio.Task[None] | None = None

    def feed_count(self) -> int:
        """How many feeds the streams follow."""
        return sum(len(feeds.tasks) for feeds in {each.feeds for each in self.streams})

    def add(self, stream: Stream) -> None:
        """Watch a stream until it is removed. Raises `Refusal`."""
        if self.is_stopping or len(self.streams) >= limits.STREAMS:
            why = "is stopping" if self.is_stopping else f"has {limits.STREAMS:,} streams already"
            raise Refusal(PASSING, f"The gateway {why}.")
        self.streams.add(stream)
        self._ticking = self._ticking or asyncio.create_task(self._tick())

    def remove(self, stream: Stream) -> None:
        """Forget a stream that has ended."""
        self.streams.remove(stream)
        if self._ticking and not self.streams:
            self._ticking.cancel()
            self._ticking = None

    def stop(self) -> None:
        """End all streams, and take no more."""
        self.is_stopping = True
        for stream in self.streams:
            stream.end()

    async def _tick(self) -> None:
        clock = HostClock(asyncio.get_running_loop())
        while True:
            await clock.sleep(_TICK_MS)
            now_ms, held = monotonic_ms(), sum(each.unsent for each in self.streams)
            for stream in sorted(self.streams, key=attrgetter("sent_ms")):
                quiet_ms = now_ms - stream.sent_ms
                patience_ms = _TICK_MS if held > limits.UNSENT_BYTES else limits.STALLED_MS
                if stream.unsent and quiet_ms >= patience_ms:
                    held -= stream.unsent
                    stream.end()
                elif quiet_ms >= limits.KEEP_ALIVE_MS or now_ms >= stream.until_ms:
                    stream.wake()
