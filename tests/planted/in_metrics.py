"""Bugs that would make a metric wrong."""

from tests.planted.bug import Bug

BUGS = (
    Bug(
        "a failed batch counts as one record",
        "The error count hides most of the lost records.",
        "client/producer/core.py",
        "self.counters.failed += batch.count",
        "self.counters.failed += 1",
        (
            "tests/metrics/test_clients.py::test_each_queued_record_is_counted_as_delivered_or_failed",
        ),
    ),
    Bug(
        "OpenTelemetry gets the first reading for ever",
        "The metrics never change.",
        "metrics/exporters.py",
        "begins = name in self._asked or not self._asked",
        "begins = not self._asked",
        (
            "tests/metrics/test_exports.py::test_series_follow_the_samples_and_each_part_is_read_once_per_collection",
        ),
    ),
)
