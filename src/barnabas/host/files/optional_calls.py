"""Recognises that an optional system call is unavailable, so that callers can fall back."""

import errno
from typing import Final

REFUSED: Final = frozenset(
    {errno.ENOSYS, errno.EPERM, errno.EACCES, errno.EINVAL, errno.EOPNOTSUPP, errno.ENOTSUP}
)
"""The errno values with which a sandbox, an old kernel or a file system refuses a system call."""
