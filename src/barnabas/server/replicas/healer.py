"""`Healer`: handles a broker's damaged logs, from the detection of the damage to its repair.

If another replica is in sync, the damaged replica first withdraws (`withdrawals.py`): it gives up
its leadership and leaves the ISR. It returns after the first attempt at a repair (`repair.py`),
even if no replica could supply the lost offsets. It is then no worse than the others, and readers
get an error at those offsets. The repair is retried for as long as the damage remains.

A *torn copy* is a special case. Files that were copied while their node was running may not match
each other: a checkpoint may promise records that the copied segments lack. If the partition has
only this replica, nothing can supply those records. They are reported and given up before the
partition is first served.
"""

from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import SCRUB_INTERVAL_MS, SCRUB_RATE
from barnabas.server.log.damage import MISSING, UNREADABLE, Damage
from barnabas.server.log.errors import Exhausted, LogDamaged, ReadFailed
from barnabas.server.log.local_replica import Cause
from barnabas.server.replicas.digest import name_brokers
from barnabas.server.replicas.repair import Interrupted, Repair
from barnabas.server.scheduling.signal import Signal
from barnabas.server.storage.scrubber import Scrubber
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.lineage import ROLLBACK_EPOCHS

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.replica_manager import ReplicaManager

log = get_logger("barnabas.server")

FIRST_RETRY_MS: Final = 500
LAST_RETRY_MS: Final = 8_000
#: Offsets count as lost after this many consecutive attempts in which every replica responded and
#: none had a copy. One attempt is too few, because a follower learns the high watermark late.
NO_COPY_ATTEMPTS: Final = 3

NO_COPY: Final = (
    "%s-%d is damaged, and no replica has a good copy: %s. Readers get CORRUPT_MESSAGE there. Restore "
    "the files from a backup, or give the offsets up: set unclean.leader.election.enable=true on the "
    "topic until the broker logs that it has given them up"
)
NOT_IN_COPY: Final = (
    "%s-%d lacks offsets %d to %d, which are not in the copy of the files that this node runs on. "
    "Consumers skip those offsets"
)


class Case:
    """The state of the attempts to repair one damaged log."""

    def __init__(self) -> None:
        #: Consecutive attempts in which every replica responded and none had a copy.
        self.proofs = 0
        #: Brokers that may have a copy, but did not respond in the last attempt.
        self.awaited: tuple[int, ...] = ()
        self.attempts = 0
        self.due_ms = 0

    @property
    def no_copy(self) -> bool:
        """Whether the offsets count as lost on every replica, so that an operator has to act."""
        return self.proofs >= NO_COPY_ATTEMPTS


class Healer:
    """Repairs one log at a time. `cases` has every damaged log of this broker."""

    def __init__(self, node: NodeContext, manager: ReplicaManager, peers: BrokerPeers) -> None:
        self._node = node
        self._peers = peers
        self._manager = manager
        rate, interval_ms = node.config.share(SCRUB_RATE), node.config.get_int(SCRUB_INTERVAL_MS)
        self.scrubber = Scrubber(manager.logs, rate, interval_ms, self.found)
        self.cases: dict[Log, Case] = {}
        self.repaired_segments = 0
        #: The offset ranges that this process has given up because a torn copy lacked them, by
        #: partition name.
        self.not_in_copy: dict[str, list[Damage]] = {}
        #: If the node has ever started on copied or old files, the highest leader epoch from before
        #: the latest such start. Otherwise -1.
        self.copied_epoch = -1
        manager.give_up_for_copy = self._give_up_for_copy
        self._news = Signal(node.clock)
        self._running = False

    def start(self) -> None:
        """Start the scrubber, and queue the logs that were found damaged when they were opened."""
        self._running = True
        self._manager.logs.on_damage = self.found
        self._node.spawn(self.scrubber.run())
        self._node.spawn(self._work())
        for own in self._manager.logs.logs.values():
            if own.integrity.damage:
                self.found(own)

    def stop(self) -> None:
        """Ignore further calls of `suspect`."""
        self._running = False

    def suspect(self, own: Log, offset: int) -> None:
        """Check the segment that holds `offset` now, because a read there went wrong."""
        if self._running and (segment := self.scrubber.suspect(own, offset)) is not None:
            self._node.spawn(self.scrubber.examine(own, segment))

    def found(self, own: Log) -> None:
        """Report new damage in a log, withdraw the replica if possible, and schedule a repair."""
        self.cases[own] = Case()
        if self._is_torn_copy(own):
            self._news.fire()  # the repair attempt opens the partition, which reports the loss
            return
        more = (
            f", and in {len(own.integrity.damage) - 1} more places"
            if len(own.integrity.damage) > 1
            else ""
        )
        log.error("%s-%d is damaged: %s%s", own.topic, own.partition, own.integrity.damage[0], more)
        self._withdraw(own)
        self._news.fire()

    def _is_torn_copy(self, own: Log) -> bool:
        """Whether a log's damage is explained by a copy of a running node's files.

        The log must be the partition's only replica, and must have no leader epoch from after the
        copy was made. Only the ends of its segments may be missing.
        """
        partition = self._node.image.topics.partition(own.topic, own.partition)
        return (
            partition is not None
            and len(partition.replicas) == 1
            and max(own.latest_epoch, 0) <= self.copied_epoch
            and partition.leader_epoch >= own.latest_epoch + ROLLBACK_EPOCHS
            and all(
                each.reason == MISSING or each.start == each.end or each.end in own.bases
                for each in own.integrity.damage
            )
        )

    async def _give_up_for_copy(self, own: Log) -> None:
        """Give up the offsets that a torn copy lacks, so that consumers can read past them.

        If this fails, the damage stays and is treated like any other.
        """
        if not self._is_torn_copy(own):
            return
        repair = Repair(
            self._node, self._manager, self._peers, own, gives_up=True, covers_gaps=True
        )
        await self._run(own, repair)
        for each in repair.given_up:
            log.error(NOT_IN_COPY, own.topic, own.partition, each.start, each.end - 1)
            self.not_in_copy.setdefault(f"{own.topic}-{own.partition}", []).append(each)

    def _withdraw(self, own: Log) -> None:
        hosted = self._manager.partitions.opened(own.topic, own.partition)
        if hosted is None or all(each.start == each.end for each in own.integrity.damage):
            return
        replica = hosted.replica
        if replica.leader_id >= 0 and set(replica.isr) - {replica.node_id}:
            self._manager.withdrawals.begin(hosted, Cause.DAMAGED)

    async def _work(self) -> None:
        clock = self._node.clock
        while True:
            own = min(self.cases, key=lambda each: self.cases[each].due_ms, default=None)
            if own is None:
                await self._news.wait()
            elif (wait_ms := self.cases[own].due_ms - clock.monotonic_ms()) > 0:
                await self._news.wait(wait_ms)
            else:
                await self._attempt(own, self.cases[own])

    async def _attempt(self, own: Log, case: Case) -> None:
        node = self._node
        await self._manager.partitions.open(own.topic, own.partition)
        own.forget_deleted_damage()
        if not case.due_ms:
            self._withdraw(own)
        unreadable = [each.base for each in own.integrity.damage if each.reason == UNREADABLE]
        for base in unreadable if case.attempts else ():
            await self.scrubber.examine(own, own.segments[max(0, own.segment_index(base))])
        gives_up = case.no_copy and own.config.unclean_leader_election
        repair = Repair(node, self._manager, self._peers, own, gives_up=gives_up)
        if await self._run(own, repair):
            self._note_failure(own, case, repair)
        for each in repair.given_up:
            text = (
                "%s-%d gives up what no replica has, as unclean.leader.election.enable allows: %s"
            )
            log.error(text, own.topic, own.partition, each)
        delay_ms = backoff_ms(case.attempts, FIRST_RETRY_MS, LAST_RETRY_MS)
        case.due_ms = node.clock.monotonic_ms() + delay_ms
        case.attempts += 1
        if own.offline is not None or not own.integrity.damage:
            del self.cases[own]
            if repair.segments and own.offline is None:
                sources = name_brokers(repair.sources) if repair.sources else "its own data"
                log.info("%s-%d is repaired from %s", own.topic, own.partition, sources)
        hosted = self._manager.partitions.opened(own.topic, own.partition)
        if hosted is not None:
            self._manager.withdrawals.end(hosted, Cause.DAMAGED)
            hosted.changed()

    async def _run(self, own: Log, repair: Repair) -> bool:
        """Run a repair and handle its errors. Returns False if it was interrupted or failed."""
        logs = self._manager.logs
        try:
            await repair.run()
        except Interrupted, LogDamaged:
            return False
        except (OSError, MemoryError) as error:
            if isinstance(error, ReadFailed | Exhausted | MemoryError) and not repair.swapping:
                logs.read_failed(own, error)
            elif not isinstance(error, OSError):
                raise
            elif own.offline is None:
                logs.failed(logs.homes[own.topic, own.partition], error)
            return False
        finally:
            self.repaired_segments += repair.segments
        return True

    def _note_failure(self, own: Log, case: Case, repair: Repair) -> None:
        if not own.integrity.damage:
            return
        awaited = tuple(sorted(repair.peers.away))
        if awaited and awaited != case.awaited:
            text = "%s-%d stays damaged until broker %s answers: no other replica has the offsets"
            log.warning(text, own.topic, own.partition, " or ".join(map(str, awaited)))
        case.awaited = awaited
        case.proofs = 0 if awaited else case.proofs + 1
        if case.proofs == NO_COPY_ATTEMPTS:
            log.error(NO_COPY, own.topic, own.partition, own.integrity.damage[0])
