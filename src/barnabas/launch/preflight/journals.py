"""Checks whether a node would refuse to start because of a log directory's journal."""

from contextlib import closing, suppress

from barnabas.server.log.journal_restore import refusal
from barnabas.server.log.names import LOCK


def journal_refusal(directory: str) -> str:
    """The reason why a node would refuse to start with this directory's journal, or "".

    The result is also "" if a node is running there, or if this user may not open the files.
    """
    from barnabas.host.files.disk import HostDisk
    from barnabas.host.files.locks import is_locked

    with suppress(OSError), closing(HostDisk()) as disk:
        if not is_locked(f"{directory}/{LOCK}"):
            return refusal(disk, directory)
    return ""
