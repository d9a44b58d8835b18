"""Bugs in what a start makes of the disk, after a crash or a clean stop."""

from tests.planted.bug import Bug

RECOVERY = "tests/server/log/test_log_recovery.py::"
FILES = "tests/server/log/test_log_files.py::"
POWER_CUT = (
    "tests/host/test_drive_flushes.py::test_a_power_cut_before_any_flush_loses_nothing_acknowledged"
)
KILLS = "tests/server/crashes/test_kill_then_power_cut.py::"

BUGS = (
    Bug(
        "a start trusts the journal's missing guard",
        "A log directory is not synced before a start acts on what it lists.",
        "server/log/directory.py",
        "        try:\n            self.disk.sync_dir(self.path)\n",
        "        try:\n            pass\n",
        (KILLS + "test_a_log_keeps_what_was_promised",),
    ),
    Bug(
        "recovery trusts names that a killed process left",
        "A partition's folder is not synced before recovery deletes the segment that a swap replaces.",
        "server/log/manager.py",
        "self.disk.sync_dirs(crashed)",
        "self.disk.sync_dirs([])",
        (KILLS + "test_a_compacted_segment_whose_new_names_were_not_synced_is_not_lost",),
    ),
    Bug(
        "a start trusts an unsynced vote or snapshot",
        "The metadata log's folder is not synced before it is loaded.",
        "server/metadata_store/kraft/metadata_load.py",
        "    disk.sync_dir(directory)\n",
        "",
        (KILLS + "test_the_metadata_log_keeps_what_was_committed",),
    ),
    Bug(
        "macOS files stay in the cache",
        "A round of files ends without a flush of the drive.",
        "host/files/sync.py",
        "file.sync()  #",
        "file.sync(flush=False)  #",
        (POWER_CUT,),
    ),
    Bug(
        "macOS directories miss the flush",
        "Only the directory that flushes the drive is synced.",
        "host/files/sync.py",
        "sync_directory(path, flush=False)",
        "os.stat(path)",
        (POWER_CUT,),
    ),
    Bug(
        "macOS shared recovery not synced",
        "Logs that are recovered together count as durable without a sync.",
        "server/log/manager.py",
        "if logs:  #",
        "if len(logs) == 1:  #",
        (POWER_CUT,),
    ),
    Bug(
        "the clean-shutdown marker comes back",
        "The marker's removal is not synced, so a power cut can look like a clean stop.",
        "server/log/directory.py",
        "a clean stop.\n        self.disk.sync_dir(self.path)\n",
        "a clean stop.\n",
        (
            "tests/server/log/test_log_files.py"
            "::test_the_clean_shutdown_marker_is_read_and_durably_removed",
        ),
    ),
    Bug(
        "CRC before the minimum size",
        "A zero-filled tail passes for batches: its length, magic and CRC agree.",
        "server/log/scan.py",
        "if magic > MAGIC or length < (MIN_LENGTH_V2 if magic == MAGIC else MIN_LENGTH):",
        "if magic > MAGIC or length < 0:",
        (RECOVERY + "test_a_segment_of_only_zeros_is_recovered_as_empty",),
    ),
    Bug(
        "a skipped epoch counts as flipped",
        "Recovery drops the first batch after a rollback of the metadata, on every replica.",
        "server/log/scan.py",
        "UNLIKELY_EPOCH_STEP: Final = 1 << 24",
        "UNLIKELY_EPOCH_STEP: Final = 1024",
        (
            "tests/server/storage/test_flipped_epoch.py"
            "::test_recovery_keeps_a_last_batch_after_any_skip_of_epochs",
        ),
    ),
    Bug(
        "CRC not checked",
        "Recovery believes a torn batch whose header is whole.",
        "server/log/scan.py",
        "if delta < 0 or not crc_valid(view, at, size):",
        "if delta < 0:",
        (RECOVERY + "test_first_bad_batch_ends_the_log_and_later_segments_are_deleted",),
    ),
    Bug(
        "segments behind damage stay",
        "Recovery cuts a damaged segment and keeps those behind it: a hole.",
        "server/log/recovery.py",
        "set_aside_segments(self.disk, self.path, self.segments[:at:-1], why)",
        "assert damaged",
        (RECOVERY + "test_first_bad_batch_ends_the_log_and_later_segments_are_deleted",),
    ),
    Bug(
        "damage cut before the rest is gone",
        "Recovery cuts a damaged segment before the segments behind it are removed.",
        "server/log/recovery.py",
        "set_aside_segments(self.disk, self.path, self.segments[:at:-1], why)\n"
        "            del self.segments[at + 1 :]\n"
        "        done.write(self.disk)",
        "done.write(self.disk)\n"
        "            set_aside_segments(self.disk, self.path, self.segments[:at:-1], why)\n"
        "            del self.segments[at + 1 :]\n"
        "        done.write(self.disk)",
        (RECOVERY + "test_later_segments_are_set_aside_before_the_damage_is_truncated",),
    ),
    Bug(
        "recovered data not synced",
        "What recovery found in the page cache counts as durable without a sync.",
        "server/log/recovery.py",
        "unsynced.files += done.paths(self.disk)",
        "done.paths(self.disk)",
        (RECOVERY + "test_recovered_records_survive_a_power_cut",),
    ),
    Bug(
        "index believed above the recovery point",
        "Index entries that may never have been synced are trusted.",
        "server/log/rebuild.py",
        "limit = trusted - 1 - segment.base_offset",
        "limit = 2**31 - 1 if trusted else -1",
        (RECOVERY + "test_index_entries_above_the_recovery_point_are_not_trusted",),
    ),
    Bug(
        "high watermark beyond the end",
        "A checkpointed high watermark is believed though the log is shorter.",
        "server/log/recovery.py",
        "    log.start(*opening.active)\n",
        "    log.start(*opening.active)\n    log.high_watermark = max(high_watermark, log.log_start_offset)\n",
        (RECOVERY + "test_high_watermark_is_bounded_to_the_log",),
    ),
    Bug(
        "clean marker stays",
        "The mark of a clean stop outlives the start, so that the next crash counts as a clean stop.",
        "server/log/directory.py",
        "            self.disk.unlink(path)\n",
        "",
        (FILES + "test_the_clean_shutdown_marker_is_read_and_durably_removed",),
    ),
    Bug(
        "producers forgotten by a restart",
        "The producer snapshot is not loaded, so that a retried batch is appended twice.",
        "server/log/producer_recovery.py",
        "start = found[0]\n"
        "        log.producers.load(found[1], start, log.now_ms(), expiration_ms)\n"
        "    rewritten",
        "start = found[0]\n    rewritten",
        ("tests/server/handlers/test_node_produce.py::test_cached_batches_survive_a_restart",),
    ),
    Bug(
        "producers expire by their records' timestamps",
        "A producer of old records is forgotten at once, and its retry is stored again.",
        "server/datapath/state/producer_entry.py",
        "active_ms = max(self.written_ms, self.last_timestamp)",
        "active_ms = self.last_timestamp",
        (
            "tests/server/log/test_producer_expiry.py::test_a_retry_is_recognised_for_a_day_after_its_write",
        ),
    ),
    Bug(
        "producers behind the snapshot forgotten",
        "The batches behind the newest producer snapshot are not replayed.",
        "server/log/producer_recovery.py",
        "if header.producer_id < 0 or header.base_offset < self._start:",
        "if header.producer_id < 0 or header.base_offset >= self._start:",
        (RECOVERY + "test_producers_come_from_the_newest_usable_snapshot",),
    ),
    Bug(
        "corrupt snapshot believed",
        "A producer snapshot whose CRC is wrong is loaded.",
        "server/datapath/state/producer_entry.py",
        "if crc32c(body) != crc:",
        "if crc32c(body) == crc and len(body) < 4:",
        (
            "tests/server/datapath/state/test_producer_snapshot.py::test_any_flipped_truncated_or_extra_byte_is_detected",
        ),
    ),
    Bug(
        "epochs of lost data stay",
        "Leader epochs that began in data lost in a crash stay known.",
        "server/log/recovery.py",
        "self.epochs.truncate_from_end(end + 1 if self.clean else end)",
        "self.epochs.truncate_from_end(end + 2**40)",
        (RECOVERY + "test_epochs_of_lost_records_are_dropped",),
    ),
)
