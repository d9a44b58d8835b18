"""A steady load takes the cheaper route to the disk, and pays for that one alone."""

from collections import Counter
from itertools import pairwise
from random import Random

import pytest

from barnabas.records.batch import read_header
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.log.journaling import LASTS, LEAST_BYTES
from barnabas.server.datapath.log.route import (
    LIGHT_BYTES,
    LONE_BYTES,
    SWITCH_BYTES,
    WRITE_BYTES,
    Route,
)
from barnabas.server.log import names
from barnabas.server.log.disk_costs import DiskCosts
from barnabas.server.log.journal import GROWTH
from barnabas.server.log.route_trials import RouteTrials
from barnabas.testing.sim import SimDisk
from tests.server.log.world import DIRECTORY, World, append, batch, read_all


@pytest.mark.seeds
def test_each_phase_costs_little_more_than_its_better_route_in_hindsight(seed):
    draw, route, syncs = Random(seed), Route(synced=True), 0
    for _ in range(60):
        logs, size = draw.choice([1, 2, 12, 100, 1000]), draw.choice([100, 15_000, 900_000])
        paid, totals, routes = 0, Counter(), [route.journal]
        for _ in range(300):
            syncs += 1
            route.note_syncs(syncs)
            files = draw.randint(logs // 2 + 1, logs)
            costs = {
                True: files * draw.randint(size // 2, size),
                False: (files - 1) * LIGHT_BYTES or LONE_BYTES,
            }
            route.weigh(costs[True], files, LIGHT_BYTES)
            paid += costs[route.journal]
            totals.update(costs)
            routes.append(route.journal)
        assert paid <= min(totals.values()) + SWITCH_BYTES
        assert sum(a != b for a, b in pairwise(routes)) <= 1


class Volume:
    """Producers flat out on a volume with two limits and a delay."""

    def __init__(self, seed):
        self.draw, self.route, self.trials, self.now_s = (
            Random(seed),
            Route(synced=True),
            RouteTrials(),
            0.0,
        )

    def flood(self, seconds, files_per_s, bytes_per_s, logs, nbytes):
        """The share that it carries of what the better route would."""
        route, trials, began_s, syncs = self.route, self.trials, self.now_s, 0
        cost_s = {
            True: 0.001 + 2 * nbytes / bytes_per_s,
            False: 0.003 + max(logs / files_per_s, nbytes / bytes_per_s),
        }
        while self.now_s < began_s + seconds:
            route.note_syncs(route.period + 1)
            route.weigh(nbytes, logs, trials.file_bytes)
            if trials.wanted is not None:
                route.take(trials.wanted)
            self.now_s += (took_s := cost_s[route.journal] * self.draw.uniform(0.8, 1.2))
            times = int(self.now_s * 1e9), int(took_s * 1e9)
            if route.journal:  # The segments get the bytes too.
                trials.synced(times[0], nbytes, 0, False, times[1], False)
            trials.synced(times[0], nbytes, logs, route.journal, times[1], took_s > 0.025)
            syncs += 1
        return syncs * min(cost_s.values()) / (self.now_s - began_s)


@pytest.mark.seeds([1, 663193634066])
def test_a_load_gets_most_of_what_the_better_route_carries_on_any_volume(seed):
    """The volume's limits and the load change without notice."""
    volume = Volume(seed)
    draw = volume.draw
    for _ in range(6):
        files_per_s, bytes_per_s = draw.choice([240, 1400, 2500]), draw.choice([30e6, 130e6])
        logs = draw.choice([12, 100, 400])
        nbytes = max(4_000_000, logs * draw.choice([1_000, 15_000, 70_000]))
        assert volume.flood(300, files_per_s, bytes_per_s, logs, nbytes) > 0.75


@pytest.mark.parametrize(
    "before", [(2700, 130e6, 1000, 4 << 20), (2700, 130e6, 100, 1 << 20), None]
)
def test_a_burst_soon_has_the_better_route_whatever_ran_before(before):
    volume = Volume(1)
    if before:
        volume.flood(60, *before)
    assert volume.flood(5, 2700, 130e6, 100, 4_500_000) > 0.85


def test_trials_cost_little_where_the_result_is_clear():
    assert Volume(1).flood(60, 240, 105e6, 100, 4_500_000) > 0.9


@pytest.mark.parametrize("pinned", [True, False])
def test_a_pinned_route_is_taken_against_the_rule(pinned):
    size = 2 * LIGHT_BYTES if pinned else 100
    _, _, calls = loaded(5, 3, size, pinned=pinned)
    assert bool(calls["write", "journal"]) == pinned


def test_emptying_a_journal_of_many_logs_is_not_taken_for_a_lack_of_bytes():
    costs = DiskCosts()
    for step in range(100):
        for files, nbytes in ((10, 10 * 4_000 * step), (0, 500_000)):
            costs.began(began_ns := step * 50_000_000)
            costs.ended(began_ns + 50_000_000, 50_000_000, nbytes, files)
        assert costs.file_ns > 100_000 * costs.byte_ns


def _safe_offset(log):
    return log.durable_offset if log.syncs else log.written_offset


def loaded(partitions, rounds, size, pause_ms=0, **limits):
    """Producers that wait for each round, while the segments' jobs run only when nothing else can."""
    world = World(SimDisk(), LogConfig(ack_mode=limits.get("mode", "synced")), max_open_files=512)
    writer, calls = world.manager.writer, Counter()
    writer.journal_capacity = limits.get("journal", writer.journal_capacity)
    writer.cache.limit = limits.get("tails", writer.cache.limit)
    writer.pinned_route = limits.get("pinned")
    logs = [world.open("t", at) for at in range(partitions)]
    costs = writer.syncer.disks[DIRECTORY].costs
    costs.file_ns = limits.get("file_ns", costs.file_ns)
    if "free" in limits:
        logs[0].volume.measured(limits["free"], 1 << 20, 0)
    world.disk.observer = lambda kind, path: calls.update([(kind, path.rpartition(".")[2])])
    for _ in range(rounds):
        for log in logs:
            append(log, [bytes(size)])
        if pause_ms:
            world.advance(pause_ms)
        while any(_safe_offset(log) < log.end_offset for log in logs):
            jobs = world.executor.jobs
            if jobs and not world.soon:
                jobs.insert(0, jobs.pop())
            assert world.step()
    return world, logs, calls


@pytest.mark.parametrize("limits", [{}, {"journal": 1 << 20}, {"tails": 1 << 20}], ids=str)
def test_a_journaled_load_waits_for_room_and_never_writes_segments_on_the_loop(limits):
    world, _, calls = loaded(20, 30, 15_000, **limits)
    writer = world.manager.writer
    world.settle()
    assert (writer.journal_rounds, writer.inline_rounds) == (30, 0)
    assert calls["write", "log"]
    assert calls["sync", "log"] <= 20 * (30 // 3 if "journal" in limits else 0)


@pytest.mark.parametrize(("job_ms", "limits"), [(0, 1), (1_000, 2)], ids=["cached", "cold"])
def test_producers_wait_later_while_the_segments_pages_have_to_be_read(job_ms, limits):
    world, logs, _ = loaded(100, 1, 100, tails=1 << 20, pinned=True)
    writer, jobs = world.manager.writer, world.executor.jobs
    routes = writer.routes[DIRECTORY]

    def is_acknowledged():
        """Append to all logs, and run everything but the job that copies to the segments."""
        for log in logs:
            append(log, [bytes(500)])
        while world.soon or len(jobs) > routes.storing:
            if not world.soon:
                jobs.rotate(-next(at for at, each in enumerate(jobs) if is_sync(each)))
            world.step()
        return all(log.durable_offset == log.end_offset for log in logs)

    def is_sync(job):
        return job[0] in writer.syncer.jobs

    while not routes.storing:
        assert is_acknowledged()
    world.clock.now += job_ms
    world.step()
    while is_acknowledged():
        assert writer.cache.size < 3 * writer.cache.limit
    assert writer.cache.size // writer.cache.limit == limits
    world.settle()
    assert all(log.durable_offset == log.end_offset for log in logs)
    assert writer.cache.size < writer.cache.limit


@pytest.mark.parametrize(("size", "file"), [(100, "journal"), (LONE_BYTES, "log")])
def test_a_lone_log_syncs_the_journal_for_small_writes_and_its_segment_for_bulk(size, file):
    world, (log,), calls = loaded(1, 10, size, pause_ms=5_000)
    assert calls["sync", file] >= 10
    assert not calls["sync", "log" if file == "journal" else "journal"]
    before = read_all(log)
    world.disk.lose_unsynced()
    assert read_all(World(world.disk).open("t")) == before


def test_small_writes_soon_return_to_the_journal_after_bulk():
    route = Route(synced=True)
    for syncs in range(1, 141):
        route.note_syncs(syncs)
        route.weigh(*((100 << 20, 100) if syncs <= 100 else (100, 1)), LIGHT_BYTES)
    assert route.journal


@pytest.mark.parametrize(("partitions", "size"), [(1, 100), (12, WRITE_BYTES), (100, 15_000)])
def test_page_cache_mode_writes_each_byte_once(partitions, size):
    _, _, calls = loaded(partitions, 3, size, mode="page-cache")
    assert (calls["write", "journal"], calls["write", "log"]) == (0, 3 * partitions)


def test_a_synced_log_keeps_the_journal_to_itself_beside_bulk_in_page_cache_mode():
    world, (bulk, synced), calls = loaded(2, 1, 100)
    bulk.update_config(LogConfig(ack_mode="page-cache"))
    world.settle()
    calls.clear()
    for _ in range(100):
        append(bulk, [bytes(20_000)])
        append(synced, [bytes(200)])
        world.settle()
    assert (bulk.stored_offset, synced.durable_offset) == (101, 101)
    assert not calls["sync", "log"]
    assert max(journal_sizes(world)) < 2 * GROWTH


def test_page_cache_mode_keeps_small_writes_of_many_logs_in_two_seconds_of_journal():
    world, logs, calls = loaded(20, 60, 1_000, pause_ms=500, mode="page-cache")
    assert world.manager.writer.journal_rounds == 60
    assert max(journal_sizes(world)) < 2 * GROWTH
    assert not calls["sync", "log"]
    before = [read_all(log) for log in logs]
    world.directory.unlock()
    again = World(world.disk, max_open_files=512)
    assert [read_all(again.open("t", at)) for at in range(20)] == before


def test_a_load_of_large_writes_never_touches_the_journal():
    _, _, calls = loaded(5, 6, 2 * LIGHT_BYTES)
    assert (calls["write", "journal"], calls["sync", "log"]) == (0, 30)


@pytest.mark.slow
def test_only_a_fast_load_grows_the_journal_beyond_what_older_releases_read():
    guard = f"{DIRECTORY}/{names.LARGE_JOURNAL_GUARDS[LEAST_BYTES]}"
    rounds = LEAST_BYTES // (20 * 60_000) + 2
    assert not loaded(20, rounds, 60_000, pause_ms=100)[0].disk.exists(guard)
    world, logs, _ = loaded(20, rounds, 60_000)
    before = [read_all(log) for log in logs]
    world.disk.lose_unsynced()
    assert world.disk.exists(guard)
    again = World(world.disk, max_open_files=512)
    assert [read_all(again.open("t", at)) for at in range(20)] == before
    assert not world.disk.exists(guard)


def journal_sizes(world):
    return [world.disk.file_size(f"{DIRECTORY}/{name}") for name in names.JOURNALS]


@pytest.mark.slow
def test_a_journal_lasts_longer_where_files_cost_more_and_is_restored_whole():
    world, logs, calls = loaded(20, 23, 150_000, pause_ms=100, file_ns=3e9 / (20 * LASTS))
    assert not calls["sync", "log"]
    assert max(journal_sizes(world)) > max(names.LARGE_JOURNAL_GUARDS)
    guards = [f"{DIRECTORY}/{name}" for name in names.LARGE_JOURNAL_GUARDS.values()]
    before = [read_all(log) for log in logs]
    world.disk.lose_unsynced()
    assert all(map(world.disk.exists, guards))
    again = World(world.disk, max_open_files=512)
    assert [read_all(again.open("t", at)) for at in range(20)] == before
    assert not any(map(world.disk.exists, guards))


def test_a_journal_takes_at_most_a_quarter_of_the_free_space():
    world, _, _ = loaded(20, 20, 15_000, file_ns=1e9, free=8 << 20)
    assert world.manager.writer.journal_rounds == 20
    assert sum(journal_sizes(world)) <= 2 << 20


def test_background_syncs_take_a_tenth_of_a_second_of_a_slow_disk_at_once():
    world, logs, _ = loaded(60, 1, 100, journal=400_000, file_ns=20e6)
    widths, sync_files = [], world.disk.sync_files
    world.disk.sync_files = lambda files: (widths.append(len(files)), sync_files(files))
    for _ in range(20):
        for log in logs:
            append(log, [bytes(1_000)])
        while any(log.durable_offset < log.end_offset for log in logs):
            assert world.step()
    world.settle()
    world.maintenance.checkpoint_all()
    world.settle()
    assert all(log.recovery_point == log.end_offset for log in logs)
    assert sum(widths) > 4 * len(logs)
    assert max(widths) <= 6


def test_the_tails_count_the_whole_requests_that_their_batches_keep_alive():
    world, logs, _ = loaded(2, 1, 10, tails=1 << 20)
    for _ in range(40):
        for log in logs:
            small = bytes(batch(log.end_offset, [b"accepted"]))
            log.append(memoryview(small + bytes(100_000))[: len(small)], read_header(small))
        world.settle()
        kept = [len(each.source.view.obj) for log in logs for each in log.tail.batches]
        assert 0 < sum(kept) <= 1 << 20


def test_a_request_for_many_logs_counts_once_in_the_tails():
    world, logs, _ = loaded(20, 1, 2 * LIGHT_BYTES, tails=1 << 20)
    one = bytes(batch(1, [bytes(10_000)]))
    request = one * len(logs)
    source = Source(request)
    for at, log in enumerate(logs):
        log.append_from(request, at * len(one), 1, log.latest_epoch, source)
    world.settle()
    assert not world.manager.writer.journal_rounds
    assert all(log.tail.batches for log in logs)
    assert world.manager.writer.cache.size < 1.1 * len(request)
