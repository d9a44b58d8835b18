"""Refuses to start a new backup folder below a mount point whose drive is not mounted.

Without its drive, a backup folder looks new, and backups would fill the disk underneath. So each
backup records its folder's mount point in the user's state directory. Only the mount point is
checked, so a folder that was merely emptied is accepted, and so is another drive mounted there.
"""

import hashlib
import os
from contextlib import suppress
from pathlib import Path
from shlex import quote

from barnabas.backup.basis import MARK
from barnabas.backup.manifest import BackupError
from barnabas.host.files.disk import exists


def check_mounted(folder: str) -> None:
    """Check that the folder's drive is mounted, and record its mount point for later runs.

    Nothing is recorded unless the user has a writable home. Raises `BackupError` or `OSError`.
    """
    is_new = not exists(f"{folder}/{MARK}")  # do this first, because it triggers an automount
    path = Path(os.path.realpath(folder))
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    if not os.path.isabs(state):
        return
    for point in (path, *path.parents)[:-1]:
        note = Path(state, "barnabas/backup-mounts", hashlib.sha256(bytes(point)).hexdigest()[:16])
        if os.path.ismount(point):
            with suppress(OSError):
                note.parent.mkdir(0o700, parents=True, exist_ok=True)
                note.write_bytes(bytes(point))
            return
        if is_new and os.path.exists(note):
            raise BackupError(
                f"{point} was mounted during an earlier backup, and is not now. Mount it. "
                f"To use the disk below it instead, run `rm {quote(str(note))}`."
            )
