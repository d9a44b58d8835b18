"""Bugs in the connectors for logs, folders, object stores and other clusters."""

from tests.planted.bug import Bug

CONNECTORS = "connect/connectors/"
ROTATION = "tests/connect/connectors/test_tail_rotation.py::"
GROWTH = "tests/connect/connectors/test_folder_growth.py::"
ARCHIVE = "tests/connect/connectors/test_object_store_archive.py::"

BUGS = (
    Bug(
        "rotated files are history",
        "A file that was written and rotated between two scans is not read.",
        CONNECTORS + "tail_rotation.py",
        "skipped = not selected and self._finder.is_excluded(file.path)",
        "skipped = not selected",
        (ROTATION + "test_rotated_files_with_the_same_first_line_are_each_read_once",),
    ),
    Bug(
        "a log's position fits any content",
        "After a truncation, the reader goes on at its old position.",
        CONNECTORS + "tail_cursor.py",
        "if sample is None or self.digest not in (None, sample.digest):",
        "if sample is None:",
        (ROTATION + "test_a_rotated_file_that_cannot_be_found_is_reported",),
    ),
    Bug(
        "the file source's offset names no file",
        "A file that replaces another is read from the other's position.",
        CONNECTORS + "file.py",
        "return expected in (None, found.digest) and same_rest",
        "return same_rest",
        (
            "tests/connect/connectors/test_file.py::test_a_file_that_replaces_another_is_read_from_the_start",
        ),
    ),
    Bug(
        "the end of a growing file ends a row",
        "Half a row is sent.",
        CONNECTORS + "folder_formats.py",
        "    if growing:",
        "    if False:",
        (GROWTH + "test_a_last_row_without_a_line_end_waits_longer",),
    ),
    Bug(
        "a failed file stays failed",
        "A corrected config does not read the file that failed.",
        CONNECTORS + "folder.py",
        'return known.get("failed") in (None, self._settings_digest)',
        "return True",
        (GROWTH + "test_a_file_that_failed_is_kept_and_tried_again_when_the_config_changes",),
    ),
    Bug(
        "an archive is overwritten",
        "An object's name is used again for other records.",
        CONNECTORS + "object_store.py",
        "found = {suffix: self._store.read(stem + suffix) for suffix in contents}",
        "found = dict.fromkeys(contents)",
        (ARCHIVE + "test_an_object_is_never_overwritten",),
    ),
    Bug(
        "a manifest names no topic",
        "The first records of a topic that was created again are skipped.",
        CONNECTORS + "object_store.py",
        "manifest._replace(topic_id=today), data",
        "manifest, data",
        (
            ARCHIVE
            + "test_a_topic_that_is_created_again_stops_the_task_and_a_reset_keeps_the_archive",
        ),
    ),
    Bug(
        "each Parquet object has its own types",
        "A column's type depends on where the objects are cut.",
        CONNECTORS + "object_formats.py",
        "existing = known | stored",
        "existing = {}",
        (ARCHIVE + "test_partitions_share_the_types_and_take_those_of_an_existing_archive",),
    ),
    Bug(
        "a mirror's offset names no cluster",
        "Offsets of one cluster are used in another.",
        CONNECTORS + "mirror.py",
        'if offset.get("cluster_id") not in (None, today["cluster_id"]):',
        "if False:",
        (
            "tests/connect/connectors/test_mirror_positions.py::test_offsets_without_ids_work_unless_they_are_past_the_end",
        ),
    ),
)
