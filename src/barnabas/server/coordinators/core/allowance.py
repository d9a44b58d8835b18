"""A memory limit on one kind of client-created state: members, offsets, producers or configs.

The code that handles a request checks the limit before it adds anything. Replaying the log only
counts the usage and never refuses a record, so a log can always be loaded.

Usage is measured twice. `total` is all the estimated bytes. `excess` counts only the extra bytes of
unusually large entries, such as a member with huge metadata. It is part of `total`, and has a lower
limit of its own.
"""

from collections.abc import Callable
from typing import Final

from barnabas.wire.errors import ErrorCode, KafkaError

UNBOUNDED: Final = 1 << 62
EXCESS_SHARE: Final = 8
"""Excess bytes may use 1/8 of the limit, so a few huge entries cannot crowd out normal ones."""
RESERVE_SHARE: Final = 10
"""1/10 of the limit is reserved for existing clients, so they still work if the rest is full."""


def text_bytes(text: str) -> int:
    """An upper bound on the bytes that a string's characters take in memory.

    One wide character makes Python widen all characters of the string.
    """
    return len(text) if text.isascii() else 4 * len(text)


class Allowance:
    """One memory limit, and how much of it is in use.

    `total` is the estimated bytes in use, and `excess` is the part of them beyond the normal size
    of the entries. `refused` is called each time something is refused for lack of memory.
    """

    def __init__(
        self,
        limit: int = UNBOUNDED,
        refused: Callable[[], None] | None = None,
        excess_limit: int | None = None,
    ) -> None:
        self.limit = limit
        self._excess_limit = excess_limit
        self._refused = refused
        self.total = 0
        self.excess = 0

    def fits(self, total: int, excess: int, *, known: bool) -> bool:
        """Whether `total` more bytes, of which `excess` are excess, stay within the limits.

        A `known` client, which already has state here, may also use the reserve. A change that adds
        nothing always fits.
        """
        limit = self.limit if known else self.limit - self.limit // RESERVE_SHARE
        excess_limit = limit // EXCESS_SHARE if self._excess_limit is None else self._excess_limit
        return (total <= 0 or self.total + total <= limit) and (
            excess <= 0 or self.excess + excess <= excess_limit
        )

    def beyond(self, percent: int) -> int:
        """By how many bytes the usage is above `percent` of either limit, or 0."""
        limit = self.limit * percent // 100
        return max(0, self.total - limit, self.excess - limit // EXCESS_SHARE)

    def note_refusal(self) -> None:
        """Call the `refused` callback, because something did not fit within the limit."""
        if self._refused is not None:
            self._refused()

    def admit(self, total: int, excess: int, *, known: bool) -> None:
        """Check that the additional bytes fit, as `fits` does.

        Otherwise raises `KafkaError` COORDINATOR_NOT_AVAILABLE, which all clients retry.
        """
        if not self.fits(total, excess, known=known):
            self.note_refusal()
            raise KafkaError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE,
                "The coordinator has reached a memory limit; the node's log names the setting.",
            )


class Account:
    """The memory that one shard uses of a shared `Allowance`.

    A shard is a coordinator's state machine for one partition of its internal topic. Its usage
    counts against the allowance only between `open` and `close`, so a shard that fails to load
    leaves nothing charged.
    """

    def __init__(self) -> None:
        self.allowance = Allowance()
        self.total = 0
        self.excess = 0
        self._open = False

    def add(self, total: int, excess: int = 0) -> None:
        """Add to the usage. Negative numbers release memory."""
        self.total += total
        self.excess += excess
        if self._open:
            self.allowance.total += total
            self.allowance.excess += excess

    def open(self) -> None:
        """Start counting against the allowance, once the shard is loaded."""
        if not self._open:
            self._open = True
            self.allowance.total += self.total
            self.allowance.excess += self.excess

    def close(self) -> None:
        """Stop counting against the allowance, when the shard is unloaded."""
        if self._open:
            self._open = False
            self.allowance.total -= self.total
            self.allowance.excess -= self.excess
