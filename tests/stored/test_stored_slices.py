"""Streams emits the rest of the results that 3c7131c4 had begun to emit at its last commit."""

import shutil

import pytest

from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import client_of
from tests.stored.slices_data import KEYS, KINDS, application, results, send, unfinished
from tests.support.waiting import eventually


def check_results(client, expected):
    eventually(lambda: all(len(results(client, kind)) >= len(expected) for kind in KINDS))
    assert [results(client, kind) for kind in KINDS] == [expected] * len(KINDS)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["local state", "changelog"])
def test_each_result_comes_once_and_needs_no_new_input(source, tmp_path):
    unpack("slices-3c7131c4", tmp_path)
    state, restores = tmp_path / "state", []
    if source == "changelog":
        shutil.rmtree(state)
    with Broker(NEVER_EXPIRE, directory=tmp_path / "node") as node:
        client = client_of(node)
        assert set(unfinished(client)) == {1, 2}, "jobs paused after a record, and before one"
        assert all(0 < len(results(client, kind)) < len(KEYS) for kind in KINDS)
        verdict = application(client, state).check()
        assert (verdict.refusals, verdict.warnings) == ([], [])
        with application(client, state, restore_listener=restores.append):
            check_results(client, [*KEYS.items()])
            send(client, {"last": 0}, hour=2)
            check_results(client, [*KEYS.items(), ("later", 1)])
    from_the_start = {each.store for each in restores if each.start == 0}
    assert ("deadlines" in from_the_start) == (source == "changelog")
