"""Bugs by which a share consumer loses a job, or hides that it may come again."""

from tests.planted.bug import Bug

FAILURES = "tests/client/share/test_failures.py::test_"
HISTORY = "tests/client/share/test_queue_histories.py::test_every_job_ends_as_its_script_says"

BUGS = (
    Bug(
        "queue counts a postponement",
        "Jobs are given up before their attempts are used.",
        "server/share/partition.py",
        "run.excused += 1",
        "pass",
        (HISTORY + "[deploy]",),
    ),
    Bug(
        "queue worker asks for no backoff",
        "A short outage uses up all attempts.",
        "client/share/verdicts.py",
        "encode_tag(share_tags.BACK_OFF) + ",
        "",
        (HISTORY + "[deploy]",),
        "too early",
    ),
    Bug(
        "queue worker waits until all its jobs have ended",
        "It idles beside a backlog.",
        "client/share/processor.py",
        "- len(self._jobs)\n",
        "- places * bool(self._jobs)\n",
        (HISTORY + "[deploy]",),
        "idles",
    ),
    Bug(
        "share consumer takes a late acknowledgement for a new delivery",
        "An event whose lock expired accepts the record's next delivery.",
        "client/share/holdings.py",
        "held.delivery_count == event.delivery_count and ",
        "",
        (FAILURES + "a_late_acknowledgement_is_reported_and_a_renewed_one_holds",),
        "passed for the new delivery",
    ),
    Bug(
        "share consumer hides a refused acknowledgement",
        "A partition's error in the response is not reported.",
        "client/share/session.py",
        "if code:",
        "if False:",
        (
            FAILURES
            + "a_failed_acknowledgement_is_reported_and_the_record_is_redelivered[partition]",
        ),
        "was not reported",
    ),
    Bug(
        "share consumer lets a handler's lock expire",
        "The records of running handlers are not renewed.",
        "client/share/engine.py",
        "self.processing or self._holdings.to_renew(lease)",
        "self._holdings.to_renew(lease)",
        (FAILURES + "a_running_handler_keeps_its_lock",),
        "was not renewed",
    ),
    Bug(
        "share consumer archives a damaged batch",
        "Acquired offsets that could not be read are acknowledged as gaps.",
        "client/share/records.py",
        "AckRange(first, last, RELEASE)",
        "AckRange(first, last, GAP)",
        ("tests/client/share/test_records.py::test_a_damaged_batch_is_released_and_reported",),
    ),
    Bug(
        "share group counts the delivery of a record that no worker saw",
        "Workers that stop early use up the deliveries of jobs that never ran.",
        "server/share/partition.py",
        "False\n            run.deliveries -= 1",
        "False",
        (
            "tests/client/share/test_no_job_is_skipped.py"
            "::test_a_worker_that_stops_taking_gives_its_unseen_jobs_back",
        ),
        "an unseen job lost a delivery",
    ),
)
