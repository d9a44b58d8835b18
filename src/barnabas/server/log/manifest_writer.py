"""`ManifestWriter`: keeps the manifests (`manifest.py`) of open logs up to date and durable.

A new manifest is first *staged*: it is written under a temporary name, and synced on the executor.
Then it is *published*: it is renamed on the event loop, but only if no segment of the log was
removed or replaced meanwhile. So a late rename never undoes a `discard_manifest`, and no append has
to wait for a manifest.
"""

from binascii import crc32
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.datapath.log.access import Work
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file, write_temporary
from barnabas.server.log.errors import Exhausted, ReadFailed
from barnabas.server.log.manifest import Listed, encode_manifest, read_manifest
from barnabas.server.log.rebuild import MAX_INDEX_BYTES
from barnabas.server.log.segment import Segment, read_fingerprint

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.log.manager import LogManager

#: How many manifests are synced together.
BATCH: Final = 16


class _State(NamedTuple):
    """The state of a log that its manifest was written from.

    If any field changes, the manifest is stale. It becomes wrong only if `layout` changes. That
    field holds the log's path, the number of times that its segments were replaced
    (`Log.replaced`), and its first base offset.
    """

    layout: tuple[str, int, int]
    settled_base: int
    first_batch_durable: bool
    log_start: int


class ManifestWriter:
    """Writes manifests in the background, one batch at a time, so a hung disk blocks one thread."""

    def __init__(self, manager: LogManager) -> None:
        self._manager = manager
        self._queued: dict[Log, None] = {}
        self._running = False
        self._stopped = False

    def refresh(self, logs: Iterable[Log], limit: int | None = None) -> None:
        """Write the stale manifests among `logs`, at most `limit`. A busy log is skipped."""
        self._queued |= dict.fromkeys(islice(filter(_is_stale, logs), limit))
        if not self._running:
            self._next()

    def stop(self) -> None:
        """Stop publishing manifests in the background."""
        self._stopped = True

    def write_all(self, logs: Iterable[Log]) -> None:
        """Write the stale manifests of `logs` for the clean stop. Call it after `stop`.

        Blocks. Raises `OSError`.
        """
        staged = [log for log in logs if (_is_stale(log) or _has_aborts(log)) and _stage(log)]
        for at in range(0, len(staged), BATCH):
            self._sync_staged([log.path for log in staged[at : at + BATCH]])
        for log in staged:
            _publish(log)
        self._sync_names([log.path for log in staged])

    def _is_free(self, log: Log) -> bool:
        """Whether it is certain that no job is discarding the manifest or renaming the directory."""
        busy = log.sync.held or not log.access.allows(Work.CHECKPOINT) or log.offline is not None
        return not (busy or self._stopped)

    def _next(self) -> None:
        staged: dict[Log, _State] = {}
        batch = list(islice(self._queued, BATCH))
        for log in batch:
            del self._queued[log]
            try:
                if self._is_free(log) and _is_stale(log) and _stage(log):
                    staged[log] = _state(log)
            except ReadFailed as error:  # its manifest stays stale, and is written later
                self._manager.read_failed(log, error)
            except OSError as error:
                self._failed([log], error)
        self._running = bool(staged or self._queued) and not self._stopped
        if self._running:
            work = partial(self._sync_staged, [log.path for log in staged])
            self._manager.executor.submit(work, lambda _, error: self._synced(staged, error))

    def _synced(self, staged: dict[Log, _State], error: BaseException | None) -> None:
        named: list[Log] = []
        for log, state in staged.items():
            if error is None and self._is_free(log) and state.layout == _state(log).layout:
                try:
                    _publish(log)
                except OSError as failure:
                    self._failed([log], failure)
                else:
                    log.integrity.manifest_of = state
                    named.append(log)
        self._failed(staged, error)
        if self._stopped:
            return

        def ended(_: None, error: BaseException | None) -> None:
            self._failed(named, error)
            self._next()

        self._manager.executor.submit(partial(self._sync_names, [log.path for log in named]), ended)

    def _sync_staged(self, directories: list[str]) -> None:
        disk = self._manager.disk
        with ExitStack() as stack:
            files = []
            for directory in directories:
                with suppress(FileNotFoundError):  # the partition was deleted or moved
                    file = disk.open(f"{directory}/{names.MANIFEST}{names.TEMPORARY}")
                    files.append(stack.enter_context(closing(file)))
            disk.sync_files(files)

    def _sync_names(self, directories: list[str]) -> None:
        try:
            self._manager.disk.sync_dirs(directories)
        except FileNotFoundError:  # a partition was deleted or moved
            for directory in directories:
                with suppress(FileNotFoundError):
                    self._manager.disk.sync_dir(directory)

    def _failed(self, logs: Iterable[Log], error: BaseException | None) -> None:
        if error is None or isinstance(error, Exhausted):  # the manifest is written later instead
            return
        if not isinstance(error, OSError):
            raise error
        for log in logs:
            if log.offline is None and not self._stopped:
                self._manager.failed(self._manager.homes[log.topic, log.partition], error)


def _state(log: Log) -> _State:
    layout = (log.path, log.files.replaced, log.bases[0])
    durable = min(log.durable_offset, log.stored_offset) > log.files.settled_base
    return _State(layout, log.files.settled_base, durable, log.log_start_offset)


def _is_stale(log: Log) -> bool:
    """Whether the manifest needs rewriting. A log that never had a durable record needs none."""
    return (
        log.durable_offset > 0 and log.offline is None and log.integrity.manifest_of != _state(log)
    )


def _stage(log: Log) -> bool:
    """Write the new manifest under its temporary name. Returns False if nothing has changed."""
    listed = _listing(log)
    if listed == read_manifest(log.disk, log.path):
        log.integrity.manifest_of = _state(log)
        return False
    write_temporary(log.disk, f"{log.path}/{names.MANIFEST}", encode_manifest(listed)).close()
    return True


def _publish(log: Log) -> None:
    path = f"{log.path}/{names.MANIFEST}"
    log.disk.rename(path + names.TEMPORARY, path)


def _listing(log: Log) -> dict[int, Listed]:
    """The manifest entries of the durable closed segments, and of the one being written."""
    damaged = {each.base for each in log.integrity.damage if each.start < each.end}
    listed: dict[int, Listed] = {}
    for segment in log.segments:
        base, size = segment.base_offset, max(segment.size, segment.listed_size)
        if base > log.files.settled_base:
            break
        if base in damaged:
            size += 1  # list more than the file has, so that the next start checks it again
        elif not segment.fingerprint and not segment.listed_size and log.durable_offset > base:
            # Read the fingerprint (the CRC of the first batch) only for segments written in this
            # run. Each older segment would cost a seek.
            segment.fingerprint = read_fingerprint(log.disk, segment)
        start = log.log_start_offset if not listed and log.log_start_offset > base else 0
        listed[base] = Listed(
            size if base < log.files.settled_base else 0,
            segment.fingerprint,
            start,
            *_txn_checksum(log, segment),
        )
    return listed


def _has_aborts(log: Log) -> bool:
    return log.offline is None and log.segments[-1].has_txns


def _txn_checksum(log: Log, segment: Segment) -> tuple[int, int]:
    """The size and CRC of a segment's transaction index.

    The index need not be durable yet, because the next start rebuilds an index that differs.
    """
    if not segment.has_txns or segment.txn_checksum is not None:
        return segment.txn_checksum or (0, 0)
    data = read_file(log.disk, segment.file(names.TXN_INDEX), MAX_INDEX_BYTES) or b""
    found = len(data), crc32(data)
    if segment.base_offset < log.files.settled_base:
        segment.txn_checksum = found
    return found
