"""`ProgressLog`: logs when partitions are below their minimum ISR, and the progress of a refill.

A *refill* copies records from other brokers to replicas that have lost them, as after a disk is
replaced.
"""

import logging
from typing import TYPE_CHECKING, Final

from barnabas.server.replicas.digest import name_brokers
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.replica_manager import ReplicaManager

log = get_logger("barnabas.server")

#: The number of ticks (calls of `tick`, two a second) between two measurements of a refill. `STEP`
#: is the progress, in percent, between two log lines.
REFILL_TICKS: Final = 4
STEP: Final = 10
#: The ticks for which a partition may be below its minimum ISR before that is logged. Most
#: elections cause a short dip.
GRACE_TICKS: Final = 2
BELOW: Final = "{} is below its minimum ISR of %d without %s: writes with acks=all are refused"


class ProgressLog:
    """Writes these log lines. It does almost no work while all replicas are complete and in sync."""

    def __init__(self, manager: ReplicaManager) -> None:
        self._partitions = manager.partitions
        self._manager = manager
        self._ticks = 0
        #: The partitions led here that are below their minimum ISR. `_dropped` has those not logged
        #: yet, with the tick at which they fell below it. `_below` has those already logged.
        self._dropped: dict[HostedPartition, int] = {}
        self._below: set[HostedPartition] = set()
        #: `_refilling` is the most replicas that needed a refill at the same time. `_percent` is
        #: the progress that was last logged.
        self._refilling = 0
        self._percent = 0

    def started(self) -> None:
        """Log whether the previous process stopped cleanly."""
        used = [home for home in self._manager.logs.live if home.had_partitions]
        if any(not home.clean for home in used):
            log.warning("the last stop was not clean: the ends of the logs are checked")
        elif used:
            log.info("the last stop was clean")

    def observe(self, hosted: HostedPartition) -> None:
        """Check a partition against its minimum ISR, after its role or its ISR has changed."""
        leads = not hosted.error()
        if leads and hosted.replica.below_min_isr(hosted.min_insync_replicas):
            if hosted not in self._below:
                self._dropped.setdefault(hosted, self._ticks)
            return
        self._dropped.pop(hosted, None)
        if hosted in self._below:
            self._below.remove(hosted)
            if leads:
                text = "{} has its minimum ISR again"
                self._manager.digest.add(logging.INFO, text, (hosted.topic, hosted.index))

    def tick(self) -> None:
        """Log the messages that are due. This is called twice a second."""
        self._ticks += 1
        for hosted in [h for h, at in self._dropped.items() if self._ticks - at > GRACE_TICKS]:
            del self._dropped[hosted]
            replica = hosted.replica
            missing = {*replica.replicas} - {*replica.isr}
            if not missing:
                continue  # all replicas are back in the ISR
            self._below.add(hosted)
            text = BELOW % (hosted.min_insync_replicas, name_brokers(missing))
            self._manager.digest.add(logging.WARNING, text, (hosted.topic, hosted.index))
        if not self._ticks % REFILL_TICKS:
            self._measure_refill()

    def _measure_refill(self) -> None:
        left = len(self._manager.logs.replicas.incomplete)
        if not left:
            if self._refilling:
                log.info("%s 100 %% copied, and its replicas are in sync", self._subject)
            self._refilling = self._percent = 0
            return
        self._refilling = max(self._refilling, left)
        held = missing = 0
        for hosted in self._partitions:
            own = hosted.log
            held += own.end_offset - own.log_start_offset
            missing += max(0, hosted.replica.leader_high_watermark - own.end_offset)
        percent = 100 * held // (held + missing) if missing else 0
        if percent >= self._percent + STEP:
            self._percent = percent - percent % STEP
            text = "%s %d %% copied; %d of %d replicas are not in sync yet"
            log.info(text, self._subject, percent, left, self._refilling)

    @property
    def _subject(self) -> str:
        new = any(not home.had_partitions for home in self._manager.logs.live)
        return "this disk is new and is" if new else "this disk lacked records and is"
