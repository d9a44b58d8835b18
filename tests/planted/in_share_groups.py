"""Bugs that make share groups lose or repeat records."""

from tests.planted.bug import Bug

BUGS = (
    Bug(
        "a held record is acquired again",
        "Two members hold one record.",
        "server/share/partition.py",
        "run.state == AVAILABLE and run.write <= self.saved and not run.until_ms",
        "run.state <= ACQUIRED",
        (
            "tests/server/share/test_share_partition.py::test_every_record_is_accepted_or_dead_lettered_and_never_held_twice",
        ),
    ),
    Bug(
        "archived before its dead letter",
        "A rejected record is finished without a dead letter.",
        "server/share/partition.py",
        "if has_letter:",
        "if False:",
        (
            "tests/server/share/test_share_partition.py::test_every_record_is_accepted_or_dead_lettered_and_never_held_twice",
        ),
    ),
    Bug(
        "acceptances are not stored",
        "An accepted record comes back after a failover.",
        "server/share/partition.py",
        "ranges = merge(self._unsaved, self.start)",
        "ranges = [each for each in self._unsaved if each.state != ACKNOWLEDGED]",
        (
            "tests/server/share/test_share_partition.py::test_every_record_is_accepted_or_dead_lettered_and_never_held_twice",
        ),
    ),
    Bug(
        "the start passes a pending dead letter",
        "A failover loses the dead letter.",
        "server/share/runs.py",
        "runs[done].state in FINISHED:",
        "runs[done].state > ACQUIRED:",
        (
            "tests/server/share/test_share_partition.py::test_every_record_is_accepted_or_dead_lettered_and_never_held_twice",
        ),
    ),
    Bug(
        "a release is delivered before it is stored",
        "A failover can reset the count of a poison record.",
        "server/share/partition.py",
        "run.write <= self.saved and not",
        "not",
        (
            "tests/server/share/test_share_partition.py::test_a_release_or_reject_takes_effect_only_after_it_is_stored",
        ),
    ),
    Bug(
        "a failover ends a redelivery delay",
        "The stored time is ignored.",
        "server/share/partition.py",
        "if each.due_ms > now.wall:",
        "if False:",
        (
            "tests/server/share/test_share_partition.py::test_the_delay_grows_to_its_maximum_and_survives_a_failover",
        ),
    ),
    Bug(
        "a repeated initialization erases share state",
        "A late duplicate resets the partition.",
        "server/coordinators/share/shard.py",
        "if part.start_offset == NO_OFFSET and part.state_epoch == old.state_epoch:",
        "if False:",
        (
            "tests/server/share/test_share_coordinator.py::test_late_writes_and_initializations_do_not_roll_back_state",
        ),
    ),
    Bug(
        "pruning passes a live snapshot",
        "Records that a share partition needs are deleted.",
        "server/coordinators/share/shard.py",
        "Prune(oldest)",
        "Prune(oldest + 1)",
        (
            "tests/server/share/test_share_coordinator.py::test_an_idle_partition_does_not_block_pruning_and_an_idle_log_stops_growing",
        ),
    ),
    Bug(
        "tiered records are archived undelivered",
        "The local log start is taken for the topic's.",
        "server/share/leader.py",
        "log_start = self.hosted.log.earliest_offset",
        "log_start = self.hosted.log.log_start_offset",
        (
            "tests/server/share/test_share_topics.py::test_records_in_tiered_storage_are_delivered_and_dead_lettered",
        ),
    ),
    Bug(
        "an added partition starts at its end",
        "Its first records are skipped.",
        "server/share/offsets.py",
        "0 if topic in group.partitions.initialized else NO_OFFSET",
        "NO_OFFSET",
        (
            "tests/server/share/test_share_topics.py::test_an_added_partition_starts_at_its_first_record_even_with_latest",
        ),
    ),
    Bug(
        "a share group gets aborted records",
        "read_committed has no effect on finished transactions.",
        "server/share/leader.py",
        "aborted=partition.settings.committed_only",
        "aborted=False",
        (
            "tests/server/share/test_share_topics.py::test_transactions_follow_the_isolation_level_and_markers_are_never_delivered",
        ),
    ),
    Bug(
        "an acceptance is confirmed before it is stored",
        "A failover brings the record back.",
        "server/handlers/common/share_delivery.py",
        "await leader.saved(partition, write, left_ms)",
        "await leader.saved(partition, 0, left_ms)",
        (
            "tests/server/share/test_share_node.py::test_an_acknowledgement_is_not_confirmed_while_the_disk_hangs",
        ),
    ),
    Bug(
        "share state grows past its limit",
        "Scattered acknowledgements fill the coordinator's memory.",
        "server/coordinators/share/shard.py",
        "if crowded and len(new.ranges) >",
        "if False and len(new.ranges) >",
        (
            "tests/server/share/test_share_limits.py::test_at_the_memory_limit_stored_state_may_shrink_but_not_grow",
        ),
    ),
)
