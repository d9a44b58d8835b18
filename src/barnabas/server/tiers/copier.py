"""`Copier`: uploads closed segments, and reads copies back before local segments are deleted.

Within a cluster, uploads need no fencing. Each attempt writes to unique keys and holds only
committed records, so an upload by a former leader can overwrite nothing.
"""

from collections.abc import Callable, Generator
from contextlib import closing, suppress
from functools import partial
from typing import Final

import msgspec

from barnabas.ports import Disk, ObjectStore
from barnabas.records.batch import BatchHeader
from barnabas.records.stored_segment import VERSION, DamagedObject
from barnabas.server.context import NodeContext
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.scan import headers
from barnabas.server.metadata.features import REPORTS_LOG_ENDS
from barnabas.server.quotas.replication import Throttle
from barnabas.server.tiers import layout, objects
from barnabas.server.tiers.lanes import Lanes
from barnabas.server.tiers.marks import Marks
from barnabas.server.tiers.remote_log import RemoteLog
from barnabas.server.tiers.retention import copies, locally_due
from barnabas.server.tiers.upload import LocalDamage, Upload
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import generation

#: The window over which the upload and download throttles measure their rates: the number of
#: samples, and the milliseconds of each.
RATE_WINDOW: Final = (11, 1_000)
#: The errors of reading back a copy that is damaged, or that lacks one of its objects.
BAD_COPY: Final = (DamagedObject, FileNotFoundError)
OTHER_RECORDS: Final = (
    "%s has other records at offset %d than the disk. Either the disk is damaged, or a copy of this "
    "cluster uses the same barnabas.remote.url"
)
ON_KAFKA: Final = "its replica on broker %d could not read the store, because that is Apache Kafka"


def _local_headers(disk: Disk, paths: list[str], offsets: range) -> Generator[BatchHeader]:
    """Yield the headers of the local batches that overlap `offsets`. This blocks on the disk.

    A missing file is skipped, and a damaged file is read up to the damage.
    """
    for path in paths:
        with suppress(FileNotFoundError, LogDamaged), closing(disk.open(path)) as file:
            for _, header in headers(file, 0, file.size()):
                if header.last_offset >= offsets.start and header.base_offset < offsets.stop:
                    yield header


class Copier:
    """Uploads a partition's closed segments, and verifies their copies.

    `suspect` is called to report possible damage at an offset of a local log. `may_upload` says
    whether no other cluster uploads to the same folder. Methods raise `OSError`, `DamagedObject`
    and `KafkaError`.
    """

    def __init__(
        self,
        node: NodeContext,
        store: ObjectStore,
        lanes: Lanes,
        marks: Marks,
        suspect: Callable[[Log, int], None],
        may_upload: Callable[[], bool],
    ) -> None:
        self._node = node
        self._store = store
        self._lanes = lanes
        self._marks = marks
        self._suspect = suspect
        self._may_upload = may_upload
        self._throttle = Throttle(*RATE_WINDOW)

    async def claim(self, remote: RemoteLog) -> None:
        """On a new leader, write a marker with its leader epoch to the store.

        Earlier leaders stop deleting objects when they see the marker.
        """
        epoch = remote.hosted.replica.leader_epoch
        if remote.hosted.error() or remote.claimed_epoch == epoch:
            return
        await self._mark_topic(remote)
        key = layout.marker_key(remote.folder, epoch, layout.LEADER)
        await self._lanes.run(partial(self._store.put, key, []))
        remote.claimed_epoch, remote.relist_ms = epoch, 0

    async def copy(self, remote: RemoteLog) -> bool:
        """Upload the next segment. Returns False if there is none, or if the upload has to wait."""
        node, log, store = self._node, remote.log, self._store
        now_ms = node.clock.monotonic_ms()
        segment = self._next(remote)
        if segment is None:
            remote.behind_since_ms = None
            return False
        remote.behind_since_ms = remote.behind_since_ms or now_ms
        self._throttle.limit = node.config.share("remote.log.manager.copy.max.bytes.per.second")
        if self._throttle.delay_ms(now_ms) or not self._may_upload():
            return False
        upload, replaced = Upload(log, remote.hosted.topic_id, segment), log.files.replaced

        def outdated() -> bool:
            moved_on = log.files.replaced != replaced or log.log_start_offset >= segment.end
            return moved_on or not log.access.serves or bool(remote.hosted.gone)

        remote.counts["remotecopyrequests"] += 1
        try:
            await self._mark_topic(remote)
            await self._lanes.run(partial(upload.put_data, store, self._lanes.progress))
        except (OSError, LogDamaged) as error:
            await self._lanes.run(partial(upload.discard, store))
            if outdated():
                return False
            if isinstance(error, LocalDamage):
                self._suspect(log, error.offset)
            raise
        if outdated():
            await self._lanes.run(partial(upload.discard, store))
            return False
        await self._lanes.run(partial(upload.publish, store))
        remote.add(upload.segment._replace(modified_ms=node.checked_clock.wall_ms()))
        remote.counts["remotecopybytes"] += upload.segment.size
        self._throttle.record(upload.segment.size, node.clock.monotonic_ms())
        return True

    async def verify_due(self, remote: RemoteLog) -> bool:
        """Verify the copy of the oldest local segment, if local retention would delete that
        segment.

        Returns True if it has verified the copy. `remote.verified` then allows the deletion.
        """
        log = remote.log
        if not log.access.serves or len(log.bases) < 2:
            return False
        start, replaced = max(log.log_start_offset, log.removable_below), log.files.replaced
        end = log.bases[min(log.segment_index(start) + 1, len(log.bases) - 1)]
        limit = min(end, remote.copied_until, remote.hosted.last_stable_offset)
        if start >= end or locally_due(log, self._node.checked_clock, limit) < end:
            return False
        brokers = self._node.image.cluster.brokers
        for replica in remote.hosted.replica.replicas:
            if replica in brokers and REPORTS_LOG_ENDS not in brokers[replica].features:
                raise KafkaError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, ON_KAFKA % replica)
        await self._marks.check_shared()
        if not await self.verify(remote, range(start, end)):
            return False
        remote.verified = (replaced, end)
        return True

    async def verify(self, remote: RemoteLog, offsets: range) -> bool:
        """Read back the copies of `offsets`, and compare them with the local batches.

        Returns False if some of the offsets have no copy. A damaged copy is marked so that it no
        longer counts as a copy (`RemoteLog.distrust`), and its error is raised.

        An intact copy whose records differ from the local ones may belong to another cluster. It is
        left alone, and `LogDamaged` is raised.
        """
        log = remote.log
        spans = list(layout.contiguous(remote.sound, offsets.start, offsets.stop))
        if layout.covered_until(spans, offsets.start) < offsets.stop:
            return False
        for span in spans:
            part = range(max(span.start, offsets.start), min(span.end, offsets.stop))
            damaged = {each.base for each in log.integrity.damage if each.start < each.end}
            local = log.segments[
                max(0, log.segment_index(part.start)) : log.segment_index(part.stop - 1) + 1
            ]
            paths = [each.file(names.LOG) for each in local if each.base_offset not in damaged]
            own = _local_headers(log.disk, paths, part)
            job = partial(objects.verify, self._store, span.segment, self._lanes.progress, own)
            try:
                differs = await self._lanes.run(job)
            except BAD_COPY:
                remote.distrust(span.segment)
                raise
            if differs is not None:
                self._suspect(log, differs)
                raise LogDamaged(OTHER_RECORDS % (span.segment.stem, differs))
        return True

    def _next(self, remote: RemoteLog) -> layout.RemoteSegment | None:
        """Choose the next upload: from the first offset without a copy to the end of its segment.

        The upload ends earlier if the leader epoch changes. Returns None if nothing can be uploaded
        yet.

        A follower only fills holes and replaces bad copies. It has to do that, because the leader
        may already have deleted those records from its disk.
        """
        log, hosted = remote.log, remote.hosted
        if not copies(log) or not log.access.serves or hosted.gone or log.tiered_start < 0:
            return None
        start = remote.copied_until
        if hosted.error() and not any(span.end > start for span in remote.readable[-1:]):
            return None
        behind = log.segment_index(start) + 1
        if behind >= len(log.bases):
            return None
        end = log.bases[behind]
        if end > min(hosted.last_stable_offset, log.files.settled_base):
            return None
        for each in log.integrity.damage:
            if each.start < end and start < each.end > each.start:
                raise LogDamaged(str(each))
        epoch = log.epochs.epoch_for_offset(start)
        offsets = range(start, min(end, remote.ranges()[epoch].stop))
        unique = self._node.ports.random.bytes(8)
        return layout.new_segment(
            remote.folder, epoch, offsets, hosted.replica.leader_epoch, unique
        )

    async def _mark_topic(self, remote: RemoteLog) -> None:
        """Write the topic's marker, by which `Cleanup.sweep` finds a deleted topic's objects.

        This must happen before the topic's first object is written.
        """
        await self._marks.check()
        node, hosted = self._node, remote.hosted
        image, restores = node.image, generation(node.image.producer_ids.next_producer_id)
        marker = layout.TopicMarker(VERSION, hosted.topic, restores, image.provenance.offset)
        key = layout.topic_marker_key(node.cluster_id, hosted.topic_id)
        await self._lanes.run(partial(self._store.put, key, [msgspec.json.encode(marker)]))
