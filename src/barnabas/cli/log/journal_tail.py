"""Finds the batches of a segment that are still only in the node's journal. Nothing is written.

A node appends new batches to its log directory's journal first, and writes them to the segments
later. So the segments of a running or crashed node may lack their newest batches.
"""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Buffer
from barnabas.server.log import names
from barnabas.server.log.checkpoints import decode_partition_metadata
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.journal import CAPACITY, Entry, generation_of, read_frames

INTO_SEGMENTS = (
    "Start the node on that directory and stop it. That writes its journal into the segments."
)


class JournalTail(NamedTuple):
    """The end of a segment as it will be once the journal is written into it.

    `data` replaces the segment's bytes from `position` on.
    """

    position: int
    data: bytes


class Journals:
    """Reads and caches the journal of each log directory. Raises `Failure` if one cannot be read."""

    def __init__(self) -> None:
        self._entries: dict[Path, dict[tuple[str, int], list[Entry]]] = {}

    def entries(self, segment: Path) -> list[Entry]:
        """The journal's entries for a `.log` file.

        Call this before you read the file. A running node drops an entry only after writing it to
        the file, so in that order no batch is missed.
        """
        segment = segment.resolve()
        folder, parsed = segment.parent, names.parse_file(segment.name)
        if parsed is None or parsed[1] != names.LOG:
            return []
        try:
            if folder.parent not in self._entries:
                self._entries[folder.parent] = _read(folder.parent)
            found = self._entries[folder.parent].get((folder.name, parsed[0]), [])
            # Use the journal only for the newest segment. An older one is complete, and may have
            # been compacted since the entries were written.
            if not found or max(folder.glob(f"*{names.LOG}")) != segment:
                return []
            topic_id = _topic_id(folder)
        except OSError as error:
            text = f"The newest records of {segment} may be in the journal: {error}."
            raise Failure(text, Exit.FAILED, INTO_SEGMENTS) from None
        return [each for each in found if topic_id in (None, each.topic_id)]


def tail_of(content: Buffer, entries: list[Entry]) -> JournalTail | None:
    """Work out what the journal's `entries` add to a segment's `content`.

    Returns None if the segment already has all the entries. It also returns None if there is a gap
    between the end of the segment and the first entry that the segment lacks.
    """
    lacking = (e for e in entries if content[e.position : e.position + len(e.data)] != e.data)
    first = next(lacking, None)
    if first is None or first.position > len(content):
        return None
    data = bytearray(content[first.position :])
    for each in entries:
        if 0 <= (at := each.position - first.position) <= len(data):
            data[at : at + len(each.data)] = each.data
    return JournalTail(first.position, bytes(data))


def refuse_if_journaled(segments: list[Path]) -> None:
    """Raise `Failure` if some records of these segments are only in a journal.

    Call this before reading segment files without their journal.
    """
    journals = Journals()
    for path in segments:
        for each in journals.entries(path):
            with path.open("rb") as file:
                file.seek(each.position)
                if file.read(len(each.data)) != each.data:
                    text = f"The newest records of {path} are only in its node's journal."
                    raise Failure(text, Exit.FAILED, INTO_SEGMENTS)


def _read(directory: Path) -> dict[tuple[str, int], list[Entry]]:
    contents: list[bytes] = []
    for name in (names.OLD_JOURNAL, *names.JOURNALS):
        with suppress(FileNotFoundError), (directory / name).open("rb") as file:
            contents.append(file.read(CAPACITY))
    with suppress(FileNotFoundError):
        (directory / names.CLEAN_SHUTDOWN).stat()
        if not (directory / names.JOURNAL_GUARD).exists():
            # The guard is an empty directory that exists while the journal may hold batches
            # (`server/log/journal_restore.py`). A clean shutdown marker without the guard means
            # that the journal is stale: another program has used the log directory after the
            # journal was written.
            return {}
    found: dict[tuple[str, int], list[Entry]] = {}
    for content in sorted(contents, key=generation_of):
        for each in read_frames(content):
            found.setdefault((each.name, each.base_offset), []).append(each)
    return found


def _topic_id(folder: Path) -> bytes | None:
    try:
        return decode_partition_metadata((folder / names.PARTITION_METADATA).read_bytes())
    except FileNotFoundError, LogDamaged:
        return None
