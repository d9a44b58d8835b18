"""Bugs in what is worked on side by side, and in what is committed of it."""

from tests.planted.bug import Bug

LANES = "tests/client/processing/test_key_scheduler.py::"
FAILURES = "tests/client/processing/test_failures.py::"

BUGS = (
    Bug(
        "a record counts as done when it begins",
        "A crash loses what was at work.",
        "client/processing/key_scheduler.py",
        "            work.running = True\n",
        "            work.running = True\n            part.open.pop(work.event.offset)\n",
        (LANES + "test_the_commit_position_is_the_first_unfinished_offset",),
    ),
    Bug(
        "two records of a key at work",
        "A key's order is lost.",
        "client/processing/key_scheduler.py",
        "        elif lane in self._lanes:\n",
        "        elif lane in self._lanes and self._order == 'partition':\n",
        (LANES + "test_records_of_a_key_come_one_after_the_other",),
    ),
    Bug(
        "what is done and not committed is not in flight",
        "A crash repeats more than may be in flight.",
        "client/processing/key_scheduler.py",
        "limits.concurrency and self.running + self.done < limits.in_flight",
        "limits.concurrency",
        (LANES + "test_started_but_uncommitted_records_are_limited_by_the_in_flight_limit",),
    ),
    Bug(
        "a commit settles what ended after it began",
        "A crash repeats more than may be in flight.",
        "client/processing/key_scheduler.py",
        "                part.done -= done\n                self.done -= done\n",
        "                self.done -= part.done\n                part.done = 0\n",
        (LANES + "test_a_commit_settles_only_the_records_that_it_covers",),
    ),
    Bug(
        "what an earlier owner has done is forgotten",
        "A commit that follows tells less than the one before; the next crash repeats it.",
        "client/processing/key_scheduler.py",
        "[offset for offset in self.known.missing if offset >= self.reached]",
        "[]",
        (LANES + "test_an_earlier_owners_progress_is_kept_in_commits_before_it_is_read",),
    ),
    Bug(
        "more is begun than a commit can tell of",
        "Metadata has a bound: what does not fit is repeated after a crash.",
        "client/processing/key_scheduler.py",
        "        return self.pairs + self.running < RUNS_FIT\n",
        "        return True\n",
        (LANES + "test_completed_ranges_always_fit_into_a_commit",),
    ),
    Bug(
        "a partition that comes back does not wait",
        "Its first record of a key is worked on beside an older one that has not ended.",
        "client/processing/key_scheduler.py",
        "        part.gone = True\n",
        "        part.gone = True\n        self._lanes.clear()\n",
        (LANES + "test_a_reassigned_partition_waits_for_a_keys_record_that_is_still_running",),
    ),
    Bug(
        "a record that will never work is tried again",
        "Reject is an order, not an error like others.",
        "client/processing/failures.py",
        " and not isinstance(error, Reject)",
        "",
        (FAILURES + "test_a_rejected_record_is_not_tried_again",),
    ),
    Bug(
        "who was beside a call that killed its process is blamed",
        "One bad record takes its neighbours to the dead letter topic.",
        "host/subprocesses/processes.py",
        "self._waiting.extendleft(reversed(unreported))",
        "[self._ended(job.token, WorkerLost(text)) for job in unreported]",
        (
            "tests/host/test_processes.py::test_a_process_that_dies_fails_only_the_call_that_it_was_running",
        ),
    ),
    Bug(
        "a failing span skips a record",
        "An error at the end of a span counts as the error of the step inside it.",
        "telemetry.py",
        "with self._contained:\n                self._observer.__exit__",
        "if True:\n                self._observer.__exit__",
        ("tests/client/test_telemetry_failures.py::test_streams_skips_only_the_records_that_fail",),
    ),
    Bug(
        "a failed call keeps its connection",
        "The next record commits the failed one's work.",
        "context_variables.py",
        "        after.run(drop_connections)\n",
        "",
        (
            "tests/client/test_context_variables.py::test_a_failed_handler_leaves_no_connection[False-False]",
        ),
    ),
)
