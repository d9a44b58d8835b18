"""Names of files and directories of a log."""

import re
from typing import Final

from barnabas.placement.nodes import BROKER_DIR

LOG: Final = ".log"
OFFSET_INDEX: Final = ".index"
TIME_INDEX: Final = ".timeindex"
TXN_INDEX: Final = ".txnindex"
SNAPSHOT: Final = ".snapshot"
DELETED: Final = ".deleted"
TEMPORARY: Final = ".tmp"
"""The suffix of a file whose contents are not complete, or not durable, yet."""
CLEANED: Final = ".cleaned"
SWAP: Final = ".swap"
KRAFT_SNAPSHOT_DELETED: Final = ".checkpoint.deleted"

DELETE_DIR: Final = "-delete"
FUTURE_DIR: Final = "-future"
STRAY_DIR: Final = "-stray"

LEADER_EPOCHS: Final = "leader-epoch-checkpoint"
PARTITION_METADATA: Final = "partition.metadata"
META_PROPERTIES: Final = "meta.properties"
BOOTSTRAP: Final = "bootstrap.checkpoint"
LOCK: Final = ".lock"
CLOCK_JUMP: Final = "barnabas.clock-jump"
CLEAN_SHUTDOWN: Final = ".kafka_cleanshutdown"
RECOVERY_POINTS: Final = "recovery-point-offset-checkpoint"
LOG_STARTS: Final = "log-start-offset-checkpoint"
HIGH_WATERMARKS: Final = "replication-offset-checkpoint"
CLEANER_POINTS: Final = "cleaner-offset-checkpoint"
#: A checkpoint with times in place of offsets: when each compacted replica was last in its ISR.
IN_SYNC: Final = "barnabas.in-sync"
METADATA_TOPIC: Final = "__cluster_metadata"
METADATA_DIR: Final = "__cluster_metadata-0"
REMOTE_CACHE: Final = "remote-log-index-cache"
#: The single journal file of releases up to early 0.2.0. They delete it even if they refuse to start.
OLD_JOURNAL: Final = "barnabas.journal"
JOURNALS: Final = ("barnabas.1.journal", "barnabas.2.journal")
#: Appended to the name of a journal that could not be restored in full.
UNRESTORED: Final = ".unrestored"
#: An operator creates this file to let the next start proceed although the journal has lost data.
ACCEPT_LOSS: Final = "accept-journal-loss"
#: An empty directory that exists while the journal is in use. Apache Kafka and early 0.2.0 do not
#: read this journal, and would miss acknowledged records. Both refuse to start if they find a
#: directory that is not a partition, and print its name, which tells the operator what to do.
JOURNAL_GUARD: Final = "start-and-stop-the-latest-barnabas-here-first"
#: Further guards, by the most bytes of a journal file that releases 0.3 and 0.4 read. Each is
#: created once a file exceeds that size, so that those releases refuse to start.
LARGE_JOURNAL_GUARDS: Final = {
    16 << 20: "large-journal-" + JOURNAL_GUARD,
    64 << 20: "larger-journal-" + JOURNAL_GUARD,
}
#: With an id, a file in the node's directory which says that this broker's folder must exist.
BROKER_MARKER: Final = "barnabas.broker."
TIER_STATE: Final = "barnabas.tier"
LATE_RECORDS: Final = "barnabas.late"
#: With a range of offsets, a file of an event store's key index (`server/events/runs.py`).
KEY_RUN: Final = "barnabas-keys-"
MANIFEST: Final = "barnabas-segments" + DELETED

SEGMENT_SUFFIXES: Final = (LOG, OFFSET_INDEX, TIME_INDEX, TXN_INDEX)
INDEX_SUFFIXES: Final = (OFFSET_INDEX, TIME_INDEX, TXN_INDEX)

MAX_NAME: Final = 255
MAX_LONG: Final = 2**63 - 1

_SEGMENT_FILE: Final = re.compile(r"^(\d{20})(\.log|\.index|\.timeindex|\.txnindex|\.snapshot)$")
_MARKED_DIR: Final = re.compile(r"^(\S+)-(\d+)\.([0-9a-f]{32})(-delete|-future|-stray)$")
# A long topic name is shortened in a `-delete` or `-stray` name, and the partition number may be
# cut off with it.
_CUT_DIR: Final = re.compile(r"^\S+\.([0-9a-f]{32})(-delete|-stray)$")
_PARTITION_DIR: Final = re.compile(r"^([a-zA-Z0-9._-]+)-(\d{1,10})$")


def offset_name(offset: int) -> str:
    """The 20-digit prefix of a segment's files."""
    return f"{offset:020d}"


def parse_file(name: str) -> tuple[int, str] | None:
    """(offset, suffix) of a segment or snapshot file, `None` for anything else."""
    match = _SEGMENT_FILE.match(name)
    if match is None:
        return None
    offset = int(match[1])
    return (offset, match[2]) if offset <= MAX_LONG else None


def prefix_offset(name: str) -> int | None:
    """The offset before the first dot, whatever the suffixes; `None` when there is none."""
    head = name.partition(".")[0]
    return int(head) if len(head) == 20 and head.isascii() and head.isdigit() else None


def parse_partition(name: str) -> tuple[str, int] | None:
    """(topic, partition) of a live partition directory."""
    match = _PARTITION_DIR.match(name)
    return None if match is None else (match[1], int(match[2]))


def parse_broker(name: str) -> int | None:
    """The id in the name of an extra broker's folder."""
    digits = name.removeprefix(BROKER_DIR)
    return int(digits) if digits != name and digits.isdecimal() else None


def marked_kind(name: str) -> str | None:
    """`-delete`, `-future` or `-stray` when `name` is such a directory, else `None`."""
    match = _MARKED_DIR.match(name)
    if match is not None:
        return match[4]
    match = _CUT_DIR.match(name)
    return None if match is None else match[2]


def marked_name(topic: str, partition: int, unique: bytes, kind: str) -> str:
    """The name `<topic>-<partition>.<32 hex><kind>`, with the topic shortened to fit `MAX_NAME`."""
    tail = f"-{partition}.{unique.hex()}{kind}"
    return topic[: MAX_NAME - len(tail)] + tail
