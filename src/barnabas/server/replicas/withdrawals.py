"""`Withdrawals`: takes replicas out of their ISRs while this broker cannot serve them.

A withdrawn replica reports its log directory as lost (KIP-858). The controller, whether Barnabas's
or Kafka's, then removes it from the ISR and elects another leader. The replica does not fetch while
it is withdrawn. When every `Cause` is gone, it reports its real directory again and catches up like
any follower.

A withdrawal must never leave a partition without a leader. So it also ends when the partition has
none.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from barnabas.server.log.local_replica import NO_CAUSE, Cause, LocalReplica
from barnabas.server.metadata.image.partition import DIRECTORY_LOST, NO_LEADER, Partition

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.manager import LogManager


class Withdrawals:
    """Withdraws this broker's replicas and lets them return, with a report to the controller.

    `on_change` is called when a replica that is being served is withdrawn, and when it returns.
    """

    def __init__(self, logs: LogManager, on_change: Callable[[HostedPartition], None]) -> None:
        self._logs = logs
        self._on_change = on_change

    def _replica(self, hosted: HostedPartition) -> LocalReplica | None:
        return None if hosted.gone else self._logs.replicas.get((hosted.topic, hosted.index))

    def __contains__(self, hosted: HostedPartition) -> bool:
        replica = self._replica(hosted)
        return replica is not None and bool(replica.causes)

    def begin(self, hosted: HostedPartition, cause: Cause) -> None:
        """Withdraw a replica for `cause`, so that it leaves the ISR and stops leading."""
        if (replica := self._replica(hosted)) is not None:
            replica.withdraw(cause)
            self._logs.report([replica])
            self._on_change(hosted)

    def until_open(self, replica: LocalReplica) -> None:
        """Withdraw a replica that is still being created or opened, until it is open."""
        replica.set_unavailable(True)
        self._logs.report([replica])

    def observe_broken(self, replica: LocalReplica, partition: Partition, node_id: int) -> None:
        """Withdraw a replica that is offline until the next start, if others can do without it.

        After a start, a replica that is reported as lost refuses to lead until it has caught up. So
        the last replica in the ISR is not withdrawn, and one whose partition has no leader returns.
        """
        dispensable = partition.leader != NO_LEADER and partition.isr != (node_id,)
        replica.set_unavailable(dispensable)
        self._logs.report([replica])

    def end(self, hosted: HostedPartition, cause: Cause) -> None:
        """Remove one cause. If no other remains, the replica fetches again and may lead."""
        replica = self._replica(hosted)
        if replica is not None and replica.causes and replica.drop_cause(cause):
            self._logs.report([replica])
            self._on_change(hosted)

    def observe(self, hosted: HostedPartition, partition: Partition) -> None:
        """End a withdrawal, or continue a replica's return, after the partition's metadata changed."""
        replica, node_id = self._replica(hosted), hosted.replica.node_id
        if replica is None:
            return
        if replica.causes and partition.leader != node_id:
            self.end(hosted, ~NO_CAUSE if partition.leader == NO_LEADER else Cause.CANNOT_LEAD)
        if replica.causes:
            return
        replica.set_unavailable(False)
        if replica.lacks is not None:
            return
        if partition.directory(node_id) == DIRECTORY_LOST:
            replica.begin_return()
            self._logs.report([replica])
        elif replica.returning:
            # When the controller handles a report, it elects using the directories as they were
            # before that report. So a second report is needed before it can elect this replica.
            replica.end_return(report_again=partition.leader == NO_LEADER)
            if partition.leader == NO_LEADER:
                self._logs.report([replica])
