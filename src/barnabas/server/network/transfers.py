"""The rule for transfers that hold memory: they are judged by their progress, never by their age.

A *transfer* is a frame that is arriving, or the responses that a peer has not read yet. Each sweep
of a listener compares what is left of a transfer with what was left before:

| the transfer                                   | what happens to it                              |
|------------------------------------------------|-------------------------------------------------|
| ends before its second sweep, as nearly all do | nothing                                         |
| has moved `PROGRESS_BYTES`                     | it is *long*, and leaves the ordinary budget    |
| has not moved that much within its patience    | it is *stalled*. Its connection is closed as    |
|                                                | soon as the budget that it counts in is short   |

Long transfers count in a budget of their own (`MemoryBudget.long`). So they may take any time, and
other requests and responses do not wait for them. A transfer above `LONG_TRANSFER_BYTES` is long
from the start, since it would fill the ordinary budget before a sweep could see it move.

Memory stays bounded because that second budget has a limit too. At the limit, long transfers wait
for each other. At twice the limit it takes no more, and further ones stay in the ordinary budget.

A frame cannot stall while the node itself has paused the connection. If the pause is because the
peer has responses to read, the frame shares their fate.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from barnabas.server.requests.limits import FRAME_PATIENCE_TICKS, PATIENCE_TICKS, PROGRESS_BYTES

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection


class Progress:
    """How one transfer has moved from sweep to sweep."""

    __slots__ = ("_left", "_patience", "moved")

    def __init__(self, left: int, patience: int) -> None:
        """Begin with `left` bytes to go, of which some must move within `patience` sweeps."""
        self._left = left
        self._patience = patience
        #: Whether the last sweep saw progress.
        self.moved = False

    def observe(self, left: int) -> None:
        """Note that `left` bytes are still to go. Call it once in each sweep."""
        self.moved = left <= self._left - PROGRESS_BYTES
        if self.moved:
            self._left, self._patience = left, PATIENCE_TICKS
        else:
            self._left = max(self._left, left)  # further responses may have been queued
            self._patience -= 1

    @property
    def stalled(self) -> bool:
        """Whether the transfer has used up its patience."""
        return self._patience <= 0


def review(connections: Iterable[Connection]) -> None:
    """Apply the rule to the transfers of a listener's connections. Call it once in each sweep."""
    holders = [each for each in connections if each.holds_memory]
    # Observe all before any memory is released. A frame that gets this memory catches up with what
    # the kernel has buffered, and that must not count as progress of its sender.
    for connection in holders:
        _observe(connection)
    for connection in holders:
        reason = hindrance(connection)
        if reason is None:
            _set_aside(connection)
            continue
        connection.fail(reason)
        responses = connection.responses
        if responses.transport is not None and responses.progress and responses.progress.stalled:
            responses.transport.abort()  # an orderly close would keep the bytes until they are read


def hindrance(connection: Connection) -> str | None:
    """Why the connection should be closed to free memory that others need, or None."""
    frame, responses = connection.frame, connection.responses
    if frame is not None and frame.memory.frames_wait:
        progress = _progress_of_frame(connection)
        if progress is not None and progress.stalled:
            return f"a request has stopped arriving after {frame.filled} bytes, while others wait"
    if connection.memory.muted_too_much and connection.muted and connection.held:
        return f"throttled, and {connection.held} bytes of its requests take memory"
    progress = responses.progress
    if progress is not None and progress.stalled and responses.charged.answers_wait:
        return f"the client does not read its answers, {responses.unsent} bytes"
    return None


def _observe(connection: Connection) -> None:
    frame, responses = connection.frame, connection.responses
    if responses.unsent and responses.transport is not None:
        left = responses.transport.unacknowledged()
        responses.progress = responses.progress or Progress(left, PATIENCE_TICKS)
        responses.progress.observe(left)
        if responses.progress.moved:
            connection.active_tick = connection.tick  # a client that reads is not idle
    if frame is not None and connection.paused:
        frame.progress = None
    elif frame is not None:
        frame.progress = frame.progress or Progress(frame.lacking, FRAME_PATIENCE_TICKS)
        frame.progress.observe(frame.lacking)


def _set_aside(connection: Connection) -> None:
    frame, responses = connection.frame, connection.responses
    progress = _progress_of_frame(connection)
    if frame is not None and progress is not None and progress.moved:
        frame.set_aside()
    if responses.progress is not None and responses.progress.moved:
        responses.set_aside()


def _progress_of_frame(connection: Connection) -> Progress | None:
    if connection.frame is None or connection.muted:
        return None
    responses = connection.responses
    return responses.progress if responses.blocked else connection.frame.progress
