"""Runs a source that wraps another program."""

from tests.support.waiting import eventually


def run_once(source):
    records = []
    eventually(lambda: records.extend(source.poll()) or source.task.program is None)
    return records
