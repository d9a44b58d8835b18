"""Bugs in compaction: what it takes, what it keeps, and how the result gets into the log."""

from tests.planted.bug import Bug

CLEAN = "tests/server/log/test_cleaner.py::"
BESIDE = "tests/server/log/test_cleaner_concurrency.py::"
CHOICE = "tests/server/log/test_cleaning_choice.py::"
PARTS = "tests/server/log/test_cleaning_parts.py::"
CRASH = "tests/server/crashes/test_crash_log.py::test_recovery_from_a_sample_of_crash_images[compaction-alone]"

BUGS = (
    Bug(
        "an older record for the newest",
        "Compaction takes a record when it is the newest of its key.",
        "server/log/cleaning/offset_map.py",
        "if offset >= found & _OFFSET_MASK:",
        "if offset > found & _OFFSET_MASK:",
        (CLEAN + "test_the_newest_record_of_each_key_stays_where_it_was",),
    ),
    Bug(
        "keys by one hash",
        "Two keys whose first hash leads to the same slot count as one.",
        "server/log/cleaning/offset_map.py",
        "if there == tag and table[at + 1] >> _OFFSET_BITS == check:",
        "if True:",
        (PARTS + "test_the_map_against_a_dict",),
    ),
    Bug(
        "tombstones go at once",
        "A tombstone is removed by the first cleaning.",
        "server/log/cleaning/rewrite.py",
        "if header.has_delete_horizon and header.base_timestamp <= self._now_ms:",
        "if True:",
        (CLEAN + "test_a_tombstone_is_kept_for_delete_retention_ms",),
    ),
    Bug(
        "no delete horizon",
        "The time of a tombstone never begins to run.",
        "server/log/cleaning/rewrite.py",
        "if deleted and not header.has_delete_horizon:",
        "if False:",
        (CLEAN + "test_a_tombstone_is_kept_for_delete_retention_ms",),
    ),
    Bug(
        "a marker before its records",
        "A marker may go although records of its transaction are left.",
        "server/log/cleaning/transactions.py",
        "if producer not in self._committed:\n                return True\n",
        "return True\n",
        (CLEAN + "test_aborted_records_are_removed_first_and_their_markers_later",),
    ),
    Bug(
        "aborted for ever",
        "A producer's next transaction counts as aborted like the one before.",
        "server/log/cleaning/transactions.py",
        "txn = self._aborted.pop(producer, None)",
        "txn = self._aborted.get(producer)",
        (PARTS + "test_aborted_records_are_removed_before_their_marker",),
    ),
    Bug(
        "old aborted transactions",
        "One that ended before the dirty part hides its producer's next transaction.",
        "server/log/cleaning/compactor.py",
        "if txn.last_offset >= plan.first_dirty]",
        "if True]",
        (CLEAN + "test_an_old_abort_does_not_affect_the_next_transaction",),
    ),
    Bug(
        "producer without a trace",
        "The last batch of an active producer goes, and its sequence with it.",
        "server/log/cleaning/rewrite.py",
        "return header.last_offset == last.data_offset",
        "return False",
        (CLEAN + "test_the_last_batch_of_a_producer_leaves_its_header",),
    ),
    Bug(
        "damage gets a good CRC",
        "A batch is rewritten without a look at its CRC.",
        "server/log/cleaning/rewrite.py",
        "if not crc_valid(batch, 0, header.size):",
        "if False:",
        (CLEAN + "test_bit_rot_makes_a_log_uncleanable_and_changes_nothing",),
    ),
    Bug(
        "cleaned beyond what is stable",
        "A segment with records of an open transaction is cleaned.",
        "server/log/cleaning/selection.py",
        "bound = min(facts.stable, facts.segments[-1].base)",
        "bound = facts.segments[-1].base",
        (
            CHOICE + "test_a_segment_is_cleaned_only_when_all_of_it_is_stable",
            CLEAN + "test_compaction_stops_at_an_open_transaction",
        ),
    ),
    Bug(
        "the checkpoint is believed",
        "A checkpoint beyond the end of the log counts.",
        "server/log/cleaning/selection.py",
        "return checkpoint if facts.start <= checkpoint <= facts.end else facts.start",
        "return checkpoint",
        (CHOICE + "test_the_first_dirty_offset_follows_checkpoint_and_log_start",),
    ),
    Bug(
        "swap that a power cut loses",
        "The sources are set aside before the new names are durable.",
        "server/log/cleaning/swap.py",
        "path + suffix + names.SWAP)\n        self._disk.sync_dir(self._directory)",
        "path + suffix + names.SWAP)",
        (CRASH,),
    ),
    Bug(
        "cleaned bytes in the page cache",
        "A cleaned segment replaces its sources before its bytes are durable.",
        "server/log/cleaning/output.py",
        "            self._disk.sync_files(files)\n",
        "",
        (CRASH,),
    ),
    Bug(
        "a new index for old records",
        "A read that began before a swap takes the transaction index that came with it.",
        "server/log/read.py",
        "if self._log.files.replaced == replaced:",
        "if True:",
        (BESIDE + "test_a_read_that_was_under_way_begins_again",),
    ),
    Bug(
        "swapped into another log",
        "What was cleaned before a cut is swapped in behind it.",
        "server/log/cleaning/cleaner.py",
        "and log.files.replaced == run.replaced",
        "and True",
        (BESIDE + "test_a_truncation_before_the_result_arrives_discards_the_cleaning",),
    ),
    Bug(
        "a namesake is clean",
        "A new partition takes over the checkpoint of a deleted one of its name.",
        "server/log/manager.py",
        "[] if home.cleaner_points.pop(key, None) is None else",
        "[] if True else",
        (BESIDE + "test_a_deleted_partition_leaves_nothing_and_a_new_one_of_its_name_is_dirty",),
    ),
)
