"""Reads a new follower's initial state from the object store.

The follower copies only the leader's local segments. It needs the leader epochs and the producer
state of the earlier records, which exist only in the store.
"""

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
    """Read the leader epochs of `offsets`, and the producer state at their end.

    `epoch` is the leader epoch of the last of these offsets. This blocks on the store. Raises
    `DamagedObject` and `OSError`.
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
    # The segment reaches beyond the wanted offset, because it was uploaded by a replica whose
    # segments end at different offsets than the leader's. Replay its batches up to that offset.
    producers = restore_producers(snapshots.before, segment.base)
    for number in range(opened.chunk_of(offsets.stop - 1) + 1):
        data = memoryview(objects.read_chunk(store, opened, number).data)
        for at, header in iter_batches(data):
            if header.producer_id >= 0 and header.last_offset < offsets.stop:
                track_batch(producers, header, data[at : at + header.size], header.base_offset)
    return RemotePart(state, encode_snapshot(producers.producers.values()))
