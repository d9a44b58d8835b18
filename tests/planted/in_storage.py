"""Bugs in what deletes records and in how several log directories stand by each other."""

from tests.planted.bug import Bug

KEEP = "tests/server/log/test_log_maintenance.py::"
RECORDS = "tests/server/handlers/test_node_storage.py::"
DIRECTORIES = "tests/server/storage/test_node_directories.py::"
CRASH = "tests/server/crashes/test_crash_log.py::"

BUGS = (
    Bug(
        "log start forgotten while files go",
        "A log start leaves its checkpoint before the segments below it are gone from disk.",
        "server/log/checkpoint_writer.py",
        "return log.log_start_offset if log.log_start_offset > log.files.disk_base else None",
        "return log.log_start_offset if log.log_start_offset > log.bases[0] else None",
        (
            KEEP + "test_a_log_start_is_kept_in_the_checkpoint_until_the_segments_below_are_gone",
            CRASH + "test_recovery_from_a_sample_of_crash_images[deletion-alone]",
        ),
    ),
    Bug(
        "deletion overtakes deletion",
        "Younger segments are marked while older ones still wait for it.",
        "server/log/maintenance.py",
        "if log.files.disk_base < log.bases[0]:",
        "if log.files.disk_base < 0:",
        (KEEP + "test_a_deletion_waits_until_the_former_one_has_marked_its_files",),
    ),
    Bug(
        "much to recover",
        "Closed segments count as recovered only once a minute, however many there are.",
        "server/log/maintenance.py",
        "if sum(self._rolled.values()) >= ROLLED_BYTES:",
        "if sum(self._rolled.values()) < 0:",
        (KEEP + "test_enough_closed_segments_trigger_an_early_checkpoint",),
    ),
    Bug(
        "checkpoint writes meet",
        "A checkpoint file is written by two jobs at once.",
        "server/log/checkpoint_writer.py",
        "if name in self._running:",
        "if name in self._next:",
        (KEEP + "test_checkpoint_writes_never_overlap_and_the_last_one_wins",),
    ),
    Bug(
        "deletion answered from memory",
        "DeleteRecords is answered before its log start is durable.",
        "server/handlers/delete_records.py",
        "in_time = await broker.keep_log_starts(timeout_ms)",
        "in_time = True",
        (RECORDS + "test_deleted_records_stay_deleted_after_any_restart",),
    ),
    Bug(
        "deletion beyond the high watermark",
        "DeleteRecords takes offsets that nothing has yet.",
        "server/handlers/delete_records.py",
        "if not 0 <= offset <= high_watermark:",
        "if not 0 <= offset:",
        (RECORDS + "test_delete_records_errors",),
    ),
    Bug(
        "missing partition begins anew",
        "What is in a directory that is offline is made once more, empty, in another.",
        "server/replicas/replica_manager.py",
        "if not manager.replicas.leaving(key) and manager.any_offline:",
        "if not manager.replicas.leaving(key) and not manager.live:",
        (DIRECTORIES + "test_a_missing_directory_is_offline_and_its_partitions_are_not_recreated",),
    ),
    Bug(
        "unmounted directory formatted",
        "The empty mount point of a disk that is away becomes a new log directory.",
        "server/replicas/directory_assignments.py",
        "missing = next(self._missing(), None) if empty else None",
        "missing = None",
        (DIRECTORIES + "test_a_missing_directory_is_offline_and_its_partitions_are_not_recreated",),
    ),
    Bug(
        "placements untold",
        "The controller does not learn which directory a replica is in.",
        "server/node.py",
        "if placements.placed(some) and self._broker is not None and not self._stopping:",
        "if placements.placed([]) and self._broker is not None:",
        (
            DIRECTORIES
            + "test_new_partitions_go_to_the_directory_with_the_fewest_and_metadata_records_it",
        ),
    ),
    Bug(
        "the wrong twin",
        "Of a partition in two directories the one of a deleted topic is served.",
        "server/replicas/directory_assignments.py",
        "return meant[0] if meant else first",
        "return first if first not in meant else second",
        (
            DIRECTORIES
            + "test_a_topic_recreated_while_a_directory_is_offline_does_not_get_its_old_records",
        ),
    ),
)
