"""Opens the metadata log at startup: loads the newest snapshot, and reads the batches after it.

Only a leader knows which of those batches are committed, so they are not applied here.

This is also where a node finds out that it has lost records. Its earlier acknowledgements may have
helped to commit them, so it could now elect a leader that lacks them. A node with an empty or
damaged log is therefore marked `catching_up`, which stops it from voting until it has fetched the
log again (see `raft.election`).
"""

from collections.abc import Iterator

from barnabas.ports import Buffer, Disk, File, Ports
from barnabas.records.batch import BatchHeader, crc_valid, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.epochs import NO_EPOCH
from barnabas.server.log.checkpoints import encode_partition_metadata, read_file, replace_file
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.files import FilePool
from barnabas.server.log.names import LOG, PARTITION_METADATA
from barnabas.server.log.recovery import open_log
from barnabas.server.log.segment import Segment
from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.image import MetadataImage, Provenance
from barnabas.server.metadata.snapshot import BATCH_LIMIT, read_snapshot
from barnabas.server.metadata_store.kraft.membership import Membership, MembershipHistory
from barnabas.server.metadata_store.kraft.metadata_files import (
    BOOTSTRAP_SNAPSHOT,
    MAX_QUORUM_STATE_BYTES,
    QUORUM_STATE,
    SnapshotFile,
    drop_segments_behind,
    read_committed_offset,
    read_quorum_state,
    read_snapshot_file,
    remove_snapshots,
    set_aside,
    tidy_snapshots,
    write_quorum_state,
)
from barnabas.server.metadata_store.kraft.quorum_settings import MetadataLogSettings, sole_voter
from barnabas.server.metadata_store.raft.election import (
    DAMAGED,
    EMPTY,
    ElectionState,
    static_voter_ids,
)
from barnabas.server.metadata_store.raft.errors import QuorumError
from barnabas.server.metadata_store.raft.types import (
    METADATA_PARTITION,
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    OffsetAndEpoch,
    VoterSet,
)
from barnabas.wire.message import Message

CHUNK_BYTES = 4 << 20


class MetadataDamaged(MetadataError):
    """The log or a snapshot has wrong or missing bytes.

    A plain MetadataError means instead that intact records cannot be applied by this node.
    """


class LoadedLog:
    """The contents of the metadata directory at startup.

    - `image`: the image of the newest snapshot.
    - `tail`: the batches after that snapshot.
    - `bootstrap`: a new cluster's first records, which Kafka 4.4 keeps in the bootstrap snapshot.
    - `damage`: a description of what was lost, or "".
    - `committed`: the offset below which the log is known to be committed.
    """

    def __init__(self, log: Log, snapshots: list[SnapshotFile], static_voters: VoterSet) -> None:
        self.log = log
        self.snapshots = snapshots
        self.static_voters = static_voters
        self.election: ElectionState | None = None
        self.history = MembershipHistory(Membership())
        self.image = MetadataImage.empty()
        self.tail: list[tuple[bytes, BatchHeader]] = []
        self.bootstrap: list[Message] = []
        self.damage = ""
        self.committed = 0


def load_metadata(settings: MetadataLogSettings, pool: FilePool, ports: Ports) -> LoadedLog:
    """Open the metadata directory, creating it if needed. This blocks, so run it on the executor.

    If the configuration names other nodes to fetch from, a damaged log is moved aside and replaced
    by an empty one. Raises MetadataError, QuorumError, LogDamaged, OSError.
    """
    disk, directory = pool.disk, settings.directory
    if not disk.exists(directory):
        disk.make_dirs(directory)
        # Sync the parent, so that the new directory survives a crash along with its files.
        disk.sync_dir(directory.rpartition("/")[0])
    # A vote or a snapshot that a killed process left must be durable before this one relies on it.
    disk.sync_dir(directory)
    static = _static_voters(settings, disk)
    others = settings.names_others and not static.is_only(settings.quorum.own)
    election = None
    try:
        election = read_quorum_state(disk, directory)
        loaded = _load_checked(settings, pool, ports, static)
        if election is not None and others:
            _check_epochs(loaded, election)
    except (MetadataDamaged, LogDamaged, QuorumError) as error:
        if not others:
            raise
        election = (election or ElectionState(0))._replace(catching_up=DAMAGED)
        # Persist `catching_up` before the files are moved. A crash in between could otherwise leave
        # a partial log that looks intact.
        write_quorum_state(disk, directory, election, 1, ())
        aside = set_aside(disk, directory)
        loaded = _load(settings, pool, ports, static)
        loaded.damage = f"{error} (its files are now in {aside})"
    end, committed = loaded.log.end_offset, read_committed_offset(disk, directory)
    if end < committed:
        election = (election or ElectionState(0))._replace(catching_up=DAMAGED)
        loaded.damage = loaded.damage or f"it ends at {end} and once reached {committed}"
    elif election is None and end == 0:
        election = ElectionState(0, catching_up=EMPTY)
    loaded.election, loaded.committed = election, min(end, committed)
    return loaded


def read_image(data: Buffer, snapshot: OffsetAndEpoch) -> tuple[MetadataImage, Membership]:
    """The image and the membership in a snapshot. Raises MetadataDamaged, MetadataError."""
    _check_snapshot(data)
    delta = MetadataDelta(MetadataImage.empty())
    content = read_snapshot(data, delta.replay)
    last = snapshot.offset - 1
    image = delta.apply(Provenance(last, snapshot.epoch, content.last_contained_timestamp_ms))
    return image, Membership(last, content.kraft_version, content.voters)


def _static_voters(settings: MetadataLogSettings, disk: Disk) -> VoterSet:
    """The static voters: the configured ones, if there are any.

    Otherwise a controller stays a static quorum of one if its quorum-state says that it was.
    """
    if settings.voters.voters or not settings.controller:
        return settings.voters
    state = read_file(disk, f"{settings.directory}/{QUORUM_STATE}", MAX_QUORUM_STATE_BYTES)
    own_id = settings.quorum.own.id
    return sole_voter(own_id) if static_voter_ids(state or b"") == [own_id] else settings.voters


def _load_checked(
    settings: MetadataLogSettings, pool: FilePool, ports: Ports, static: VoterSet
) -> LoadedLog:
    """Load the log, and load it again with recovery if it was not stopped cleanly after all.

    The marker of a clean stop is outside the metadata directory, so it can be present although that
    directory is a backup of a running node. The directory's epoch checkpoint then lags behind the
    log, and recovery rebuilds the checkpoint.
    """
    loaded = _load(settings, pool, ports, static)
    if settings.clean and _epochs_lag(loaded):
        return _load(settings._replace(clean=False), pool, ports, static)
    return loaded


def _epochs_lag(loaded: LoadedLog) -> bool:
    """Whether the log has batches of later epochs than its epoch checkpoint records."""
    return bool(loaded.tail) and loaded.tail[-1][1].leader_epoch > loaded.log.epochs.latest


def _load(
    settings: MetadataLogSettings, pool: FilePool, ports: Ports, static: VoterSet
) -> LoadedLog:
    disk, directory = pool.disk, settings.directory
    snapshots = tidy_snapshots(disk, directory)
    newest = next((s.id for s in reversed(snapshots) if s.id != BOOTSTRAP_SNAPSHOT), None)

    def opened(log_start: int) -> Log:
        return open_log(
            METADATA_TOPIC,
            METADATA_PARTITION,
            directory,
            settings.log_config(),
            pool=pool,
            now_ms=ports.clock.wall_ms,
            pick_jitter=ports.random.below,
            clean=settings.clean,
            log_start=log_start,
        )

    found = (
        None if newest is None else read_image(read_snapshot_file(disk, directory, newest), newest)
    )
    log = opened(0)
    if newest is not None and _replaces(newest, log):
        drop_segments_behind(disk, directory)
        log = opened(newest.offset)
    start = 0 if newest is None else newest.offset
    if start < log.log_start_offset:
        raise MetadataDamaged(
            f"the metadata log starts at {log.log_start_offset} and no snapshot reaches that far"
        )
    stale = [s.id for s in snapshots if 0 < s.id.offset < log.log_start_offset]
    remove_snapshots(disk, directory, stale)
    if log.files.topic_id is None:
        content = encode_partition_metadata(METADATA_TOPIC_ID)
        replace_file(disk, f"{directory}/{PARTITION_METADATA}", content)
        log.files.topic_id = METADATA_TOPIC_ID
    log.raise_high_watermark(start, log.end_offset)
    loaded = LoadedLog(log, [s for s in snapshots if s.id not in stale], static)
    if found is not None:
        loaded.image = found[0]
        loaded.history.restart(found[1])
    elif snapshots:
        _read_bootstrap(loaded, read_snapshot_file(disk, directory, BOOTSTRAP_SNAPSHOT))
    _read_tail(loaded, disk, start)
    return loaded


def _replaces(snapshot: OffsetAndEpoch, log: Log) -> bool:
    """Whether the log must be dropped, because it ends before the snapshot or disagrees with it."""
    if snapshot.offset > log.end_offset:
        return True
    if snapshot.offset > log.log_start_offset:
        # NO_EPOCH is no mismatch: the epoch is unknown if retention has moved the log's start up to
        # the snapshot.
        return log.epochs.epoch_for_offset(snapshot.offset - 1) not in (snapshot.epoch, NO_EPOCH)
    # An empty log may still have the epoch checkpoint of the log that the snapshot replaced.
    return snapshot.offset == log.end_offset and len(log.epochs) > 0


def _check_epochs(loaded: LoadedLog, election: ElectionState) -> None:
    """Raise MetadataDamaged if a batch's epoch disagrees with quorum-state or the epoch checkpoint.

    Logs are compared by their epochs, but the checksum of a batch does not cover its epoch.
    """
    epochs = loaded.log.epochs
    for _, header in loaded.tail:
        offset, epoch = header.base_offset, header.leader_epoch
        if epoch > election.epoch or epoch != epochs.epoch_for_offset(offset):
            raise MetadataDamaged(f"the batch at offset {offset} has a wrong epoch")


def _read_bootstrap(loaded: LoadedLog, data: bytes) -> None:
    _check_snapshot(data)
    content = read_snapshot(data, loaded.bootstrap.append)
    loaded.history.restart(Membership(-1, content.kraft_version, content.voters))


def _read_tail(loaded: LoadedLog, disk: Disk, end: int) -> None:
    for data, position, header in read_log(disk, loaded.log.segments, end):
        if header.base_offset != end:
            raise MetadataDamaged(f"the metadata log jumps from {end} to {header.base_offset}")
        batch = data[position : position + header.size]
        if header.is_control:
            loaded.history.feed(batch)
        loaded.tail.append((batch, header))
        end = header.next_offset
    if end != loaded.log.end_offset:
        raise MetadataDamaged(f"the metadata log ends at {loaded.log.end_offset}, replay at {end}")


def _check_snapshot(data: Buffer) -> None:
    end, footer = 0, False
    try:
        for position, header in iter_batches(data):
            if not crc_valid(data, position, header.size):
                raise MetadataDamaged(f"wrong checksum at byte {position} of a snapshot")
            end, footer = position + header.size, header.is_control and position > 0
    except CorruptRecord as error:
        raise MetadataDamaged(f"damaged snapshot: {error}") from error
    if end != len(data) or not footer:
        raise MetadataDamaged("the snapshot is not complete")


def read_log(
    disk: Disk, segments: list[Segment], start: int
) -> Iterator[tuple[bytes, int, BatchHeader]]:
    """Yield (buffer, position, header) for each batch from offset `start` on.

    Checksums are verified. Raises MetadataDamaged for a damaged batch, and OSError.
    """
    for at, segment in enumerate(segments):
        if at + 1 < len(segments) and segments[at + 1].base_offset <= start:
            continue
        path = segment.path + LOG
        file = disk.open(path)
        try:
            for data, place, header, position in _chunks(file, path):
                if header.next_offset <= start:
                    continue
                if not crc_valid(data, place, header.size):
                    raise MetadataDamaged(f"wrong checksum at byte {position + place} of {path}")
                yield data, place, header
        except CorruptRecord as error:
            raise MetadataDamaged(f"{path}: {error}") from error
        finally:
            file.close()


def _chunks(file: File, path: str) -> Iterator[tuple[bytes, int, BatchHeader, int]]:
    """Yield the batches of a file in order, reading a few megabytes at a time.

    Each item is (buffer, position in the buffer, header, position of the buffer in the file).
    """
    position, size, chunk = 0, file.size(), CHUNK_BYTES
    while position < size:
        data = file.pread(chunk, position)
        used = 0
        for place, header in iter_batches(data):
            used = place + header.size
            yield data, place, header, position
        if used == 0:
            if chunk > BATCH_LIMIT or len(data) < chunk:
                raise MetadataDamaged(f"no whole batch at byte {position} of {path}")
            chunk = 2 * BATCH_LIMIT
        position += used
