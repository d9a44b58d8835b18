"""`ClockWatch`: gives a node's `CheckedClock` the other brokers' times, and that of its last run.

Brokers send their time in a private tag of ApiVersions. Apache Kafka's brokers don't, and are
ignored.

Two times survive a restart, as modification times of files in each log directory. The lock file's
is when the node last ran. That of the empty file `barnabas.clock-jump` is the time to which the
clock jumped, for as long as that jump is not accepted.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import ClientError
from barnabas.client.node_status import clock_reading, clock_request
from barnabas.server.log import names
from barnabas.server.log.checked_clock import CheckedClock, ClockReading
from barnabas.server.log.directory import LogDirectory
from barnabas.server.scheduling.signal import Signal
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.private_tags import CLOCK, CLOCK_READING, encode_tag

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from barnabas.server.context import NodeContext
    from barnabas.server.internode import Peer
    from barnabas.server.log.directory import LogDirectory

INTERVAL_MS: Final = 10_000
#: The polling interval while clocks disagree. Machines that wake from sleep together correct their
#: clocks one after the other, so the disagreement may be brief.
SKEW_INTERVAL_MS: Final = 1_000
#: A reading that takes longer than this is dropped, because it could be off by as much.
TIMEOUT_MS: Final = 2_000
#: How many other brokers are polled. With this one that makes five, which outvote two wrong clocks.
PEERS: Final = 4
MARK_INTERVAL_MS: Final = 600_000


def clock_tag(clock: CheckedClock) -> bytes:
    """Encode this node's clock reading as the `CLOCK` tag of an ApiVersions response."""
    return encode_tag(CLOCK, CLOCK_READING.pack(*clock.read()))


def recall_last_run(clock: CheckedClock, directories: Sequence[LogDirectory]) -> None:
    """Report to the clock when the node last ran, and any jump it had not accepted. Blocks."""
    if (used_ms := _modified_ms(directories, names.LOCK)) is not None:
        clock.last_used(used_ms, _modified_ms(directories, names.CLOCK_JUMP))


def _modified_ms(directories: Sequence[LogDirectory], name: str) -> int | None:
    times = []
    for home in directories:
        with suppress(OSError):
            times.append(home.disk.modified_ms(f"{home.path}/{name}"))
    return max(times, default=None)


class ClockWatch:
    """Polls other brokers' clocks, and records the time on disk. A registered broker runs it."""

    def __init__(
        self,
        node: NodeContext,
        homes: Sequence[LogDirectory],
        shared_peer: Callable[[int, str], Peer],
    ) -> None:
        self._node = node
        self._homes = homes
        self._shared_peer = shared_peer
        self._clock = node.checked_clock
        self._jumps = Signal(node.clock)
        self._clock.on_jump = self._jumps.fire
        if self._peers():
            self._clock.await_peers()

    async def run(self) -> None:
        """Compare clocks and mark the directories as in use, until cancelled."""
        node = self._node
        mark_ms = node.clock.monotonic_ms()
        while True:
            peers = self._peers()
            if peers:
                await asyncio.gather(*map(self._ask, peers))
            self._clock.peers_read(peers)
            if node.clock.monotonic_ms() >= mark_ms:
                mark_ms = node.clock.monotonic_ms() + MARK_INTERVAL_MS
                await node.executor.run(
                    partial(self._mark, self._clock.deletion_ms(), self._clock.doubted_ms())
                )
            await self._jumps.wait(SKEW_INTERVAL_MS if self._clock.skew_ms else INTERVAL_MS)

    def _peers(self) -> list[int]:
        """The brokers to poll: the next `PEERS` ids after this node's, wrapping around.

        A node has one clock, so only its first broker is polled.
        """
        own, cluster = self._node.config.first_broker_id, self._node.image.cluster
        others = (each for each in cluster.brokers if each != own and each not in cluster.nodes)
        return sorted(others, key=lambda each: (each < own, each))[:PEERS]

    async def _ask(self, node_id: int) -> None:
        node = self._node
        known = node.image.cluster.brokers.get(node_id)
        if known is None or known.fenced:
            return
        with suppress(ClientError, KafkaError, TimeoutError):
            async with asyncio.timeout(TIMEOUT_MS / 1000):
                peer = self._shared_peer(node_id, "clock")
                response = await peer.request(clock_request(), ApiVersionsResponse)
            if reading := clock_reading(response):
                self._clock.peer_read(node_id, ClockReading(*reading))

    def _mark(self, now_ms: int, doubted_ms: int | None) -> None:
        for home in self._homes:
            if home.offline is None:
                with suppress(OSError):  # a disk failure is reported by the next write
                    home.disk.set_modified_ms(f"{home.path}/{names.LOCK}", now_ms)
                    path = f"{home.path}/{names.CLOCK_JUMP}"
                    if doubted_ms is not None:
                        home.disk.open(path, create=True).close()
                        home.disk.set_modified_ms(path, doubted_ms)
                    elif home.disk.exists(path):
                        home.disk.unlink(path)
