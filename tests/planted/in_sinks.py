"""Bugs of the sinks that have tables: changed values, and outcomes that depend on batches."""

from typing import Final

from tests.planted.bug import Bug

EXACT = "tests/connect/connectors/test_exact.py::"

BUGS: Final = (
    Bug(
        "a fraction is cut off in a column of integers",
        "12.5 is stored as 12.",
        "connect/connectors/exact/values.py",
        "if not number.is_finite() or number != number.to_integral_value():",
        "if not number.is_finite():",
        (EXACT + "test_an_existing_column_accepts_only_values_that_fit_its_type",),
    ),
    Bug(
        "a sink forgets a delete that an upsert follows",
        "The new row keeps columns of the deleted one, but only if both changes share a batch.",
        "connect/connectors/sql/combining.py",
        "            upserts[key], columns = change, change.columns\n",
        "            upserts[key], columns = change, change.columns\n            deletes.pop(key, None)\n",
        (EXACT + "test_an_absent_field_is_not_null_and_a_delete_resets_it",),
    ),
    Bug(
        "the SQL sink trusts its cached description of a table",
        "After a column's type has changed, the database silently converts values.",
        "connect/connectors/sql/writer.py",
        "if version != self._described[table].version:",
        "if version is None:",
        ("tests/connect/connectors/test_sql_writes.py::test_a_replaced_column_is_noticed[sqlite]",),
    ),
    Bug(
        "records for a table with triggers are combined",
        "A history table misses changes.",
        "connect/connectors/sql/combining.py",
        "    if traits.independent:\n",
        "    if True:\n",
        (
            "tests/connect/connectors/test_sql_guest.py::test_a_new_trigger_sees_every_change_of_the_next_write[sqlite]",
        ),
    ),
    Bug(
        "the SQL sink commits without its partitions",
        "A replaced task overwrites its successor's rows.",
        "connect/connectors/sql/writer.py",
        "                    self._context.check_assignment()\n",
        "",
        (
            "tests/connect/connectors/test_sql_guest.py::test_a_task_that_loses_its_partitions_during_a_write_commits_nothing[sqlite]",
        ),
    ),
    Bug(
        "a failed run commits nothing",
        "The records before a passing failure are written twice.",
        "connect/runtime/sink_task.py",
        "if not self._sink_failed or has_no_buffer(self._sink):",
        "if not self._sink_failed:",
        (
            "tests/connect/test_sink_endings.py::test_a_sink_without_a_buffer_gets_no_record_twice_after_its_error",
        ),
    ),
    Bug(
        "a failed sink's buffer counts as written",
        "Records that the error has dropped are lost.",
        "connect/runtime/sink_task.py",
        "if not self._sink_failed or has_no_buffer(self._sink):",
        "if True:",
        (
            "tests/connect/test_sink_endings.py::test_a_buffer_that_an_error_has_lost_is_not_committed",
        ),
    ),
)
