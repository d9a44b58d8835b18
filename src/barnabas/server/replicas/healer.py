"""`Healer`: what a broker does about a damaged log, from the first sign to its repair.

The replica leaves the lead and the ISR if another one is in sync, and is repaired. If no replica has the
lost offsets it comes back as it is: it is no worse than the others, and readers get an error at those
offsets. The repair is tried again for as long as the damage is there.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import SCRUB_INTERVAL_MS, SCRUB_RATE
from barnabas.server.log.errors import LogDamaged
from barnabas.server.replicas.digest import name_brokers
from barnabas.server.replicas.withdrawals import Cause
from barnabas.server.scheduling.signal import Signal
from barnabas.server.storage.scrubber import Scrubber
from barnabas.wire.backoff import backoff_ms

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.repair import Repair
    from barnabas.server.replicas.replica_manager import ReplicaManager

log = logging.getLogger("barnabas.server")

FIRST_RETRY_MS: Final = 500
LAST_RETRY_MS: Final = 8_000
#: Offsets count as lost after this many consecutive attempts in which every replica answered and
#: none had a copy. One is too few: a follower learns the high watermark late.
PROOFS: Final = 3

NO_COPY: Final = (
    "%s-%d is damaged, and no replica has a good copy: %s. Readers get CORRUPT_MESSAGE there. Restore "
    "the files from a backup, or give the offsets up: set unclean.leader.election.enable=true on the "
    "topic until this log says so"
)


class Case:
    """One damaged log."""

    def __init__(self) -> None:
        #: Consecutive attempts in which every replica answered and none had a copy.
        self.proofs = 0
        #: Brokers that may have a copy, and did not answer the last attempt.
        self.awaited: tuple[int, ...] = ()
        self.attempts = 0
        self.due_ms = 0

    @property
    def no_copy(self) -> bool:
        """Whether it needs an operator."""
        return self.proofs >= PROOFS


class Healer:
    """Repairs one log at a time. `cases` has every damaged log of this broker."""

    def __init__(self, node: NodeContext, manager: ReplicaManager, peers: BrokerPeers) -> None:
        self._node = node
        self._peers = peers
        self._manager = manager
        rate, interval_ms = (node.config.get_int(n) for n in (SCRUB_RATE, SCRUB_INTERVAL_MS))
        self.scrubber = Scrubber(manager.logs, rate, interval_ms, self.found)
        self.cases: dict[Log, Case] = {}
        self.repaired_segments = 0
        self._news = Signal(node.clock)
        self._running = False

    def start(self) -> None:
        """Begin to scrub, and take up what loading has found."""
        self._running = True
        self._manager.logs.on_damage = self.found
        self._node.spawn(self.scrubber.run())
        self._node.spawn(self._work())
        for own in self._manager.logs.logs.values():
            if own.damage:
                self.found(own)

    def stop(self) -> None:
        """Begin nothing more."""
        self._running = False

    def suspect(self, own: Log, offset: int) -> None:
        """A read at `offset` went wrong: check its segment now."""
        if self._running and (segment := self.scrubber.suspect(own, offset)) is not None:
            self._node.spawn(self.scrubber.examine(own, segment))

    def found(self, own: Log) -> None:
        """A log has new damage."""
        self.cases[own] = Case()
        more = f", and in {len(own.damage) - 1} more places" if len(own.damage) > 1 else ""
        log.error("%s-%d is damaged: %s%s", own.topic, own.partition, own.damage[0], more)
        self._withdraw(own)
        self._news.fire()

    def _withdraw(self, own: Log) -> None:
        hosted = self._manager.partitions.opened(own.topic, own.partition)
        if hosted is None or all(each.start == each.end for each in own.damage):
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
        from barnabas.server.replicas.repair import Interrupted, Repair

        node, logs = self._node, self._manager.logs
        await self._manager.partitions.open(own.topic, own.partition)
        own.forget_deleted_damage()
        if not case.due_ms:
            self._withdraw(own)
        gives_up = case.no_copy and own.config.unclean_leader_election
        repair = Repair(node, self._manager, self._peers, own, gives_up=gives_up)
        try:
            await repair.run()
            self._note_failure(own, case, repair)
        except (Interrupted, LogDamaged):
            pass
        except OSError as error:
            if own.offline is None:
                logs.failed(logs.homes[own.topic, own.partition], error)
        self.repaired_segments += repair.segments
        for each in repair.given_up:
            text = (
                "%s-%d gives up what no replica has, as unclean.leader.election.enable allows: %s"
            )
            log.error(text, own.topic, own.partition, each)
        delay_ms = backoff_ms(case.attempts, FIRST_RETRY_MS, LAST_RETRY_MS)
        case.due_ms = node.clock.monotonic_ms() + delay_ms
        case.attempts += 1
        if own.offline is not None or not own.damage:
            del self.cases[own]
            if repair.segments and own.offline is None:
                sources = name_brokers(repair.sources) if repair.sources else "its own data"
                log.info("%s-%d is repaired from %s", own.topic, own.partition, sources)
        hosted = self._manager.partitions.opened(own.topic, own.partition)
        if hosted is not None:
            self._manager.withdrawals.end(hosted, Cause.DAMAGED)
            hosted.changed()

    def _note_failure(self, own: Log, case: Case, repair: Repair) -> None:
        if not own.damage:
            return
        awaited = tuple(sorted(repair.peers.away))
        if awaited and awaited != case.awaited:
            text = "%s-%d stays damaged until broker %s answers: no other replica has the offsets"
            log.warning(text, own.topic, own.partition, " or ".join(map(str, awaited)))
        case.awaited = awaited
        case.proofs = 0 if awaited else case.proofs + 1
        if case.proofs == PROOFS:
            log.error(NO_COPY, own.topic, own.partition, own.damage[0])
