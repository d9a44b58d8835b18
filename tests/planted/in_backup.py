"""Bugs that make a backup inconsistent, or damage an earlier one."""

from tests.planted.bug import Bug

MODEL = ("tests/backup/test_cut.py::test_transactions_are_whole_and_tasks_resume_exactly_once",)
LATER = "tests/backup/test_later_runs.py::"

BUGS = (
    Bug(
        "backup ignores a commit in progress",
        "A transaction whose markers have reached only some partitions is split.",
        "backup/cut.py",
        "return self.committing.get(piece.producer_id, True)",
        "return False",
        MODEL,
        "a transaction is split",
    ),
    Bug(
        "backup keeps what depends on a late transaction",
        "A transaction stays in the backup although its input or its predecessor is left out.",
        "backup/cut.py",
        "ahead = set() if instants else _dependent_producers(kept, late)",
        "ahead = set()",
        MODEL,
        "loses or repeats",
    ),
    Bug(
        "restore keeps late commits",
        "Records that were committed after the backup's moment come back without their offsets.",
        "backup/restored_log.py",
        "late = set(partition.late_commits)",
        "late = set()",
        (
            "tests/backup/test_backup.py::test_a_transaction_committed_during_a_backup_is_whole_or_absent",
        ),
        "a transaction is split",
    ),
    Bug(
        "backup extends a truncated log",
        "A later run appends to records that the cluster has lost.",
        "backup/partition_copy.py",
        "return _batch_id(header) == self._last_batch",
        "return True",
        (LATER + "test_a_log_that_was_truncated_and_grew_again_is_copied_again",),
        "two histories are mixed",
    ),
    Bug(
        "pruning deletes a running backup's segments",
        "Segments that no manifest names yet count as garbage.",
        "backup/repository.py",
        "0 <= _number_in(info.key) <= newest",
        "0 <= _number_in(info.key)",
        (LATER + "test_pruning_spares_the_segments_of_a_run_in_progress",),
        "a backup is damaged",
    ),
    Bug(
        "backup leaves out a late schema",
        "A record is in the backup, and the schema that was registered just before it is not.",
        "backup/cut.py",
        "return [piece for piece in pieces if piece.producer_id in others]",
        "return list(pieces)",
        ("tests/backup/test_schemas.py::test_a_restored_registry_serves_the_same_ids",),
        "a schema is lost",
    ),
    Bug(
        "backup misses a group that moves",
        "Groups are listed while their coordinator changes, and the backup lacks their offsets.",
        "backup/create.py",
        "if self._coordinator_epochs() != coordinators:",
        "if False:",
        (LATER + "test_groups_are_listed_again_if_their_coordinator_moved",),
        "a group is lost",
    ),
    Bug(
        "backup cuts a source's offsets last",
        "A restored source skips the records between the two cuts.",
        "backup/selection.py",
        "for rank in sorted(groups):",
        "for rank in sorted(groups, reverse=True):",
        ("tests/backup/test_service.py::test_a_sources_offset_is_never_ahead_of_its_records",),
        "an offset is ahead",
    ),
)
