"""Reads and raises the limit on this process's open file descriptors."""

import sys
from contextlib import suppress
from typing import Final

_WINDOWS_DESCRIPTORS: Final = 8192
"""The fixed limit of Microsoft's C runtime. Sockets do not count towards it."""
_MACOS_OPEN_MAX: Final = 10_240
"""The soft limit to request where the hard limit is infinite, as on macOS.

Some versions of macOS refuse a higher one.
"""


def descriptor_limits() -> tuple[int, int]:
    """The current (soft) limit and the highest allowed (hard) limit. -1 means unlimited."""
    if sys.platform == "win32":
        return _WINDOWS_DESCRIPTORS, _WINDOWS_DESCRIPTORS
    import resource

    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft, hard = (-1 if each == resource.RLIM_INFINITY else each for each in limits)
    return soft, hard


def raise_descriptor_limit() -> int:
    """Raise the soft limit as far as allowed, and return it. -1 means unlimited."""
    soft, hard = descriptor_limits()
    if sys.platform != "win32" and soft != hard:
        import resource

        kept = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        with suppress(OSError, ValueError):
            wanted = max(soft, _MACOS_OPEN_MAX) if hard < 0 else hard
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, kept))
    return descriptor_limits()[0]
