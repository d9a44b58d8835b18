"""Lets the application's event loop run while an asyncio consumer works through a backlog.

Another thread keeps records ready, so a read never has to wait. If the handler does not suspend
either, nothing else runs on the loop: no probe, and not the producer that sends the results.
"""

from typing import Final

from barnabas.ports import Clock

TURN_MS: Final = 10
"""How long reading goes on before the loop gets a turn."""
_MAX_STRIDE: Final = 256


class LoopTurns:
    """Says when the loop is due a turn."""

    def __init__(self, clock: Clock) -> None:
        self._now_ms, self._sleep = clock.monotonic_ms, clock.sleep
        self._turn_ms = self._stride_ms = self._now_ms()
        self.stride = 1
        """How many events to yield between calls of `is_due`, which is too slow for each one."""

    def is_due(self) -> bool:
        """Whether to await `give` before more records are taken."""
        now = self._now_ms()
        took_ms, self._stride_ms = now - self._stride_ms, now
        fitting = self.stride * TURN_MS // max(took_ms, 1)
        self.stride = max(1, min(fitting, 2 * self.stride, _MAX_STRIDE))
        return now - self._turn_ms >= TURN_MS

    async def give(self) -> None:
        """Let the loop run once."""
        await self._sleep(0)
        self.given()

    def given(self) -> None:
        """Note that the loop has just run, because the reader has waited."""
        self._turn_ms = self._stride_ms = self._now_ms()
