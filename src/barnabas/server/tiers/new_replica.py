"""Reads a follower's initial state from the store, if the leader's early records are only there."""

from __future__ import annotations

from barnabas.ports import ObjectStore
from barnabas.records.batch import iter_batches
from barnabas.records.stored_segment import DamagedObject
from barnabas.server.datapath.state.producer_entry import encode_snapshot
from barnabas.server.log.producer_log import track_batch
from barnabas.server.log.tier_state import RemotePart, TierState
from barnabas.server.tiers import objects
from barnabas.server.tiers.layout import RemoteSegment, parse_listing
from barnabas.server.tiers.upload import restore_producers


def read_remote_part(store: ObjectStore, folder: str, offsets: range, epoch: int) -> RemotePart:
    """The epochs of `offsets`, whose last one is of `epoch`, and the producer state behind them.

    Blocks. Raises `DamagedObject`, `OSError`.
    """
    end = offsets.stop
    found = [
        each
        for each in parse_listing(folder, store.list(folder)).segments.values()
        if each.complete and each.epoch == epoch and each.base < end <= each.end
    ]
    failure: Exception = FileNotFoundError(f"no object in {folder} has offset {end - 1}")
    for segment in sorted(found):
        try:
            return _read(store, segment, offsets)
        except (DamagedObject, FileNotFoundError) as error:
            failure = error
    raise failure


def _read(store: ObjectStore, segment: RemoteSegment, offsets: range) -> RemotePart:
    opened = objects.open_segment(store, segment)
    snapshots = objects.read_producers(store, opened.description)
    state = TierState(offsets.start, opened.contents.epochs)
    if segment.end == offsets.stop:
        return RemotePart(state, snapshots.after)
    # Another replica has uploaded it, and its segments end at other offsets than the leader's.
    producers = restore_producers(snapshots.before, segment.base)
    for number in range(opened.chunk_of(offsets.stop - 1) + 1):
        data = memoryview(objects.read_chunk(store, opened, number).data)
        for at, header in iter_batches(data):
            if header.producer_id >= 0 and header.last_offset < offsets.stop:
                track_batch(producers, header, data[at : at + header.size], header.base_offset)
    return RemotePart(state, encode_snapshot(producers.producers.values()))
