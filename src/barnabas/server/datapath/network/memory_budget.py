"""Bounds the memory that connections hold together: incoming frames and unsent responses.

Frames: a connection holds only what has arrived (`connection.py`), and all share one budget. A
connection whose frame would exceed it is paused. One waiting frame at a time may exceed the budget,
alternately the most complete and the oldest, so that none starves. While frames wait, connections
that hold memory without progress are closed.

Frames that throttled clients (`mute.py`) sent earlier have a separate budget, so that they do not
block other clients.

Complete Produce requests keep their frames until they are answered. Above their own limit
(`crowded`) no frame grows. They complete without any client's help, so this cannot deadlock.

Responses: unread responses stay in memory. The more there are, the less the next Fetch returns.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import Final, Protocol, final

from barnabas.server.requests.limits import (
    FETCH_LEAST_BYTES,
    FETCH_RESPONSE_BYTES,
    MUTED_BYTES,
    PARKED_BYTES,
    RECEIVE_BYTES,
    REPLICA_UNSENT_BYTES,
    UNSENT_BYTES,
)
from barnabas.server.scheduling.scheduler import CLIENT, CONTROLLER, REPLICA

DISK_READS: Final = 8


class FrameReader(Protocol):
    """A connection whose frame wants memory."""

    @property
    def wanted(self) -> int:
        """Bytes that it needs to go on."""

    @property
    def lacking(self) -> int:
        """Bytes that have not arrived yet."""

    def granted(self) -> None:
        """Take them and go on."""


@final
class MemoryBudget:
    """Counts the bytes of unfinished and waiting frames, and of answers that clients do not take."""

    __slots__ = (
        "_muted",
        "_oldest_next",
        "_overdrawn",
        "_own_limit",
        "_unsent_limit",
        "_waiting",
        "crowded",
        "disk_reads",
        "limit",
        "muted_too_much",
        "parked",
        "parked_limit",
        "resize",
        "unsent",
        "used",
    )

    def __init__(
        self,
        limit: int,
        resize: Callable[[bytearray, int], object],
        unsent_limit: int = UNSENT_BYTES,
    ) -> None:
        self._unsent_limit = unsent_limit
        self.limit = self._own_limit = limit
        #: `ports.Machine.resize`, for frames.
        self.resize = resize
        #: Throttled connections exceed their separate budget while other frames wait.
        self.muted_too_much = False
        #: Bytes of frames that are incomplete or wait for their turn.
        self.used = 0
        #: Bytes of Produce requests that wait for their answer, and whether those are too many.
        self.parked = 0
        self.parked_limit: int = PARKED_BYTES
        self.crowded = False
        #: Bytes of answers queued at clients that do not read.
        self.unsent = 0
        #: By volume. A Fetch holds it while it reads uncached pages, which `unsent` does not count.
        self.disk_reads: defaultdict[object, asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(DISK_READS)
        )
        self._muted = 0
        self._waiting: dict[FrameReader, None] = {}
        self._overdrawn: FrameReader | None = None
        self._oldest_next = True

    @property
    def tight(self) -> bool:
        """Whether the budget for frames is spent."""
        return self.used > self.limit

    @property
    def frames_wait(self) -> bool:
        """Whether some frame waits for memory."""
        return bool(self._waiting)

    @property
    def answers_wait(self) -> bool:
        """Whether clients that do not read hold so much that Fetch gets the least."""
        return self.unsent > self._unsent_limit - FETCH_LEAST_BYTES

    def may_grow(self, reader: FrameReader, more: int) -> bool:
        """Whether `reader` may allocate `more` bytes now. If not, `granted` is called later."""
        if reader is self._overdrawn or self.used + more <= self.limit:
            return True
        if self._overdrawn is None and not self.crowded:
            self._overdrawn = reader
            return True
        self._waiting[reader] = None
        return False

    def give_up(self, reader: FrameReader) -> None:
        """The reader's frame is complete or its connection gone: it waits for nothing."""
        self._waiting.pop(reader, None)
        if self._overdrawn is reader:
            self._overdrawn = None
        self._grant()

    def set_apart(self, muted: int) -> None:
        """Exempt `muted` bytes, the frames of throttled connections, from the budget."""
        self._muted = min(muted, MUTED_BYTES)
        if not self.crowded:
            self.limit = self._own_limit + self._muted
            self._grant()
        self.muted_too_much = muted > MUTED_BYTES and self.frames_wait

    def hold(self, size: int) -> None:
        """A frame is being read in slices (`time_slicing.py`)."""
        self.used += size

    def release(self, size: int) -> None:
        """Undo `hold`."""
        self.used -= size
        self._grant()

    def park(self, size: int) -> None:
        """A Produce waits, and its frame with it."""
        self.parked += size
        if self.parked > self.parked_limit:
            self.crowded = True
            self.limit = -1

    def unpark(self, size: int) -> None:
        """Undo `park`."""
        self.parked -= size
        if self.crowded and self.parked <= self.parked_limit:
            self.crowded = False
            self.limit = self._own_limit + self._muted
            self._grant()

    def _grant(self) -> None:
        while self._waiting and not self.crowded:
            reader = min(self._waiting, key=lambda each: each.lacking)
            if self.used + reader.wanted > self.limit:
                if self._overdrawn is not None:
                    return
                self._oldest_next = not self._oldest_next
                if self._oldest_next:
                    reader = next(iter(self._waiting))
                self._overdrawn = reader
            del self._waiting[reader]
            reader.granted()

    @property
    def answers_full(self) -> bool:
        """Whether response memory is exhausted. Then even the first batch, which Kafka always
        returns, is withheld if it exceeds `FETCH_CROWDED_BYTES`."""
        return self.unsent > 2 * self._unsent_limit

    def fetch_bytes(self) -> int:
        """The most that the next Fetch response may hold."""
        return min(FETCH_RESPONSE_BYTES, max(FETCH_LEAST_BYTES, self._unsent_limit - self.unsent))


def budgets(
    client_bytes: int, resize: Callable[[bytearray, int], object]
) -> dict[int, MemoryBudget]:
    """One budget for each traffic class, so that clients cannot use up what other nodes need."""
    return {
        CONTROLLER: MemoryBudget(RECEIVE_BYTES, resize),
        REPLICA: MemoryBudget(RECEIVE_BYTES, resize, REPLICA_UNSENT_BYTES),
        CLIENT: MemoryBudget(client_bytes, resize),
    }
