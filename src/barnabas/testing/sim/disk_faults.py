"""Faults of a simulated disk: which operation fails, when, and how."""

import errno
from dataclasses import dataclass
from random import Random

KINDS = (
    "create",
    "mkdir",
    "open",
    "read",
    "rename",
    "sync",
    "sync_dir",
    "truncate",
    "unlink",
    "write",
)
"""The kinds of operation that a fault may hit."""

_OPENS = ("open", "create", "list", "sync_dir", "connect")
NEEDED_BY = {
    errno.EMFILE: _OPENS,
    errno.ENFILE: _OPENS,
    errno.ENOMEM: ("open", "create", "mkdir", "read", "write", "rename", "connect"),
    errno.ENOBUFS: ("connect",),
    errno.ENOSPC: ("create", "mkdir"),
    errno.EDQUOT: ("create", "mkdir", "grow", "rename"),
    errno.EFBIG: ("grow",),
    errno.EBUSY: ("rename", "unlink"),
}
"""For each errno of an exhausted resource, the kinds of operation that fail with it.

ENOSPC here means a lack of inodes, since `SimDisk.capacity` simulates a lack of space. EBUSY means
that another program holds files open on Windows.
"""


class SimulatedCrash(BaseException):
    """Raised where the simulated machine crashes.

    It is not an `Exception`, so that the code under test does not catch it and carry on.
    """


@dataclass(slots=True)
class DiskFault:
    """A rule that makes some disk operations fail with the errno `number`.

    An operation matches if it is of this `kind` (one of `KINDS`) and its path contains `path`. The
    first `skip` matches succeed, and the next `times` fail. If `times` is -1, all later ones fail.
    A failing write still puts its first `partial` bytes in the file.
    """

    kind: str
    number: int = errno.EIO
    path: str = ""
    skip: int = 0
    times: int = 1
    partial: int = 0

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"unknown kind of operation {self.kind!r}; one of {', '.join(KINDS)}")


class DiskFaults:
    """The faults of one disk: explicit `rules`, random errors and delays, and exhausted resources.

    Each rate is a probability per operation, from 0 to 1.
    """

    __slots__ = (
        "bandwidth",
        "cold_rate",
        "error_rate",
        "exhausted",
        "rules",
        "slow_rate",
        "slow_us",
        "stall_spares",
        "stall_us",
        "stalled",
    )

    def __init__(self) -> None:
        self.rules: list[DiskFault] = []
        self.error_rate = 0.0
        """The probability that a write, sync or read fails with EIO."""
        self.exhausted = 0
        """The errno of a resource that has run out, or 0."""
        self.cold_rate = 0.0
        """The probability that a non-blocking read finds that its page is not in the cache."""
        self.slow_rate = 0.0
        """The probability that an operation takes `slow_us` instead of its usual time."""
        self.slow_us = 200_000
        self.bandwidth = 0
        """The bytes per second that all syncs together get onto the device, or 0 for no limit."""
        self.stall_us = 0
        """Extra time for every sync of a file, to simulate a device that hangs."""
        self.stall_spares: str | tuple[str, ...] | None = None
        """Prefixes of paths that are on another device, so that their syncs do not stall."""
        self.stalled = 0
        """The number of syncs that have stalled so far."""

    def lacks(self, kind: str) -> bool:
        """Whether this kind of operation needs a resource that has run out."""
        return kind in NEEDED_BY.get(self.exhausted, ())

    def match(self, kind: str, path: str, random: Random) -> DiskFault | None:
        """Return the fault that hits this operation, if any.

        The operation counts against the `skip` or `times` of the rules that it matches.
        """
        if self.exhausted and self.lacks(kind):
            return DiskFault(kind, self.exhausted)
        for rule in self.rules:
            if rule.kind != kind or rule.path not in path or rule.times == 0:
                continue
            if rule.skip > 0:
                rule.skip -= 1
                continue
            rule.times -= 1
            return rule
        if (
            self.error_rate > 0
            and kind in ("read", "sync", "write")
            and random.random() < self.error_rate
        ):
            return DiskFault(kind)
        return None
