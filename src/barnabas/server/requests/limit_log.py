"""A rate-limited warning that a limit has been reached."""

from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.allowance import EXCESS_SHARE, Allowance
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.server.context import NodeContext

log = get_logger("barnabas.server")

REPEAT_MS: Final = 60_000


class LimitLog:
    """Logs the warning `text` at most once a minute, however many requests are refused."""

    def __init__(self, clock: Clock, text: str) -> None:
        self._clock = clock
        self._text = text
        self._next_ms = clock.monotonic_ms()

    def note(self) -> None:
        """Log the warning for a refused request, unless it was logged in the last minute."""
        if self._is_due():
            log.warning("%s", self._text)

    def note_about(self, *arguments: object) -> None:
        """Like `note`, for a text with placeholders such as `%s`, which `arguments` fill."""
        if self._is_due():
            log.warning(self._text, *arguments)

    def _is_due(self) -> bool:
        now_ms = self._clock.monotonic_ms()
        if now_ms < self._next_ms:
            return False
        self._next_ms = now_ms + REPEAT_MS
        return True


def limit_text(node: NodeContext, setting: str) -> str:
    """Name this broker's part of a limit of the whole node, for a message."""
    count, whole = node.config.broker_count, f"{setting}={node.config.get_int(setting)}"
    return whole if count == 1 else f"this broker's 1/{count} of {whole}"


def allowance_of(node: NodeContext, setting: str, what: str, command: str) -> Allowance:
    """Create the `Allowance` for a memory limit that the config `setting` sets.

    The argument `what` is a plural noun for the things that use the memory. The warning says that
    they have reached the limit, and suggests running `barnabas <command>` to find the client.
    """
    limit = node.config.share(setting)
    text = (
        f"requests are refused: {what} have reached {limit_text(node, setting)}, or unusually large "
        f"ones 1/{EXCESS_SHARE} of it; look for the client with `barnabas {command}`, or raise the setting"
    )
    return Allowance(limit, LimitLog(node.clock, text).note)
