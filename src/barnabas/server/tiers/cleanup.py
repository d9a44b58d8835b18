"""`Cleanup`: the only code that deletes completely uploaded segments from the object store.

A partition's leader deletes a remote segment in three cases:

- The segment is below a log start that every in-sync replica has on disk.
- It is incomplete or damaged, and another copy of its records has just been read back.
- It is in no replica's log, because an unclean election cut it off, and it has expired.

All segments are deleted if the topic is deleted, or if tiering is turned off with
`remote.log.delete.on.disable`.

A leader that has been replaced without knowing it must not delete. Two things stop it: its
followers no longer confirm a new log start, and it finds its successor's *leader marker*, an empty
object that each new leader writes to the store. Nothing is deleted while a copy of the cluster may
use the same objects (`Presence`).
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final

import msgspec

from barnabas.ports import ObjectStore
from barnabas.server.context import NodeContext
from barnabas.server.tiers import layout
from barnabas.server.tiers.copier import Copier
from barnabas.server.tiers.lanes import Lanes
from barnabas.server.tiers.remote_log import RemoteLog
from barnabas.wire import uuids

DELETED_AT_ONCE: Final = 100
#: How long a deleted topic's folder is still checked after it has become empty. A broker that is
#: cut off from the cluster may still upload to it.
LATE_UPLOADS_MS: Final = 3_600_000
MAX_MARKER_BYTES: Final = 4096


def confirmed_start(remote: RemoteLog) -> int:
    """The log start that all in-sync replicas have, and so any cleanly elected leader will have."""
    replica = remote.hosted.replica
    in_sync = {*replica.isr, *(replica.proposed_isr or ())}
    reported = [each.log_start_offset for each in replica.followers.values() if each.id in in_sync]
    return min([remote.saved_start, remote.log.earliest_offset, *reported])


class Cleanup:
    """Deletes remote segments that are no longer needed, and the objects of deleted topics.

    `leads` says whether a replica is certainly its partition's leader. `alone` says whether no
    other cluster uses the objects. Methods raise `OSError`, `DamagedObject` and `KafkaError`.
    """

    def __init__(
        self,
        node: NodeContext,
        store: ObjectStore,
        lanes: Lanes,
        copier: Copier,
        leads: Callable[[RemoteLog], bool],
        alone: Callable[[], bool],
    ) -> None:
        self._node = node
        self._store = store
        self._lanes = lanes
        self._copier = copier
        self._leads = leads
        self._alone = alone
        #: The ids of the existing topics that may have objects in the store. Such a topic has a
        #: marker object there (`TopicMarker` in `layout.py`).
        self.marked: set[bytes] = set()
        self._emptied_ms: dict[bytes, int] = {}
        #: The topics that have objects in the store, but neither exist nor are known to be deleted.
        #: Maps the topic id to the name.
        self.unknown: dict[bytes, str] = {}

    async def clean(self, remote: RemoteLog) -> bool:
        """Delete some of a partition's unneeded remote segments. Returns True if there may be more."""
        epoch, start = remote.hosted.replica.leader_epoch, confirmed_start(remote)
        if not (self._leads(remote) and self._alone()):
            return False
        segments = sorted(remote.listing.segments.values(), key=lambda each: each.end)
        expired = [each for each in segments if each.end <= start][:DELETED_AT_ONCE]
        useless = await self._useless(remote) if start == remote.log.earliest_offset else []
        if expired:
            key = layout.marker_key(remote.folder, start, layout.START)
            await self._lanes.run(partial(self._store.put, key, []))
        if expired or useless:
            await remote.refresh(self._store, self._lanes)
        for segment in (*expired, *useless):
            if not self._may_delete(remote, epoch):
                return False
            await self._delete(remote, segment)
        listing = remote.listing
        for numbers, kind in ((listing.leaders, layout.LEADER), (listing.starts, layout.START)):
            numbers.sort()
            while len(numbers) > 1:
                await self._delete_keys([layout.marker_key(remote.folder, numbers.pop(0), kind)])
        return len(expired) == DELETED_AT_ONCE

    async def purge(self, remote: RemoteLog) -> None:
        """Delete all segments of a partition whose tiering was turned off."""
        epoch, log = remote.hosted.replica.leader_epoch, remote.log
        for segment in list(remote.listing.segments.values()):
            wanted = log.config.remote_delete_on_disable and not log.config.remote_storage
            if not (wanted and log.tiered_start < 0 and self._may_delete(remote, epoch)):
                return
            await self._delete(remote, segment)

    async def sweep(self) -> None:
        """Delete the objects of topics whose deletion the metadata records. Every broker runs this.

        It also updates `marked` and `unknown`.
        """
        node, store = self._node, self._store
        folder = layout.markers_folder(node.cluster_id)
        found = set()
        for each in await self._lanes.run(lambda: list(store.list(folder))):
            with suppress(ValueError):
                found.add(uuids.from_text(each.key.rpartition("/")[2].removesuffix(".json")))
        self.marked = found & node.image.topics.by_id.keys()
        self._emptied_ms = {key: at for key, at in self._emptied_ms.items() if key in found}
        unknown = {}
        for topic_id in sorted(found - self.marked):
            key = layout.topic_marker_key(node.cluster_id, topic_id)
            if topic_id in node.image.topics.removed:
                await self._delete_topic(topic_id, key)
            elif await self._some_keys(topic_id, 1):
                with suppress(FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
                    data = await self._lanes.run(partial(store.get, key, 0, MAX_MARKER_BYTES))
                    unknown[topic_id] = msgspec.json.decode(data, type=layout.TopicMarker).topic
        self.unknown = unknown

    async def _some_keys(self, topic_id: bytes, count: int) -> list[str]:
        store, folder = self._store, layout.topic_folder(self._node.cluster_id, topic_id)
        return await self._lanes.run(lambda: [o.key for o in islice(store.list(folder), count)])

    async def _delete_topic(self, topic_id: bytes, marker_key: str) -> None:
        while keys := await self._some_keys(topic_id, 10 * DELETED_AT_ONCE):
            if not self._alone():
                return
            self._emptied_ms.pop(topic_id, None)
            await self._delete_keys(keys)
            if len(keys) < 10 * DELETED_AT_ONCE:
                return
        now_ms = self._node.clock.monotonic_ms()
        if now_ms - self._emptied_ms.setdefault(topic_id, now_ms) > LATE_UPLOADS_MS:
            await self._delete_keys([marker_key])

    def _may_delete(self, remote: RemoteLog, epoch: int) -> bool:
        current = self._leads(remote) and remote.hosted.replica.leader_epoch == epoch
        return current and self._alone() and remote.listing.leader_epoch <= epoch

    async def _useless(self, remote: RemoteLog) -> list[layout.RemoteSegment]:
        """Find the remote segments above the log start that can be deleted.

        These are incomplete or damaged segments whose records have a verified copy. They also
        include segments that an unclean election has cut off, if they are expired or incomplete.
        """
        log, replica, ranges = remote.log, remote.hosted.replica, remote.ranges()
        now_ms, found = self._node.checked_clock.deletion_ms(), []
        deletes = "delete" in log.config.cleanup_policy
        verified: dict[range, set[str]] = {}
        for each in list(remote.listing.segments.values()):
            valid = layout.valid_offsets(each, ranges)
            # Keep a segment with records that this log lacks while any replica is outside the ISR.
            # That replica may have the records, and may win an unclean election.
            disputed = (not valid or valid.stop < each.end) and set(replica.replicas) - {
                *replica.isr
            }
            if each.end <= log.earliest_offset or disputed:
                continue
            if valid:
                useless = not remote.is_sound(each) and await self._copied(remote, valid, verified)
            else:
                expired = deletes and 0 <= log.config.retention_ms < now_ms - each.newest_ms
                useless = expired or not each.complete
            if useless:
                found.append(each)
        # A reader may have distrusted a good copy in the meantime, or listed the folder again. The
        # copies that justify these deletions stay, whatever the view says about them now.
        needed = {stem for stems in verified.values() for stem in stems}
        return [each for each in found if each.stem not in needed]

    async def _copied(
        self, remote: RemoteLog, offsets: range, verified: dict[range, set[str]]
    ) -> bool:
        """Whether `offsets` have a good copy. If so, `verified` gets the stems of its segments.

        Several bad segments may have the same offsets, and their good copy is read back only once.
        """
        if offsets not in verified:
            spans = layout.contiguous(remote.sound, offsets.start, offsets.stop)
            stems = {span.segment.stem for span in spans}
            if await self._copier.verify(remote, offsets):
                verified[offsets] = stems
        return offsets in verified

    async def _delete(self, remote: RemoteLog, segment: layout.RemoteSegment) -> None:
        remote.distrust(segment)  # even a delete that fails may have taken effect
        remote.counts["remotedeleterequests"] += 1
        await self._delete_keys(segment.keys)
        remote.remove(segment)

    async def _delete_keys(self, keys: Iterable[str]) -> None:
        def job() -> None:
            for key in keys:
                self._lanes.progress()
                self._store.delete(key)

        await self._lanes.run(job)
