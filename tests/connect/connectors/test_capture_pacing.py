"""Capture pauses between the polls of steady traffic, and never for a lone change or a backlog."""

from itertools import cycle
from types import SimpleNamespace

import pytest

from barnabas.connect.connectors.capture import pacing, settings
from tests.interop.connect import capturing
from tests.interop.connect.databases import Postgres
from tests.interop.mysql import servers
from tests.support.waiting import eventually


def pauses(monkeypatch, *polls, interval=100, backlog=False):
    """The pause after each poll, which is its time, its records, and whether that was all."""
    now, found = [0], []
    monkeypatch.setattr(pacing, "monotonic_ms", lambda: now[0])
    context = SimpleNamespace(backlog=backlog, wait=lambda _seconds: None)
    pacer = pacing.Pacer({"gather.ms": interval}, context)
    for now[0], records, is_all in polls:
        pacer.polled([None] * records, is_all=is_all)
        found.append(pacer.wait())
    return found


def test_only_steady_traffic_is_polled_once_in_each_interval(monkeypatch):
    steady = (0, 4, True), (10, 4, True), (115, 40, True), (220, 0, True), (500, 4, True)
    assert pauses(monkeypatch, *steady) == [0, 100, 100, 0, 0]
    assert pauses(monkeypatch, *steady, interval=0) == [0] * 5
    assert pauses(monkeypatch, *steady, backlog=True) == [0] * 5
    in_parts = (0, 4, False), (1, 0, True), (10, 4, False), (11, 0, True), (111, 9, False)
    assert pauses(monkeypatch, *in_parts) == [0, 0, 0, 100, 0]


def test_a_longer_pause_than_a_second_is_refused():
    (setting,) = (each for each in settings.SHARED if each.name == "gather.ms")
    assert setting.parse("1000") == 1000
    with pytest.raises(ValueError, match="more than 1000"):
        setting.parse("1001")


@pytest.mark.release
@pytest.mark.interop
@pytest.mark.parametrize("server", [Postgres, servers.MariaDb])
@pytest.mark.parametrize(
    ("config", "longest"),
    [
        ({"gather_ms": "9"}, 0.009),
        ({"poll_pause_max_ms": "7"}, 0.007),
        ({"poll_interval_ms": "1000"}, 0.2),
    ],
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
