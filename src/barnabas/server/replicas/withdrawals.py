"""`Withdrawals`: replicas that step aside for a while, because this broker cannot serve them.

A withdrawn replica reports its directory as lost (KIP-858). Barnabas' controller and Kafka's then take
it out of the ISR and elect another leader. It does not fetch until the cause is gone. A withdrawal must
never cost a partition its last leader, so it also ends when the partition has none.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Flag, auto
from typing import TYPE_CHECKING

from barnabas.server.metadata.image.partition import DIRECTORY_LOST, NO_LEADER, Partition

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.manager import LogManager
    from barnabas.wire.partitions import TopicPartition


class Cause(Flag):
    """Why a replica is withdrawn."""

    DAMAGED = auto()
    STALLED = auto()
    #: Only the lead is given up: this ends by itself once another broker has it.
    CANNOT_LEAD = auto()


class Withdrawals:
    """Invariant: `LogManager.withdrawn` has the keys that have a cause here, and those of `until_open`.

    `on_change` is called for a partition that was withdrawn or has returned.
    """

    def __init__(self, logs: LogManager, on_change: Callable[[HostedPartition], None]) -> None:
        self._logs = logs
        self._on_change = on_change
        self._causes: dict[HostedPartition, Cause] = {}
        #: Their directory is to be reported again, and the metadata still says that it is lost.
        self._returning: set[HostedPartition] = set()

    def __contains__(self, hosted: HostedPartition) -> bool:
        return hosted in self._causes

    def having(self, cause: Cause) -> list[HostedPartition]:
        """The replicas that are withdrawn for `cause`."""
        return [hosted for hosted, causes in self._causes.items() if cause in causes]

    def begin(self, hosted: HostedPartition, cause: Cause) -> None:
        """Leave the ISR and the lead."""
        self._causes[hosted] = self._causes.get(hosted, cause) | cause
        self._logs.withdrawn.add(_key(hosted))
        self._logs.on_made([_key(hosted)])
        self._on_change(hosted)

    def until_open(self, key: TopicPartition) -> None:
        """Withdraw a replica that is still being created or opened."""
        self._logs.withdrawn.add(key)
        self._logs.on_made([key])

    def end(self, hosted: HostedPartition, cause: Cause) -> None:
        """`cause` is gone. Without another one the replica follows again, and may lead."""
        if hosted not in self._causes:
            return
        self._causes[hosted] &= ~cause
        if not self._causes[hosted]:
            self.forget(hosted)
            self._logs.on_made([_key(hosted)])
            self._on_change(hosted)

    def forget(self, hosted: HostedPartition) -> None:
        """The partition is not served here any more."""
        self._returning.discard(hosted)
        if self._causes.pop(hosted, None) is not None:
            self._logs.withdrawn.discard(_key(hosted))

    def observe(self, hosted: HostedPartition, partition: Partition) -> None:
        """The metadata of a partition has changed."""
        key, node_id = _key(hosted), hosted.replica.node_id
        lost = partition.directory(node_id) == DIRECTORY_LOST
        if hosted in self._causes and partition.leader != node_id:
            self.end(hosted, ~Cause(0) if partition.leader == NO_LEADER else Cause.CANNOT_LEAD)
        if hosted not in self._causes:
            self._logs.withdrawn.discard(key)
        if hosted in self._causes or key in self._logs.incomplete:
            return
        if lost:
            self._returning.add(hosted)
            self._logs.on_made([key])
        elif hosted in self._returning:
            self._returning.discard(hosted)
            if partition.leader == NO_LEADER:
                # The controller elects by the directories from before a report. It takes a second one.
                self._logs.report_again.add(key)
                self._logs.on_made([key])


def _key(hosted: HostedPartition) -> TopicPartition:
    return hosted.topic, hosted.index
