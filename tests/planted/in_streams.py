"""Bugs in Streams: what would make results depend on commits, skew or restarts."""

from __future__ import annotations

from tests.planted.bug import Bug

RESULTS = "tests/streams/test_stream_results.py::"
GAPS = "tests/streams/test_stream_gaps.py::"
TABLES = "tests/streams/test_stream_tables.py::"
UPGRADE = "tests/streams/test_streams_upgrade.py::"
SORTER = "tests/streams/topology/test_sorter.py::"
DETERMINISM = "tests/streams/topology/test_determinism.py::"

BUGS = (
    Bug(
        "the cache hands out its own objects",
        "Windows share a record, and a step that fails half-way leaves its change in the aggregate.",
        "streams/topology/state/cache.py",
        "        if (kind := type(value)) not in _IMMUTABLE:\n",
        "        if False:\n",
        (RESULTS + "test_results_equal_a_naive_computation",),
        "differ from the naive computation",
    ),
    Bug(
        "a cache merges updates that a later step counts",
        "An aggregation of a table's updates depends on where commits fall.",
        "streams/topology/engine/executor.py",
        "if c.name in sub.eager_stores]",
        "if False]",
        (DETERMINISM + "test_results_do_not_depend_on_the_batch_size",),
        "depend on where commits fall",
    ),
    Bug(
        "a restore expires windows by its newest record",
        "After a crash the replay starts a window from zero, and its final count is too low.",
        "streams/task.py",
        "self.times.horizon(self._context.plan.stored_name(name))",
        "2**62",
        (RESULTS + "test_a_restore_keeps_the_windows_that_the_last_commit_left_open",),
        "too low",
    ),
    Bug(
        "the watermark follows the fastest upstream task",
        "The records of a slower task are late.",
        "streams/watermarks.py",
        "min(bound, max(times.bound, unheld))",
        "sent",
        (RESULTS + "test_a_window_waits_for_a_paused_instance_but_not_for_an_empty_partition",),
        "closed before",
    ),
    Bug(
        "a paused task counts as idle",
        "Windows close while records for them wait in the input.",
        "streams/watermarks.py",
        "-1 if own is _Activity.BUSY else ",
        "",
        (RESULTS + "test_a_window_waits_for_a_paused_instance_but_not_for_an_empty_partition",),
        "closed before",
    ),
    Bug(
        "a default is left out of JSON",
        "Equal objects get other bytes if one of them was read from a record without the field.",
        "serialization/shapes.py",
        "self._completed(value) if short else value",
        "value",
        (DETERMINISM + "test_defaults_are_written_at_any_depth",),
        "a default is missing",
    ),
    Bug(
        "a row with another hash never subscribes again",
        "A foreign-key join ignores its right table once the left rows have a new field.",
        "streams/topology/operators/foreign_key.py",
        "if left is None or hash(keys.encode(key)) in subscriber.recent:",
        "if True:",
        (DETERMINISM + "test_a_foreign_key_join_continues_after_a_new_field",),
        "the join has stopped",
    ),
    Bug(
        "a regrouped table commits without transactions",
        "After a crash a row is subtracted twice, and its old group's count is too low.",
        "streams/topology/dsl/grouped.py",
        "sink.subtracts = True",
        "sink.subtracts = False",
        (TABLES + "test_a_crash_does_not_subtract_a_row_twice_under_at_least_once",),
        "subtracted twice",
    ),
    Bug(
        "a table's updates keep a silent stream from being idle",
        "Windows behind the repartition never close.",
        "streams/watermarks.py",
        "if flow.source_of[read] in flow.feeders[sink]",
        "",
        (GAPS + "test_a_busy_table_does_not_keep_a_silent_stream_from_being_idle",),
        "windows stay open",
    ),
    Bug(
        "a stream does not wait for a repartitioned table",
        "A join misses rows that are older than the stream's records.",
        "streams/topology/engine/merge.py",
        "limit = min(limit, bound)",
        "pass",
        ("tests/streams/test_stream_joins.py::test_a_stream_waits_for_a_repartitioned_table",),
        "missed rows",
    ),
    Bug(
        "watermarks ignore a partition that has no task yet",
        "Its first records are late.",
        "streams/offset_monitor.py",
        "await self._has_grown(flow, reading.ends) or ",
        "",
        (GAPS + "test_windows_wait_for_a_new_partition",),
        "records were late",
    ),
    Bug(
        "a watermark overtakes the records in a foreign-key join's topics",
        "Joined rows are late for the windows behind the join.",
        "streams/watermarks.py",
        "activity, min(bound, sent), bound)",
        "activity, sent, sent)",
        (TABLES + "test_an_uneven_backlog_is_not_late_behind_a_foreign_key_join",),
        "were late",
    ),
    Bug(
        "a step that holds results back lets the watermark pass",
        "A later join or window has expired what those results need.",
        "streams/topology/engine/watermark.py",
        "if (passed := holder.passes(time)) < least:",
        "if (passed := time) < least:",
        ("tests/streams/test_stream_histories.py::test_results_equal_duckdbs",),
        "differ from DuckDB",
    ),
    Bug(
        "a restart forgets which waiting records are processed",
        "They are processed twice, even under exactly-once.",
        "streams/topology/engine/sorter.py",
        "if not self._resumed.covers(place, offset)",
        "",
        (SORTER + "test_each_record_comes_once_whenever_the_task_crashes",),
        "lost or repeated",
    ),
    Bug(
        "a record from the future moves the watermark",
        "One wrong clock makes the records of all keys late.",
        "streams/topology/engine/inputs.py",
        "clock.places(self.times, more=self.has_more or bool(self._batches))",
        "self.times",
        (
            "tests/streams/test_wrong_clocks.py::test_one_record_from_the_future_makes_no_other_late",
        ),
        "records are missing",
    ),
    Bug(
        "a commit leaves a batch sink's records unwritten",
        "Their offsets are committed, so a crash loses them.",
        "streams/topology/engine/executor.py",
        "self._task.committing = True",
        "self._task.committing = False",
        (
            "tests/streams/test_batch_sink.py::test_updates_that_a_commit_takes_from_a_cache_are_written_before_it",
        ),
        "committed before",
    ),
    Bug(
        "keys of release 0.1.0 get their defaults behind a repartition",
        "They go to other partitions, where their counts start from zero.",
        "streams/task.py",
        "KeysAsRead.of(config) if as_read else config",
        "config",
        (UPGRADE + "test_counts_continue_after_a_repartition_of_keys_without_defaults",),
        "left their state behind",
    ),
    Bug(
        "a drain overlooks records at the watermark",
        "The application stops while sorted records still wait for another input of their task.",
        "streams/topology/engine/executor.py",
        "times[DUE] = 1",
        "pass",
        (
            "tests/streams/test_stream_histories.py::test_the_input_is_not_drained_while_records_at_the_watermark_wait_for_another_input",
        ),
        "differ from DuckDB",
    ),
)
