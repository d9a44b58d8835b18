"""Bugs that trust an old disk or restored metadata."""

from tests.planted.bug import Bug

OLD_DISKS = "tests/server/controller/test_old_disks.py::"
RESTORED = "tests/server/controller/test_restored_metadata.py::"

BUGS = (
    Bug(
        "a restarted broker is believed",
        "A broker that comes back with an old copy of its disk stays an eligible leader.",
        "server/metadata/controller/broker_changes.py",
        "len(partition.replicas) == 1 if reports_log_ends(image, partition) else clean",
        "len(partition.replicas) == 1 or clean",
        (f"{OLD_DISKS}test_an_old_copy_with_a_clean_shutdown_marker_does_not_lead",),
        "an old copy leads",
    ),
    Bug(
        "an unclean election takes the first replica",
        "The replicas report their logs, and the election does not look at them.",
        "server/metadata/controller/log_comparison.py",
        "Choice(self._longest(self._whole or self._usable), unclean=True)",
        "Choice(self._usable[0], unclean=True)",
        (f"{OLD_DISKS}test_an_unclean_election_takes_the_longest_log",),
        "lost",
    ),
    Bug(
        "restored metadata is not noticed",
        "A broker starts on metadata that is older than what it has seen.",
        "server/controller/restored_metadata.py",
        "if current <= generation(seen.next_producer_id):",
        "if False:",
        (f"{RESTORED}test_a_cluster_starts_from_a_backup_only_after_recover_metadata[single]",),
        "runs on restored metadata",
    ),
    Bug(
        "leader epochs are given out again after a restore",
        "The controller skips producer ids, and leaves the leader epochs as they were in the backup.",
        "server/metadata/controller/restored.py",
        "max(before.leader_epoch, floors.leader_epoch) + EPOCH_MARGIN",
        "before.leader_epoch",
        (
            "tests/server/metadata/test_restore_decisions.py"
            "::test_leader_epochs_pass_the_highest_one_that_a_broker_has_seen",
        ),
        "an epoch may be repeated",
    ),
    Bug(
        "a lease outlasts a sleep",
        "Only the monotonic clock ends a lease, and that stands still in a suspended machine.",
        "server/datapath/state/lease.py",
        "and self._start_wall_ms <= self._wall_ns() // 1_000_000 < end.wall_ms",
        "",
        ("tests/server/test_simulated_cluster.py::test_scenarios_with_more_seeds[histories]",),
        "lease",
    ),
    Bug(
        "a lease begins before its metadata",
        "A broker that was unfenced again acknowledges as the leader that it no longer is.",
        "server/datapath/state/lease.py",
        " or offset < self._offer.offset",
        "",
        ("tests/server/controller/test_lease.py::test_a_replaced_leader_acknowledges_nothing",),
        "has acknowledged",
    ),
    Bug(
        "a rollback repeats the epochs in the store",
        "A broker ignores the marks, so the objects of an abandoned history count as its own.",
        "server/node.py",
        "guard.floors = await broker.tiers.marks.floors(guard.floors, guard.former)",
        "pass",
        (
            "tests/server/tiers/test_histories.py::test_any_tree_of_rollbacks_serves_the_records_acknowledged_on_its_branch[0]",
        ),
        "stay on the disk|another history",
    ),
)
