"""A log whose offsets would break an invariant goes offline alone, and loses nothing."""

from random import Random

import pytest

from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.offsets import LogOffsets
from barnabas.server.log.errors import StorageError
from barnabas.testing.sim import SimDisk
from tests.server.log.world import World, append, read_all, values

#: Each is wrong for a log that is written up to 4, synced up to 2, and appended up to 6.
WRONG_MOVES = {
    "end goes back": lambda log: log.mark_appended(5),
    "written passes the end": lambda log: log.mark_written(7),
    "written goes back": lambda log: log.mark_written(3),
    "stored passes the end": lambda log: log.mark_stored(7),
    "stored takes written back": lambda log: log.mark_stored(3),
    "journaled passes written": lambda log: log.mark_journaled(5, 0),
    "synced passes stored": lambda log: log.mark_synced(5, 0),
    "synced goes back": lambda log: log.mark_synced(1, 0),
    "recovery point passes durable": lambda log: log.raise_recovery_point(3),
    "watermark passes what is safe": lambda log: log.raise_high_watermark(3, 2),
    "watermark passes the end": lambda log: log.raise_high_watermark(7, 7),
    "watermark goes back": lambda log: log.raise_high_watermark(1, 2),
    "local start passes the end": lambda log: log.raise_local_start(7),
    "start passes the end": lambda log: log.raise_start(7),
    "start goes back": lambda log: log.raise_start(0),
    "removal passes the end": lambda log: log.allow_removal(7),
}
OFFSETS = [name for name in dir(LogOffsets()) if type(getattr(LogOffsets(), name)) is int]


def offsets(log):
    return {name: getattr(log, name) for name in OFFSETS}


@pytest.mark.parametrize("move", WRONG_MOVES)
def test_a_wrong_move_is_refused_and_takes_only_its_log_offline(move, caplog):
    world = World(SimDisk(), journal=False)
    log, other = world.open("t", 0), world.open("t", 1)
    append(log, values(2))
    world.settle()
    assert log.raise_high_watermark(2, 2)
    log.raise_start(1)
    append(log, values(2))
    world.step()
    append(log, values(2))
    before = offsets(log)
    assert (before["synced_offset"], before["written_offset"], before["end_offset"]) == (2, 4, 6)

    assert not WRONG_MOVES[move](log)
    append(other, values(1))
    world.settle()

    assert offsets(log) == before
    assert list(world.manager.replicas.broken) == [("t", 0)]
    with pytest.raises(StorageError):
        append(log, values(1))
    assert (other.durable_offset, world.failures) == (1, [])
    (said,) = caplog.messages
    assert said.startswith('t-0 is offline on this node, because the invariant "')
    assert "durable 2, stored 4, written 4, end 6" in said
    assert "Restart this node" in said


class Shared:
    """Two logs whose newest durable batches are only in the journal."""

    def __init__(self, seed=0):
        self.draw = Random(seed)
        self.disk = SimDisk(Random(seed))
        self.config = LogConfig(segment_bytes=self.draw.choice([700, 1 << 20]))
        self.world = World(self.disk, self.config)
        self.writer = self.world.manager.writer
        self.writer.journal_capacity = 1500
        self.logs = [self.world.open("t", at) for at in range(2)]
        self.produce(self.logs)
        self.world.settle()
        assert self.logs[0].stored_offset < self.logs[0].durable_offset

    def produce(self, logs):
        for log in logs:
            append(log, [self.draw.randbytes(40)])

    def steps(self, count):
        """Threads end in any order."""
        for _ in range(count):
            self.draw.shuffle(self.world.executor.jobs)
            self.world.step()

    def reopened(self):
        return World(self.disk, self.config).open("t", 0, create=False)


def test_the_other_logs_of_the_round_are_served():
    run = Shared()
    first, second = run.logs
    heard = []
    first.listen(lambda: heard.append("first"))
    second.listen(lambda: heard.append("second"))
    run.produce(run.logs)
    first.stored_offset = 99
    run.world.settle()
    assert list(run.world.manager.replicas.broken) == [("t", 0)]
    assert (first.durable_offset, second.durable_offset) == (1, 2)
    assert set(heard) == {"second"}


@pytest.mark.parametrize("seed", range(60))
def test_durable_batches_survive_the_reuse_of_the_journal_and_a_power_cut(seed):
    run = Shared(seed)
    log = run.logs[0]
    for _ in range(run.draw.randrange(12)):
        run.produce(run.logs)
        run.steps(run.draw.randint(1, 4))
    durable, written = log.durable_offset, read_all(log)
    log.mark_written(-1)
    run.writer.clear_journal(log.directory, lambda _: None)
    # Some runs have a job that never ends, which may be the one that saves the batches.
    if seed % 2 and run.world.executor.jobs:
        run.world.executor.jobs.pop()
    run.steps(run.draw.randrange(30))
    run.disk.power_loss()
    found = run.reopened()
    assert found.end_offset >= durable
    kept = read_all(found)
    assert kept[: len(written)] == written[: len(kept)]


def test_the_journal_is_used_again_once_the_batches_are_saved():
    run = Shared()
    run.logs[0].mark_written(-1)
    pair, before = [run.logs[1], run.world.open("t", 2)], run.writer.journal_rounds
    for _ in range(40):
        run.produce(pair)
        run.world.settle()
    assert run.writer.journal_rounds == before + 40


def test_the_start_after_a_stop_recovers_the_log():
    run = Shared()
    written = read_all(run.logs[0])
    run.logs[0].mark_written(-1)
    run.world.settle()
    run.world.stop()
    assert run.world.maintenance.not_clean == ["/logs: t-0 is offline for a broken invariant"]
    assert read_all(run.reopened()) == written


def test_a_new_partition_of_the_same_name_starts_empty_and_online():
    run = Shared()
    run.logs[0].mark_written(-1)
    deleted = []
    run.world.manager.delete("t", 0, deleted.append)
    run.world.settle()
    assert (deleted, run.world.manager.replicas.broken) == ([None], {})
    assert run.world.open("t", 0).offline is None
    run.disk.power_loss()
    assert run.reopened().end_offset == 0


def test_a_truncation_waits_for_the_sync_that_finishes_a_roll():
    world = World(SimDisk(), journal=False)
    log = world.open()
    for _ in range(3):
        append(log, values(1))
    world.settle()
    log.roll()
    world.step()
    done = []
    world.manager.truncate(log, 1, done.append)
    world.step()
    # The roll's sync is the slowest job. Its plan has the log's end from before the truncation.
    jobs = world.executor.jobs
    (sync,) = [each for each in jobs if each[0] in world.manager.writer.syncer.jobs]
    jobs.remove(sync)
    world.settle()
    jobs.append(sync)
    world.settle()
    assert (done, world.manager.replicas.broken) == ([None], {})
    assert (log.end_offset, log.durable_offset) == (1, 1)
