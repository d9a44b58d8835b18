"""Capture pauses between the polls of a busy log, and never for light traffic or a backlog."""

from itertools import cycle
from types import SimpleNamespace

import pytest

from barnabas.connect.connectors.capture import pacing, settings
from tests.interop.connect import capturing
from tests.interop.connect.databases import Postgres
from tests.interop.mysql import servers
from tests.support.waiting import eventually


def pause(monkeypatch, records, limit=100, *, backlog=False, passed=0):
    now, waits = [0], []
    monkeypatch.setattr(pacing, "monotonic_ms", lambda: now[0])
    pacer = pacing.Pacer(
        {"poll.pause.max.ms": limit}, SimpleNamespace(backlog=backlog, wait=waits.append)
    )
    pacer.emptied(records)
    now[0] += passed
    assert pacer.wait() == round(1000 * sum(waits))
    return round(1000 * sum(waits))


def test_the_pause_follows_the_load_up_to_its_limit(monkeypatch):
    assert [pause(monkeypatch, n) for n in (0, 9, 40, 5000)] == [0, 0, 40, 100]
    assert [pause(monkeypatch, 5000, limit) for limit in (0, 500, 1000)] == [0, 500, 1000]
    assert pause(monkeypatch, 4, 1000) == 0
    assert [pause(monkeypatch, 40, passed=ms) for ms in (30, 50)] == [10, 0]
    assert pause(monkeypatch, 5000, backlog=True) == 0


def test_a_longer_pause_than_a_second_is_refused():
    (setting,) = (each for each in settings.SHARED if each.name == "poll.pause.max.ms")
    assert setting.parse("1000") == 1000
    with pytest.raises(ValueError, match="more than 1000"):
        setting.parse("1001")


@pytest.mark.release
@pytest.mark.interop
@pytest.mark.parametrize("server", [Postgres, servers.MariaDb])
@pytest.mark.parametrize(
    ("config", "longest"),
    [({"poll_pause_max_ms": "7"}, 0.007), ({"poll_interval_ms": "1000"}, 0.1)],
)
def test_both_sources_follow_only_their_own_setting(monkeypatch, server, config, longest):
    monkeypatch.setattr(pacing, "monotonic_ms", lambda: 0)
    with server() as running:
        db = (capturing if server is Postgres else servers).Database(running)
        db.run("CREATE TABLE t (id serial PRIMARY KEY, n int)")
        with db.capture(**config) as source:
            source.read()
            waits = []
            monkeypatch.setattr(source.task.context, "wait", waits.append)

            def has_paused():
                db.run(f"INSERT INTO t (n) VALUES {', '.join(['(1)'] * 200)}")
                source.read()
                return waits

            eventually(lambda: longest in has_paused() or max(waits, default=0) > longest)
            assert max(waits) == longest


@pytest.mark.interop
def test_a_transaction_that_arrives_in_parts_is_read_without_a_pause(monkeypatch):
    with Postgres() as running:
        db = capturing.Database(running)
        db.run("CREATE TABLE t (id int PRIMARY KEY)")
        with db.capture() as source:
            db.read(source)
            stream, waits, records = source.task._replication, [], []
            read, arrivals = stream.read, cycle([True] * 100 + [False])
            monkeypatch.setattr(stream, "read", lambda: read() if next(arrivals) else None)
            monkeypatch.setattr(source.task.context, "wait", waits.append)
            db.run("INSERT INTO t SELECT generate_series(1, 1000)")
            while len(records) < 800:
                records += source.poll()
            assert not waits
