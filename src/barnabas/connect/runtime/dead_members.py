"""Lets a standalone worker's sink task remove the group member that a killed worker has left.

The group would otherwise wait for that member's session to expire. While a task is a member, it
locks an empty file beside the worker's offsets, whose name is made from the group and the member
id. A file that is there but not locked therefore proves that its member's process has ended.

This only saves time, so a folder that can't be written or a refused request is ignored.
"""

import hashlib
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from barnabas import AdminError
from barnabas.client.errors import ClientError
from barnabas.host.files.locks import folder_locked, is_locked, lock_file
from barnabas.sync import Admin


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


class MemberFile:
    """The file of one task. `offsets` is the path of the worker's offsets file."""

    def __init__(self, offsets: Path, group: str) -> None:
        self._folder, self._group = offsets.parent, group
        self._prefix = f".barnabas-member-{_digest(group)}-"
        self._held, self._member_id = ExitStack(), ""

    def _path(self, member_id: str) -> Path:
        return self._folder / (self._prefix + _digest(member_id))

    def remove_dead_members(self, admin: Callable[[], Admin]) -> None:
        """Remove the members whose processes have ended from the group, and delete their files."""
        with suppress(OSError, AdminError, ClientError):
            with folder_locked(self._folder):
                dead = {p for p in self._folder.glob(f"{self._prefix}*") if not is_locked(str(p))}
                for path in dead:
                    path.unlink()
            if dead:
                members = admin().describe_consumer_groups([self._group])[self._group].members
                if ids := [m.member_id for m in members if self._path(m.member_id) in dead]:
                    admin().remove_members_from_consumer_group(
                        self._group, member_ids=ids, reason="its worker was killed"
                    )

    def hold(self, member_id: str) -> None:
        """Lock the file of this member id, in place of any earlier one."""
        if member_id != self._member_id:
            self.release()
            self._member_id, path = member_id, self._path(member_id)
            with suppress(OSError):
                self._folder.mkdir(parents=True, exist_ok=True)
                with folder_locked(self._folder):
                    self._held.callback(path.unlink)
                    self._held.callback(lock_file(str(path)))

    def release(self) -> None:
        """Delete the file, after the member has left its group."""
        with suppress(OSError):
            self._held.close()
