"""The rules for changing one partition: its leader, ISR, eligible replicas and assignment.

A caller sets the *targets* of a `PartitionChange`, which are the values that it wants the partition
to have, such as an ISR without a fenced broker. `build` then works out the consequences, and
returns at most one PartitionChangeRecord.

The aim is that a new leader has every committed record. The metadata keeps three lists for that:

- The *ISR* (in-sync replicas). A record is committed only when all of them have it.
- The *ELR* (eligible leader replicas, KIP-966). The high watermark stands still while the ISR is
  smaller than min.insync.replicas. A replica whose departure leaves the ISR that small therefore
  still has every committed record, and moves to the ELR. It is dropped from the ELR after an
  unclean shutdown, which may have lost records. The ELR is emptied when the ISR is large enough
  again, because commits then resume.
- The *last known ELR*. It remembers the last leader of a partition that has none. If all of a
  partition's brokers can report their log ends, its logs are *compared* to elect a leader
  (`log_comparison.py`). The list then also has the replicas that would be eligible if their brokers
  had not restarted.

Only a replica that is online can lead. The first of these that exists is elected:

| candidate                                             | condition                 | clean?  |
|-------------------------------------------------------|---------------------------|---------|
| the first replica, if it is safe                      | a PREFERRED election      | yes     |
| the current leader, if it is safe                     |                           | yes     |
| the first safe replica in the assignment              |                           | yes     |
| the replica that `log_comparison` chose, or else none | the logs are compared     | depends |
| the last known leader                                 | the ISR and ELR are empty | no      |
| any replica, those of the last known ELR first        | an UNCLEAN election       | no      |

A replica is *safe* if it is in the ISR, or if the ISR is empty and it is in the ELR. If there is no
candidate, the partition has no leader: it stays unavailable so as not to lose data.

An unclean election may lose committed records. Its winner becomes the only member of the ISR, the
ELR is cleared, and the partition is marked RECOVERING until the leader reports that it has
recovered (KIP-704).

If the ELR feature is off, an empty ISR is never written. Its last member stays listed while it is
down, and leads again when it returns.
"""

from collections.abc import Callable, Sequence
from enum import Enum

from barnabas.placement.nodes import Nodes
from barnabas.server.metadata.controller.log_comparison import Choice
from barnabas.server.metadata.features import MV_DIRECTORY_ASSIGNMENT, MV_NO_EPOCH_BUMP_ON_SHRINK
from barnabas.server.metadata.image.partition import (
    NO_LEADER,
    NO_LEADER_CHANGE,
    NO_RECOVERY_CHANGE,
    RECOVERING,
    Partition,
)
from barnabas.server.metadata.record_types import PartitionChangeRecord


class Election(Enum):
    """The kind of a leader election, which determines the candidates and their order."""

    PREFERRED = "preferred"
    """Elect the first replica if it is safe and online. Otherwise continue as for ONLINE."""
    ONLINE = "online"
    """Keep the leader if it is safe and online, or else elect the first replica that is."""
    UNCLEAN = "unclean"
    """Like ONLINE, but elect any online replica as a last resort. Acknowledged data may be lost."""


class PartitionChange:
    """A planned change of one partition. Set its targets, and then call `build` once.

    The targets are `isr`, `replicas`, `adding`, `removing`, `directories` and `recovery_state`, and
    start as the partition's current values. `unclean_shutdown` lists brokers that must not enter or
    stay in the ELR.

    `acceptable(broker_id)` says whether a broker's replica is online. `min_isr` is
    min.insync.replicas, capped at the number of replicas. If the logs are `compared` (see
    `log_comparison`), a replica outside the ISR and the ELR can lead only if `chosen` names it.
    """

    __slots__ = (
        "acceptable",
        "adding",
        "chosen",
        "compared",
        "default_directory",
        "directories",
        "election",
        "elr",
        "elr_enabled",
        "isr",
        "metadata_version",
        "min_isr",
        "nodes",
        "partition",
        "recovery_state",
        "removing",
        "replicas",
        "unclean_shutdown",
    )

    def __init__(
        self,
        partition: Partition,
        *,
        acceptable: Callable[[int], bool],
        default_directory: Callable[[int], bytes],
        metadata_version: int,
        min_isr: int,
        nodes: Nodes,
        elr_enabled: bool,
        election: Election = Election.ONLINE,
        compared: bool = False,
    ) -> None:
        self.partition = partition
        self.acceptable = acceptable
        self.default_directory = default_directory
        self.metadata_version = metadata_version
        self.min_isr = min_isr
        self.nodes = nodes
        self.elr_enabled = elr_enabled
        self.election = election
        self.compared = compared
        self.chosen = Choice()
        self.isr: list[int] = list(partition.isr)
        self.replicas: list[int] = list(partition.replicas)
        self.removing: list[int] = list(partition.removing_replicas)
        self.adding: list[int] = list(partition.adding_replicas)
        self.elr: list[int] = list(partition.elr)
        self.directories = dict(zip(partition.replicas, partition.directories, strict=True))
        self.recovery_state = partition.leader_recovery_state
        self.unclean_shutdown: Sequence[int] = ()

    def build(self, topic_id: bytes, partition_id: int) -> PartitionChangeRecord | None:
        """The record that brings the partition to its targets; None when nothing changes."""
        record = PartitionChangeRecord(partition_id=partition_id, topic_id=topic_id)
        self._complete_reassignment()
        self._retarget_elr()
        self._elect(record)
        if record.leader == NO_LEADER_CHANGE and not set(self.partition.replicas) <= set(
            self.replicas
        ):
            # A replica is being removed, which needs a new leader epoch. Setting the leader, even
            # to the same broker, bumps that epoch.
            record.leader = self.partition.leader
        self._record_elr(record)
        if (
            record.isr is None
            # Without an ELR, the ISR keeps its last member, so that a safe leader is on record.
            and (self.isr or self.elr_enabled)
            and tuple(self.isr) != self.partition.isr
        ):
            record.isr = list(self.isr)
        self._bump_epoch_on_shrink(record)
        self._record_last_known_leader(record)
        self._record_assignment(record)
        if self.recovery_state != self.partition.leader_recovery_state:
            record.leader_recovery_state = self.recovery_state
        return None if _is_no_op(record) else record

    def elect(self) -> tuple[int, bool]:
        """Choose the leader. Returns its id (-1 for none), and whether the election is unclean.

        The module's docstring has the order of the candidates.
        """
        if self.compared and self.partition.leader == NO_LEADER and not self.elr_enabled:
            # Without an ELR, the ISR's last member stays in it even after a restart. Being in the
            # ISR then proves nothing, so only the comparison of logs may elect.
            return self.chosen.leader, self.chosen.unclean
        if self.election is Election.PREFERRED and self._can_lead(self.replicas[0]):
            return self.replicas[0], False
        if self._can_lead(self.partition.leader):
            return self.partition.leader, False
        for replica in self.replicas:
            if self._can_lead(replica):
                return replica, False
        if self.compared:
            return self.chosen.leader, self.chosen.unclean
        if self._last_known_leader_can_lead():
            return self.partition.last_known_elr[0], True
        if self.election is Election.UNCLEAN:
            # The last known ELR goes first. If the last leader has lost its disk, that list has the
            # other replicas instead.
            for replica in (*self.partition.last_known_elr, *self.replicas):
                if replica in self.replicas and self.acceptable(replica):
                    return replica, True
        return NO_LEADER, False

    def _can_lead(self, replica: int) -> bool:
        """Whether a replica is online, and is known to have every committed record."""
        eligible = replica in self.isr or (not self.isr and replica in self.elr)
        return eligible and self.acceptable(replica)

    def _last_known_leader_can_lead(self) -> bool:
        # The last known ELR names the last leader only if it has a single entry. Several entries
        # are former eligible replicas, and nothing shows which of them has the most records.
        return (
            self.elr_enabled
            and not self.elr
            and not self.isr
            and len(self.partition.last_known_elr) == 1
            and self.acceptable(self.partition.last_known_elr[0])
        )

    def _elect(self, record: PartitionChangeRecord) -> None:
        """Put the election's result into `record`, and adjust the ISR and the ELR to a new leader."""
        leader, unclean = self.elect()
        if leader == self.partition.leader:
            return
        if leader == self.chosen.leader != NO_LEADER:
            # The comparison of logs chose this leader, and the others must catch up with it.
            self.isr, self.elr = [leader], []
        elif leader in self.elr:
            # The leader comes from the ELR, and starts a new ISR.
            self.isr = [leader]
            self.elr = [replica for replica in self.elr if replica != leader]
        record.leader = leader
        if unclean:
            # Replicas in sync with the old leader are not in sync with this one.
            record.isr = [leader]
            if self.partition.leader_recovery_state != RECOVERING:
                record.leader_recovery_state = RECOVERING

    def _complete_reassignment(self) -> None:
        """Finish a reassignment in progress, if all the replicas that it adds are in sync."""
        if not self.removing and not self.adding:
            return
        isr = [replica for replica in self.isr if replica not in self.removing]
        replicas = [replica for replica in self.replicas if replica not in self.removing]
        if not isr or not replicas or any(replica not in isr for replica in self.adding):
            return
        # A reassignment that lowers the number of replicas also waits until every remaining replica
        # is in sync, as in Kafka 4.3.
        if len(self.adding) < len(self.removing) and any(r not in isr for r in replicas):
            return
        self.isr, self.replicas = isr, replicas
        self.removing, self.adding = [], []

    def _can_commit(self) -> bool:
        """Whether the ISR is on enough nodes. `BalancerMoves.adjust` is the leader's side of this."""
        least = self.min_isr
        if self.nodes.surplus(self.replicas):
            least = min(least, self.nodes.count(self.replicas))
        return self.nodes.count(self.isr) >= least

    def _retarget_elr(self) -> None:
        """Compute the new ELR: empty if the ISR is large enough, and else the ISR's former members."""
        if not self.elr_enabled:
            return
        if self._can_commit():
            self.elr = []
            return
        former = [*self.elr, *(r for r in self.partition.isr if r not in self.elr)]
        # A replica that a reassignment removes is deleted, so it must leave the ELR. If it were
        # added again, it would be eligible with an empty log.
        former = [r for r in former if r in self.replicas]
        self.elr = [r for r in former if r not in self.isr and r not in self.unclean_shutdown]

    def _record_elr(self, record: PartitionChangeRecord) -> None:
        if record.isr is not None or not self.elr_enabled:
            # Only an unclean election has set `record.isr` by this point. It clears the ELR, whose
            # members are eligible only for the old leader's records.
            self.elr = []
        if tuple(self.elr) != self.partition.elr:
            record.eligible_leader_replicas = list(self.elr)

    def _bump_epoch_on_shrink(self, record: PartitionChangeRecord) -> None:
        """Bump the leader epoch when the ISR shrinks, as metadata.version before 3.6-IV0 requires."""
        if self.metadata_version >= MV_NO_EPOCH_BUMP_ON_SHRINK:
            return
        if record.leader != NO_LEADER_CHANGE or record.isr is None:
            return
        if not set(self.partition.isr) <= set(record.isr):
            record.leader = self.partition.leader

    def _record_last_known_leader(self, record: PartitionChangeRecord) -> None:
        if not self.elr_enabled:
            return
        if self.compared:
            self._record_restarted(record)
        elif record.leader == NO_LEADER and not self.partition.last_known_elr:
            record.last_known_elr = [self.partition.leader]
        elif record.leader >= 0 and self.partition.last_known_elr:
            record.last_known_elr = []

    def _record_restarted(self, record: PartitionChangeRecord) -> None:
        """Update the last known ELR of a partition whose logs are compared.

        The list has the last leader, and the replicas that would be eligible if their brokers had
        not restarted. It is cleared once the ISR is large enough, or the comparison has chosen a
        leader.
        """
        before = self.partition
        known = [r for r in before.last_known_elr if r not in self.isr]
        if record.leader == NO_LEADER:
            known.append(before.leader)
        known += [r for r in self.unclean_shutdown if r in before.isr or r in before.elr]
        if self._can_commit() or self.chosen.leader != NO_LEADER:
            known = []
        kept = tuple(r for r in dict.fromkeys(known) if r in self.replicas)
        if kept != before.last_known_elr:
            record.last_known_elr = list(kept)

    def _record_assignment(self, record: PartitionChangeRecord) -> None:
        if self.replicas:
            if self.metadata_version >= MV_DIRECTORY_ASSIGNMENT:
                directories = tuple(
                    self.directories[replica]
                    if replica in self.directories
                    else self.default_directory(replica)
                    for replica in self.replicas
                )
                if directories != self.partition.directories:
                    record.directories = list(directories)
            if tuple(self.replicas) != self.partition.replicas:
                record.replicas = list(self.replicas)
        if tuple(self.removing) != self.partition.removing_replicas:
            record.removing_replicas = list(self.removing)
        if tuple(self.adding) != self.partition.adding_replicas:
            record.adding_replicas = list(self.adding)


def _is_no_op(record: PartitionChangeRecord) -> bool:
    return (
        record.isr is None
        and record.eligible_leader_replicas is None
        and record.last_known_elr is None
        and record.leader == NO_LEADER_CHANGE
        and record.replicas is None
        and record.removing_replicas is None
        and record.adding_replicas is None
        and record.leader_recovery_state == NO_RECOVERY_CHANGE
        and record.directories is None
    )
