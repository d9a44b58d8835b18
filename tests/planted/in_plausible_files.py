"""Bugs in what a replica believes of the files that no checksum covers."""

from tests.planted.bug import Bug

FILES = "tests/server/storage/test_plausible_files.py::"

BUGS = (
    Bug(
        "retention believes the time index",
        "One flipped bit deletes a segment on all replicas.",
        "server/log/retention.py",
        "stamp = confirm_max_timestamp(segment, log.pool, pread_blocking)",
        "pass",
        (FILES + "test_a_wrong_time_index_expires_nothing_and_is_rebuilt[flipped]",),
    ),
    Bug(
        "a log start wins over its checksummed copy",
        "One wrong digit deletes records, or brings deleted ones back.",
        "server/log/log_starts.py",
        "return entries | copies,",
        "return copies | entries,",
        (FILES + "test_no_flipped_bit_changes_a_log_start",),
    ),
    Bug(
        "an old compacted copy only catches up",
        "It serves deleted keys when it leads.",
        "server/replicas/outdated.py",
        "return own.now_ms() - newest >= own.config.delete_retention_ms",
        "return False",
        (FILES + "test_an_old_copy_does_not_bring_a_deleted_key_back[1000]",),
    ),
)
