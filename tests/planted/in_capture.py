"""Bugs in change capture's positions, and in the agreement of its snapshot and stream."""

from tests.planted.bug import Bug

POSITION = "connect/connectors/postgres/position.py"
TABLES = "connect/connectors/postgres/tables.py"
MYSQL = "connect/connectors/mysql/"
MYSQL_TESTS = "tests/connect/connectors/test_capture_mysql_log.py::"
TESTS = "tests/connect/connectors/test_capture.py::"

BUGS = (
    Bug(
        "a slot that is ahead of the offset is trusted",
        "The changes between the offset and a slot that was made again are skipped.",
        POSITION,
        "    if slot.confirmed > committed and",
        "    if slot.confirmed > server.end and",
        (TESTS + "test_an_offset_is_checked_against_the_server_and_the_slot",),
    ),
    Bug(
        "an offset beyond a timeline's fork is trusted",
        "After a restore, the new timeline's first changes are skipped.",
        POSITION,
        "server.forks.get(timeline, -1) < committed",
        "timeline not in server.forks",
        (TESTS + "test_an_offset_is_checked_against_the_server_and_the_slot",),
    ),
    Bug(
        "a keepalive moves the offset inside a transaction",
        "The rest of the transaction is lost at a restart.",
        POSITION,
        "        if not self.inside:\n",
        "        if lsn:\n",
        (TESTS + "test_each_change_is_sent_once_wherever_offsets_and_restarts_fall",),
    ),
    Bug(
        "an intent is not written",
        "A snapshot that is due is forgotten at a crash.",
        "connect/runtime/source_task.py",
        "        self._write_now(list(positions.values()))\n",
        "",
        ("tests/connect/test_source_task.py::test_a_stored_intent_offset_survives_a_failed_start",),
    ),
    Bug(
        "the snapshot ignores the publication's row filter",
        "Rows that the stream never updates stay in every copy.",
        TABLES,
        "(self.row_filter, *conditions)",
        "conditions",
        (TESTS + "test_the_snapshot_describes_a_table_as_the_log_does",),
    ),
    Bug(
        "the snapshot ignores REPLICA IDENTITY FULL",
        "A row has different key bytes in the snapshot and in the stream.",
        TABLES,
        'self.identity == "f" or ',
        "",
        (TESTS + "test_the_snapshot_describes_a_table_as_the_log_does",),
    ),
    Bug(
        "a purged binary log is not noticed",
        "The changes between the offset and the oldest file are skipped.",
        MYSQL + "position.py",
        "not covers(gtids, log.purged)",
        "not covers(log.executed, log.purged)",
        (MYSQL_TESTS + "test_an_offset_is_checked_against_the_servers_log",),
    ),
    Bug(
        "an unknown statement is taken for harmless",
        "Rows that a session has logged as a statement are skipped.",
        MYSQL + "statements.py",
        '    return Statement("rows")\n',
        '    return Statement("other")\n',
        (MYSQL_TESTS + "test_a_statement_is_harmless_only_if_it_is_known_to_be",),
    ),
    Bug(
        "rows from before a crash join the next transaction",
        "Rows that were never committed are sent.",
        MYSQL + "transactions.py",
        "            if code == binlog.FORMAT:",
        "            if code == binlog.ROTATE:",
        (MYSQL_TESTS + "test_rows_that_a_crash_left_without_a_commit_are_not_handed_on",),
    ),
)
