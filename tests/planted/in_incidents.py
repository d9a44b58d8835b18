"""Protections that are taken out, so that the simulator's incidents have to lose data; and bugs by
which the operator's commands tell an untruth."""

from tests.planted.bug import Bug

SCENARIO = "tests/server/test_simulated_cluster.py::test_scenarios_with_more_seeds"
VERIFY = "tests/cli/test_verify.py::"

BUGS = (
    Bug(
        "a slow node gives its peers no grace",
        "Live brokers are fenced when all nodes are slow together.",
        "server/controller/controller.py",
        "max(self._node.slowness.grace_ms, self._late.grace_ms)",
        "0",
        (
            "tests/server/controller/test_overload.py::test_an_idle_controller_notices_that_its_brokers_are_slow_together",
        ),
    ),
    Bug(
        "a sync that finds no space is repeated",
        "A failed sync is taken for a lack of space, and its error is hidden by the next attempt's.",
        "server/log/shortage.py",
        "lambda: self._disk.sync_files(bare), DESCRIPTORS",
        "lambda: self._disk.sync_files(bare), RESOURCES",
        (
            "tests/server/storage/test_shortages.py::test_a_failed_write_names_its_file_and_not_the_metadata_log[sync]",
        ),
    ),
    Bug(
        "a restarted replica stays eligible",
        "An old copy of a disk leads, because its broker was in sync when it went down.",
        "server/metadata/controller/broker_changes.py",
        "return len(partition.replicas) == 1 if reports_log_ends(image, partition) else clean",
        "return True",
        (f"{SCENARIO}[old-disk]",),
        "P2|P6|lost",
    ),
    Bug(
        "restored metadata is believed",
        "Brokers start on old metadata as if nothing had happened, and producer ids repeat.",
        "server/controller/restored_metadata.py",
        "        if not found:\n",
        "        if True:\n",
        (f"{SCENARIO}[restored-metadata]",),
        "restore|lost|T1|went back in time",
    ),
    Bug(
        "one clock expires a cluster's records",
        "A broker whose clock jumps ahead applies retention by it.",
        "server/log/checked_clock.py",
        "return min(own.wall_ms, _median(steady))",
        "return own.wall_ms",
        (f"{SCENARIO}[clock-jump]",),
        "P5|S2",
    ),
    Bug(
        "a leader keeps its partitions while its disk hangs",
        "Nothing is handed over, so writes wait for the disk.",
        "server/replicas/handover.py",
        "            self._withdrawals.begin(hosted, Cause.STALLED)",
        "            pass",
        (f"{SCENARIO}[hung-syncs]",),
        "handover",
    ),
    Bug(
        "verify forgets a missed tombstone",
        "A tombstone that only some replicas have raises no doubt about its key.",
        "operations/cluster/replica_comparison.py",
        "        elif everywhere:\n",
        "        elif everywhere or record.value is None:\n",
        (VERIFY + "test_a_key_whose_last_value_differs_is_found",),
    ),
    Bug(
        "verify takes retention for loss",
        "A batch below a replica's log start counts as missing.",
        "operations/cluster/replica_comparison.py",
        "if starts[broker] <= batch.last]",
        "]",
        (VERIFY + "test_writes_retention_and_compaction_are_no_differences",),
    ),
)
