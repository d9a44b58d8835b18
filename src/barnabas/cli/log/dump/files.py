"""Chooses the reader for a file by its name."""

import re
from collections.abc import Callable, Iterator

from barnabas.cli.log.dump import indexes, state
from barnabas.cli.log.dump.batches import LogOptions, dump_log
from barnabas.cli.log.dump.indexes import LogMap
from barnabas.cli.log.dump.items import Item
from barnabas.server.log.names import JOURNALS, OLD_JOURNAL, UNRESTORED

_SEGMENT = re.compile(r"(\d{20})\.(log|index|timeindex|txnindex|snapshot)")
_METADATA_SNAPSHOT = re.compile(r"(\d{20}-\d{10}|bootstrap)\.checkpoint")
_SUFFIX = re.compile(r"(\.deleted|\.swap|\.cleaned|\.part|\.tmp)+$")
METADATA_DIRECTORY = "__cluster_metadata-0"
_NAMED: dict[str, Callable[[memoryview], Iterator[Item]]] = {
    "recovery-point-offset-checkpoint": state.dump_offsets,
    "log-start-offset-checkpoint": state.dump_offsets,
    "replication-offset-checkpoint": state.dump_offsets,
    "cleaner-offset-checkpoint": state.dump_offsets,
    "leader-epoch-checkpoint": state.dump_leader_epochs,
    "partition.metadata": state.dump_partition_metadata,
    "meta.properties": state.dump_properties,
    "quorum-state": state.dump_json,
    ".kafka_cleanshutdown": state.dump_json,
    **dict.fromkeys(
        [OLD_JOURNAL, *JOURNALS, *(name + UNRESTORED for name in JOURNALS)], state.dump_journal
    ),
}
Open = Callable[[str], memoryview | None]
"""A function that returns the contents of another file in the same directory, or None if absent."""


class UnknownFile(Exception):
    """No reader handles a file with this name."""


def dump_file(
    directory: str, name: str, view: memoryview, beside: Open, *, records: bool | None, verify: bool
) -> Iterator[Item]:
    """Return an iterator over a file's items. `directory` is the name of the file's directory.

    `beside` opens another file of that directory, to check an index against its segment. If
    `records` is None, records are shown only for metadata logs and snapshots.

    Raises `UnknownFile`. The iterator raises `Damage`.
    """
    plain = _SUFFIX.sub("", name)
    if plain in _NAMED:
        return _NAMED[plain](view)
    if _METADATA_SNAPSHOT.match(plain):
        options = LogOptions(records=records is not False, metadata=True, verify=verify)
        return dump_log(view, options)
    found = _SEGMENT.match(plain)
    if found is None:
        raise UnknownFile(name)
    base, suffix = int(found[1]), found[2]
    if suffix == "log":
        metadata = directory.startswith(METADATA_DIRECTORY)
        wanted = metadata if records is None else records
        return dump_log(view, LogOptions(base, wanted, metadata, verify))
    if suffix == "snapshot":
        return state.dump_producer_snapshot(view)
    if suffix == "txnindex":
        return indexes.dump_txn_index(view, base)
    log_view = beside(f"{found[1]}.log") if verify else None
    log = None if log_view is None else LogMap(log_view)
    if suffix == "index":
        return indexes.dump_offset_index(view, base, log)
    return indexes.dump_time_index(view, base, log)
