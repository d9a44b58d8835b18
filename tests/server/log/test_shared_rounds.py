"""Generated histories of many logs on one disk. Wherever a batch lies (tail, journal or segment), it
reads the same; what is written survives a kill, and what is durable a power cut."""

from random import Random

import pytest

from barnabas.records.batch import read_header
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log import syncer
from barnabas.server.datapath.log.route import LIGHT_BYTES, Routes
from barnabas.server.datapath.log.tail import AGE_MS
from barnabas.server.log import names
from barnabas.server.log.directory import BadDirectory, LogDirectory
from barnabas.server.log.read import bytes_between
from barnabas.server.log.timestamps import by_timestamp
from barnabas.testing.sim import DiskFault, SimDisk
from tests.server.log.world import NOW, World, append, batch, fetch, read_all

LOGS = 4
BULK = 1500


class Run:
    def __init__(self, seed):
        self.draw = Random(seed)
        self.disk = SimDisk(Random(seed))
        self.segment_bytes = self.draw.choice([4000, 1 << 20])
        self.sent = [[] for _ in range(LOGS)]
        self.stamp = NOW
        self.journal_rounds = 0
        self.start()

    def config(self, mode=None):
        mode = mode or self.draw.choice(["synced", "synced", "page-cache"])
        return LogConfig(ack_mode=mode, segment_bytes=self.segment_bytes, index_interval_bytes=200)

    def start(self):
        self.world = World(self.disk, self.config("page-cache"), seed=self.draw.getrandbits(32))
        self.writer = self.world.manager.writer
        self.writer.journal_capacity = self.draw.choice([1500, 4000, 50_000])
        self.writer.cache.limit = self.draw.choice([3000, 12_000, 1 << 20])
        routes = self.writer.routes["/logs"] = Routes()
        trials = self.writer.syncer.disks["/logs"].trials
        trials.file_bytes = self.draw.choice([400, LIGHT_BYTES])
        routes.synced.light_bytes = routes.cached.light_bytes = trials.file_bytes
        self.logs = [self.open(at) for at in range(LOGS)]
        for log in self.logs:
            log.update_config(self.config())

    def open(self, at):
        log = self.world.open("t", at)
        log.appender.bulk_bytes = BULK
        return log

    def below(self, at, offset):
        return [each for each in self.sent[at] if read_header(each).last_offset < offset]

    def produce(self, _):
        for at in self.draw.choices(range(LOGS), k=self.draw.randint(1, 5)):
            size = BULK if self.draw.random() < 0.04 else self.draw.randint(1, 60)
            values = [self.draw.randbytes(size), *[b"more"] * self.draw.randrange(3)]
            self.stamp += 10
            data = batch(self.logs[at].end_offset, values, timestamp=self.stamp)
            self.logs[at].append(memoryview(data), read_header(data))
            self.sent[at].append(bytes(data))
        if self.draw.random() < 0.8 and self.world.soon:
            self.world.step()

    def step(self, _):
        """Threads end in any order."""
        for _ in range(self.draw.randint(1, 4)):
            self.draw.shuffle(self.world.executor.jobs)
            self.world.step()

    def wait(self, _):
        self.world.advance(self.draw.choice([0, AGE_MS]))
        assert all(log.written_offset == log.end_offset for log in self.logs)

    def reconfigure(self, at):
        self.logs[at].update_config(self.config())

    def checkpoint(self, _):
        self.world.maintenance.checkpoint_all()

    def until(self, begin):
        done = []
        begin(done.append)
        while not done:
            self.draw.shuffle(self.world.executor.jobs)
            assert self.world.step()
        assert done == [None]

    def truncate(self, at):
        if self.sent[at]:
            offset = read_header(self.draw.choice(self.sent[at][-4:])).base_offset
            self.until(lambda done: self.world.manager.truncate(self.logs[at], offset, done))
            self.sent[at] = self.below(at, offset)

    def replace(self, at):
        """The replica leaves this node and comes back."""
        self.until(lambda done: self.world.manager.delete("t", at, done))
        self.logs[at], self.sent[at] = self.open(at), []

    def read(self, at):
        log = self.logs[at]
        if not log.written_offset:
            return
        offset = self.draw.randrange(max(0, log.written_offset - 30), log.written_offset)
        upper = self.draw.choice(
            [log.written_offset, self.draw.randint(offset + 1, log.written_offset)]
        )
        stop = min([upper, *(base for base in log.bases if base > offset)])
        skipped = len(self.below(at, offset))
        wanted = self.below(at, stop)[skipped:]
        most = self.draw.choice([1, 300, 1 << 20])
        whole = b"".join(wanted)
        assert fetch(log, offset, most, upper).data == whole[: max(most, *map(len, wanted[:1]), 0)]
        assert bytes_between(log, offset, upper) == (len(whole) if stop == upper else None)
        header = read_header(self.sent[at][skipped])
        assert by_timestamp(log, header.base_timestamp)().offset == header.base_offset

    def refused_start(self):
        """A node stops cleanly even when it could not start."""
        world = World(self.disk, path="/spare")
        self.disk.make_dirs("/logs/backup")
        with pytest.raises(BadDirectory):
            world.manager.load([LogDirectory(self.disk, "/logs")])
        world.stop()
        self.disk.remove_tree("/logs/backup")

    def stale_marker(self):
        """What a refused start of 0.2 leaves, or a copy over an older one."""
        self.disk.unlink("/logs/barnabas.journal")
        LogDirectory(self.disk, "/logs").mark_clean(1)

    def fail_a_sync(self, at):
        """The node stops and is started again, with the page cache that the failure has left."""
        if self.draw.random() < 0.3:
            self.world.settle()
            self.disk.fail_writeback(self.logs[at].segments[-1].file(names.LOG))
        else:
            self.disk.faults.rules.append(DiskFault("sync", skip=self.draw.randrange(3)))
        while self.logs[at].offline is None:
            self.produce(at)
            self.writer.flush(self.logs[at], lambda _: None)
            self.world.settle()
        self.restart("kill", "durable_offset")
        self.restart("lose_unsynced", "durable_offset")

    def crash(self, _):
        how = self.draw.choice(["kill", "kill", "lose_unsynced", "power_loss", "stop"])
        end = {"kill": "written_offset", "stop": "end_offset"}.get(how, "durable_offset")
        self.restart(how, end)

    def restart(self, how, end):
        promised = [getattr(log, end) for log in self.logs]
        self.journal_rounds += self.writer.journal_rounds
        if how == "stop":
            self.world.stop()
            assert not [
                name
                for name in self.disk.list_dir("/logs")
                if name in (*names.JOURNALS, names.JOURNAL_GUARD)
            ]
        getattr(self.disk, "lose_unsynced" if how == "stop" else how)()
        if self.disk.exists(f"/logs/{names.JOURNAL_GUARD}"):
            self.draw.choice([self.refused_start, self.stale_marker, lambda: None])()
        self.start()
        for at, log in enumerate(self.logs):
            assert log.end_offset >= promised[at], how
            self.sent[at] = self.below(at, log.end_offset)
            assert read_all(log) == b"".join(self.sent[at]), how


ACTIONS = {
    Run.produce: 40,
    Run.step: 30,
    Run.read: 20,
    Run.wait: 2,
    Run.reconfigure: 2,
    Run.checkpoint: 1,
    Run.truncate: 1,
    Run.replace: 1,
    Run.crash: 3,
    Run.fail_a_sync: 1,
}


@pytest.mark.slow
@pytest.mark.parametrize("count", [30, pytest.param(300, marks=pytest.mark.release)])
@pytest.mark.seeds
def test_generated_histories(count, seed):
    for number in range(seed * count, (seed + 1) * count):
        print("history", number)
        run = Run(number)
        for action in run.draw.choices(list(ACTIONS), list(ACTIONS.values()), k=200):
            action(run, run.draw.randrange(LOGS))
            held = sum(each.size for log in run.logs for each in log.tail.batches)
            assert held <= run.writer.cache.limit + LOGS * BULK
        run.crash(0)
        assert run.journal_rounds


def busy_world(partitions, rounds, size):
    world = World(SimDisk(), max_open_files=512)
    logs = [world.open("t", at) for at in range(partitions)]
    calls = []
    world.disk.observer = lambda kind, path: calls.append((kind, path.rpartition(".")[2]))
    for _ in range(rounds):
        for log in logs:
            append(log, [bytes(size)])
        world.settle()
    return world, logs, calls


def test_a_round_is_one_write_and_one_sync_and_segments_get_larger_writes():
    _, logs, calls = busy_world(20, 10, 30_000)
    assert [log.durable_offset for log in logs] == [10] * 20
    assert [each for each in calls if each[0] == "sync"] == [("sync", "journal")] * 10
    assert calls.count(("write", "journal")) == 2 * 10, "a file that grows also notes its size"
    assert calls.count(("write", "log")) == 20


def test_the_log_end_is_read_from_memory_despite_a_lagging_reader():
    world, logs, _ = busy_world(2, 50, 1000)
    world.advance(2 * AGE_MS)
    assert world.manager.writer.cache.size == 0
    assert all(log.stored_offset == 50 and not log.tail.batches for log in logs)
    append(logs[0], [b"new"])
    world.settle()
    assert len(read_all(logs[0])) > 50_000
    world.manager.pool.close()
    assert fetch(logs[0], 50).data == batch(50, [b"new"])
    assert len(world.manager.pool) == 0


@pytest.mark.parametrize("cold_rate", [0.0, 1.0])
def test_a_read_in_an_offset_gap_at_the_end_of_the_files_continues_in_memory(cold_rate):
    world, logs, _ = busy_world(2, 1, 10)
    logs[0].end_offset = 5  # as if compaction had taken the offsets between
    logs[0].roll()
    world.settle()
    append(logs[0], [b"new"])
    world.settle()
    assert logs[0].stored_offset == 5
    world.disk.faults.cold_rate = cold_rate
    assert fetch(logs[0], 2).data == batch(5, [b"new"])


@pytest.mark.parametrize(("logs_in_a_round", "gentle"), [(2, True), (40, False)])
def test_segments_are_synced_a_few_at_a_time_until_the_journal_needs_space(
    logs_in_a_round, gentle, monkeypatch
):
    world = World(SimDisk(), max_open_files=512)
    world.manager.writer.journal_capacity = 400_000
    logs = [world.open("t", at) for at in range(40)]
    sizes, sync_round = [], syncer.sync_round

    def counted(disk, plans, files):
        sizes.append(len(plans))
        return sync_round(disk, plans, files)

    monkeypatch.setattr(syncer, "sync_round", counted)
    for number in range(0, 400, logs_in_a_round):
        for at in range(number, number + logs_in_a_round):
            append(logs[at % 40], [bytes(3_000)])
        while logs[at % 40].durable_offset < logs[at % 40].end_offset:
            assert world.step()
    world.settle()
    assert sum(sizes) >= 40
    assert (max(sizes) <= syncer.BACKGROUND_SYNC_BYTES // syncer.FILE_COST_BYTES) == gentle
