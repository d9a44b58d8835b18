"""A join of final windows emits the windows that 270050b5 was holding, and no others again."""

import shutil

import pytest

from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import client_of
from tests.stored.held_data import EMITTED, application, results, send
from tests.support.waiting import eventually

HELD = [("alone", "[1,null]"), ("both", "[1,1]"), ("delayed", "[1,1]")]


@pytest.mark.slow
@pytest.mark.parametrize("source", ["local state", "changelog"])
def test_each_held_window_is_emitted_once_with_both_sides(source, tmp_path):
    unpack("held-270050b5", tmp_path)
    state, restores = tmp_path / "state", []
    if source == "changelog":
        shutil.rmtree(state)
    with Broker(NEVER_EXPIRE, directory=tmp_path / "node") as node:
        client = client_of(node)
        assert results(client) == EMITTED
        verdict = application(client, state).check()
        assert (verdict.refusals, verdict.warnings) == ([], [])
        send(client, "clicks", 6, "delayed")
        send(client, "clicks", 12, "last")
        with application(client, state, restore_listener=restores.append):
            eventually(lambda: len(results(client)) >= len(EMITTED + HELD))
        assert results(client) == EMITTED + HELD
    assert any(each.start == 0 for each in restores) == (source == "changelog")
