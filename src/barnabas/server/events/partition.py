"""`EventPartition`: the task that keeps one replica's key index current, and a leader's `Term`.

A replica is in one of four phases. Only the task changes the phase, with the method in the table.

| phase     | it has                 | entered by    | when                                           |
|-----------|------------------------|---------------|------------------------------------------------|
| LOADING   | no index               | `_unload`     | at first, and when the index proves unusable   |
| FOLLOWING | an index               | `_load`       | its files are open, and the log confirms them  |
|           |                        | `_end_term`   | the term is over, by rule 2                    |
| LEADING   | an index and a term    | `_begin_term` | it leads, and the index has the whole log      |
| CLOSED    | no index, and no task  | `_close`      | the replica is no longer served                |

A term can be over before the task has noticed, so requests use `term`, which checks that. A step that
fails changes no phase. It sets `problem`, and is tried again, so reads go on when the disk is full.

Four rules make a store right. The first two are kept here, and the others in `serving.py`:

1. The index holds only committed batches. Its stamp is compared with the log at each step, and
   before each term. If they differ, the index goes back to its last run that the log confirms. That
   one rule covers truncations, rollbacks and foreign files.
2. A leader serves only while it knows the log to its end: the index, and the term's own appends. A
   new leader epoch ends the term, and so does a batch that the term did not write.
3. Nothing is awaited between the look-up of an append's versions and ids, and the append.
4. A response rests only on what is committed. An append waits for that, and a read sees no more.

Followers keep their index current too, so a new leader has only the last moments to read. The task
reads the log, which never calls it but to say that the high watermark has moved.
"""

from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.records.batch import read_header
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.server.events.decision import (
    KeyRange,
    Stamp,
    Term,
    entries_of,
    events_among,
    read_claims,
)
from barnabas.server.events.index import Indexing, KeyIndex
from barnabas.server.events.runs import BadRun, find_runs
from barnabas.server.log.errors import LogDamaged, StorageError
from barnabas.server.log.read import ColdRead, ReadResult, read
from barnabas.server.replicas.batch_checks import INFLATED_BYTES
from barnabas.server.scheduling.signal import Signal
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.replication import Replication

log = get_logger("barnabas.server")

#: The bytes that one step reads. Decoding them holds the GIL for about a millisecond.
STEP_BYTES: Final = 64 * 1024
#: The task waits until it is this many records behind, but for at most `LINGER_MS`.
STEP_RECORDS: Final = 200
LINGER_MS: Final = 250
RETRY_MS: Final = 1_000
#: Appends wait while a term holds this many events that the index lacks, which bounds its memory.
TERM_EVENTS: Final = 20_000
#: A follower whose index is this many records behind does not join the ISR, if the ISR can wait.
JOINING_LAG: Final = 20_000
#: How long a stopping node waits for an index to be written.
SAVE_MS: Final = 5_000


class Phase(Enum):
    """See the table at the top."""

    LOADING = auto()
    FOLLOWING = auto()
    LEADING = auto()
    CLOSED = auto()


class EventPartition:
    """One replica of a store. `run` ends when the replica is no longer served."""

    def __init__(self, shared: Indexing, replication: Replication, hosted: HostedPartition) -> None:
        self.node, self.hosted = shared.node, hosted
        self.shared, self._replication = shared, replication
        self.keys = KeyRange(hosted.index, hosted.config.events_partitions)
        self.phase = Phase.LOADING
        self.index: KeyIndex | None = None
        self._term: Term | None = None
        #: A run that has proved to be bad. The index is unusable until it is loaded without that.
        self._damage: BadRun | None = None
        #: Why the last step failed, as the error for requests that find no term.
        self.problem: tuple[ErrorCode, str | None] | None = None
        #: Whether the task sleeps until the next change, and whether the fetcher waits for the index.
        self._idle = self._held = False
        self._is_saving = False
        self._wake, self._stepped = Signal(shared.node.clock), Signal(shared.node.clock)

    @property
    def stamp(self) -> Stamp:
        """How far the index has read."""
        return Stamp() if self.index is None else self.index.stamp

    @property
    def lag(self) -> int:
        """The committed offsets that the index has yet to read."""
        return max(self.hosted.last_stable_offset - self.stamp.end, 0)

    @property
    def inflate_limit(self) -> int:
        """The most bytes to which one of the log's batches may decompress."""
        return max(INFLATED_BYTES, self.hosted.rules.max_bytes)

    @property
    def term(self) -> Term | None:
        """The current term, if this replica leads and knows its log to the end."""
        term, hosted = self._term, self.hosted
        if term is None or hosted.error() or self._must_load:
            return None
        same = term.epoch == hosted.replica.leader_epoch and term.end == hosted.log.end_offset
        return term if same else None

    @property
    def _must_load(self) -> bool:
        index = self.index
        return index is None or self._damage is not None or index.folder != self.hosted.log.path

    async def await_term(self, timeout_ms: int, *, to_append: bool) -> Term:
        """Return the current term, or raise the `KafkaError` that says why there is none."""
        hosted = self.hosted

        def usable() -> Term | None:
            term = self.term
            if term is None or not to_append:
                return term
            return term if term.end - max(term.start, self.stamp.end) < TERM_EVENTS else None

        if (term := usable()) is None:
            self._wake.fire()
            await self._stepped.until(lambda: bool(usable() or hosted.error()), timeout_ms)
            term = usable()
        if term is not None:
            return term
        if error := hosted.error():
            raise KafkaError(error)
        if self.problem is not None:
            raise KafkaError(*self.problem)
        text = (
            f"The key index of {hosted.topic}-{hosted.index} has reached offset {self.stamp.end} "
            f"of {hosted.log.end_offset}."
        )
        if not self.lag:
            text += " The rest waits for the in-sync replicas, or for an open transaction."
        raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, text)

    async def save(self) -> None:
        """Write the index before the node stops, so that the next start need not read the log."""

        def is_over() -> bool:
            if self.index is None or self.problem or self.lag >= JOINING_LAG:
                return True
            return not (self.lag or self.index.unsaved)

        self._is_saving = True
        self._wake.fire()
        await self._stepped.until(is_over, SAVE_MS)

    # -- the phases ------------------------------------------------------------------------------

    def _enter(self, phase: Phase, index: KeyIndex | None, term: Term | None = None) -> None:
        assert self.phase is not Phase.CLOSED
        assert (index is not None) == (phase in (Phase.FOLLOWING, Phase.LEADING))
        assert (term is not None) == (phase is Phase.LEADING)
        if self.index is not None and self.index is not index:
            self.index.close()
        self.phase, self.index, self._term = phase, index, term

    def _unload(self) -> None:
        self._enter(Phase.LOADING, None)

    async def _load(self) -> KeyIndex:
        """Open the index with those of its runs that are intact, and that the log confirms."""
        assert self.phase is Phase.LOADING
        own, damage = self.hosted.log, self._damage
        if damage is not None and damage.path.startswith(f"{own.path}/"):
            log.warning("the key index is built again, because of %s", damage)
            await self.shared.executor.run(partial(own.pool.disk.unlink, damage.path))
        self._damage, folder = None, own.path
        runs = await self.shared.executor.run(partial(find_runs, own.pool.disk, folder))
        # Each run must be confirmed, since an earlier one may be from another log.
        for at, run in enumerate(runs):
            if not await self._log_has(run.stamp):
                del runs[at:]
        index = KeyIndex(self.shared, own, folder, runs, self._damaged)
        self._enter(Phase.FOLLOWING, index)
        await index.remove_other_files()
        index.begin_merge()  # Each stop leaves a small run.
        if self.lag >= JOINING_LAG:
            log.info("%s: building the key index, %d records are left", folder, self.lag)
        return index

    def _begin_term(self, known_end: int) -> None:
        """Serve as the leader, given that the index lacks no record below `known_end`."""
        hosted = self.hosted
        assert self.phase is Phase.FOLLOWING
        assert not hosted.error(), "rule 2: only the leader has a term"
        assert known_end == hosted.log.end_offset, "rule 2: the log is known to its end"
        self._enter(Phase.LEADING, self.index, Term(hosted.replica.leader_epoch, known_end))

    def _end_term(self) -> None:
        """Forget a term that is over. The index gets those of its appends that are committed."""
        if self.phase is Phase.LEADING and self.term is None:
            self._enter(Phase.FOLLOWING, self.index)

    def _close(self) -> None:
        self._enter(Phase.CLOSED, None)

    # -- the task --------------------------------------------------------------------------------

    def notify(self, _: object) -> None:
        """Wake the task if necessary, because the partition has changed (`Watcher`)."""
        if self._idle or self._is_urgent():
            self._wake.fire()
            if not self._held and self._must_hold_back():
                # The fetcher, which is in the middle of a response, may be the caller.
                self.node.scheduler.soon(self._hold_back)

    @property
    def _is_served(self) -> bool:
        return not self.hosted.gone and self.hosted.config.events_partitions == self.keys.partitions

    def _is_urgent(self) -> bool:
        hosted = self.hosted
        if hosted.gone or self._must_load or self._is_saving or self.lag >= STEP_RECORDS:
            return True
        return not hosted.error() and self.term is None

    async def run(self, ended: Callable[[], object]) -> None:
        """Follow the log while the replica is served as a store, and then call `ended`."""
        hosted = self.hosted
        hosted.watch(self, name := (hosted.topic, hosted.index))
        try:
            while self._is_served:
                before = self._state()
                await self._try_step()
                self._hold_back()
                self._stepped.fire()
                if self.problem is not None:
                    await self.node.clock.sleep(RETRY_MS)
                elif self._state() == before:
                    self._idle = True
                    await self._wake.wait()
                    self._idle = False
                await self._wake.until(self._is_urgent, LINGER_MS)
        finally:
            hosted.unwatch(self, name)
            self._replication.hold_back(hosted, False)
            self._close()
            self._stepped.fire()
            ended()

    def _state(self) -> tuple[object, ...]:
        """All that a step depends on. If a step leaves it unchanged, another would do nothing."""
        hosted, own = self.hosted, self.hosted.log
        index = self.index, self.stamp.end, self._must_load, self._is_saving
        role = hosted.error(), hosted.replica.leader_epoch
        return index, role, hosted.last_stable_offset, own.end_offset, own.access.serves

    async def _try_step(self) -> None:
        problem: tuple[ErrorCode, str | None] | None = None
        name = f"{self.hosted.topic}-{self.hosted.index}"
        try:
            await self._step()
        except BadRun:
            pass  # The index has reported it, so the next step loads the other runs.
        except (CorruptRecord, InflateLimit, LogDamaged) as error:
            self.suspect(self.stamp.end)
            why = error.message if isinstance(error, LogDamaged) else error
            problem = ErrorCode.CORRUPT_MESSAGE, f"The key index can't read {name}: {why}."
        except KafkaError as error:
            problem = error.code, error.message
        except OSError as error:
            problem = ErrorCode.KAFKA_STORAGE_ERROR, f"The key index of {name} failed: {error}."
        expected = problem is None or problem[0] is ErrorCode.NOT_LEADER_OR_FOLLOWER
        if problem and not expected and problem != self.problem and not self.hosted.gone:
            log.error("%s", problem[1] or f"{name}: {problem[0].name}")
        self.problem = None if expected else problem

    async def _step(self) -> None:
        """Add the next batches to the index, and begin a term if that completes it."""
        hosted, own = self.hosted, self.hosted.log
        if own.log_start_offset:
            raise KafkaError(
                ErrorCode.POLICY_VIOLATION,
                f"The records of {hosted.topic}-{hosted.index} below offset {own.log_start_offset} "
                "were deleted, so the versions of its keys are unknown. Delete the topic, or restore it.",
            )
        if not own.access.serves:
            return  # The end of the truncation wakes the task.
        if self._must_load:
            self._unload()
        self._end_term()
        index = self.index or await self._load()
        if index.is_full or (self._is_saving and index.unsaved and not self.lag):
            if not own.volume.can_replicate(hosted.topic, 0):
                raise StorageError(f"The disk is too full for the key index of {hosted.topic}.")
            await index.flush()
        led_epoch = None if hosted.error() else hosted.replica.leader_epoch
        upper = hosted.last_stable_offset
        found = await self.read(index.stamp.end, STEP_BYTES, upper, aborted=True)
        # Within a term the log only grows. Otherwise, compare after the read, which a truncation
        # may have preceded.
        if self.term is None and not await self._log_has(index.stamp):
            log.warning("%s has changed, so its key index is built again", own.path)
            self._unload()
            return
        if found.data:
            await self._add(index, found)
            assert index.stamp.end <= upper, "rule 1: the index holds only committed batches"
        self._end_term()
        known_end = max(index.stamp.end, 0 if found.data else upper)
        still_leads = not hosted.error() and hosted.replica.leader_epoch == led_epoch
        if known_end == own.end_offset and still_leads and self.phase is Phase.FOLLOWING:
            self._begin_term(known_end)

    async def _add(self, index: KeyIndex, found: ReadResult) -> None:
        before, aborted, limit = index.stamp, found.aborted or (), self.inflate_limit
        events, ids, stamp = await self.node.executor.run(
            partial(read_claims, found.data, found.position, before, self.keys, aborted, limit)
        )
        # A term's own appends have been compared already.
        if (term := self.term) is None or before.end < term.start:
            for key, head in zip(list(events), await index.heads(events), strict=True):
                events[key] = events_among(events[key], head.version, lost=stamp.lost > 0)
        entries, strays = entries_of(events, ids), stamp.strays - sum(map(len, events.values()))
        index.add(entries, stamp._replace(strays=strays), len(found.data))
        if self._term is not None:
            self._term.indexed(entries, stamp.end)
        if strays and not before.strays:
            log.warning("%s has records that are no events of its store", self.hosted.log.path)
        if stamp.lost and not before.lost:
            log.error("%s has lost records, so some keys may lack events", self.hosted.log.path)

    def _damaged(self, damage: BadRun) -> None:
        self._damage = BadRun(damage.path, damage.why)  # a copy, without the traceback's cycles
        self._wake.fire()

    async def _log_has(self, stamp: Stamp) -> bool:
        written = self.hosted.log.written_offset
        if not 0 < stamp.end <= written:
            return not stamp.end
        try:
            data = (await self.read(stamp.base, 1, written)).data
        except LogDamaged:  # One damaged batch must not stop the store, and its epoch is known.
            return self.hosted.log.epochs.epoch_for_offset(stamp.base) == stamp.epoch
        if not data:
            return False
        header = read_header(data)
        found = header.next_offset, header.base_offset, header.leader_epoch, header.crc
        return found == (stamp.end, stamp.base, stamp.epoch, stamp.crc)

    def _hold_back(self) -> None:
        self._held = self._must_hold_back()
        self._replication.hold_back(self.hosted, self._held)

    def _must_hold_back(self) -> bool:
        """Whether a follower stops copying for now, so that it joins the ISR with its index.

        It might otherwise be elected, and refuse requests for minutes. That matters less than a
        second copy of the events, or than enough replicas for appends.
        """
        hosted, replica = self.hosted, self.hosted.replica
        if replica.node_id in replica.isr or self.problem is not None or not self._is_served:
            return False
        known = self.node.image.topics.partition(hosted.topic, hosted.index)
        is_extra = known is not None and replica.node_id in known.adding_replicas
        enough = len(replica.isr) >= max(hosted.min_insync_replicas, 1 if is_extra else 2)
        return enough and self.lag >= (JOINING_LAG // 4 if self._held else JOINING_LAG)

    # -- the log ---------------------------------------------------------------------------------

    async def read(
        self, offset: int, most: int, upper: int, *, aborted: bool = False
    ) -> ReadResult:
        """Read the batch with `offset`, and more up to `most` bytes, but nothing from `upper` on."""
        if offset >= upper:
            return ReadResult(b"", 0, 0)
        found = read(self.hosted.log, offset, most, upper, at_least_one=True, aborted=aborted)
        return await found.run(self.node.executor) if isinstance(found, ColdRead) else found

    def suspect(self, offset: int) -> None:
        """Have the segment with `offset` checked, and repaired from another replica."""
        self._replication.healer.suspect(self.hosted.log, offset)
