"""The journal: which rounds go there, and what a start after a power cut makes of it."""

import errno
import re
from itertools import product

import pytest

from barnabas.cli import main
from barnabas.operations.exits import Exit
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.creation import make_partitions
from barnabas.server.log.directory import BadDirectory, LogDirectory
from barnabas.server.log.journal import encode_frame, first_frame, lacks_synced, read_frames
from barnabas.server.log.journal_restore import refusal
from barnabas.server.log.retention import raise_log_start
from barnabas.testing.sim import DiskFault, SimDisk
from tests.server.log.rebuild_oracle import read_bytes
from tests.server.log.world import DIRECTORY, TOPIC_ID, World, append, batch, read_all

JOURNAL = f"{DIRECTORY}/{names.JOURNALS[0]}"


class Pair:
    """Two logs of one directory, and the files that are synced."""

    def __init__(self, config: LogConfig | None = None) -> None:
        self.disk = SimDisk()
        self.config = config or LogConfig()
        self.world = World(self.disk, self.config)
        self.world.manager.writer.journal_capacity = 2048
        self.logs = [self.world.open("t"), self.world.open("u")]
        self.both([b"first"])
        self.synced: list[str] = []
        self.disk.observer = self._note

    def _note(self, kind: str, path: str) -> None:
        if kind == "sync":
            self.synced.append(path.removeprefix(DIRECTORY + "/").partition("/")[0])

    def both(self, values: list[bytes]) -> None:
        """A round over both logs."""
        for log in self.logs:
            append(log, values)
        self.world.settle()

    def begin_round(self) -> None:
        """A round over both logs is written, and its way to the journal has just begun."""
        for log in self.logs:
            append(log, [b"a"])
        while self.world.soon:
            self.world.step()
        assert self.world.executor.jobs

    def new_start(self) -> list[Log]:
        """After a power cut that took all that was not synced."""
        self.lose_power()
        self.world = World(self.disk, self.config)
        return [self.world.open("t"), self.world.open("u")]

    def lose_power(self) -> None:
        """Nothing is left of what was not synced."""
        self.disk.observer = None
        self.disk.lose_unsynced()


@pytest.fixture
def pair() -> Pair:
    return Pair()


def test_a_round_over_several_logs_syncs_one_file(pair: Pair) -> None:
    pair.both([b"a"])
    pair.both([b"b"])
    assert pair.synced == [names.JOURNALS[0]] * 2
    assert [log.durable_offset for log in pair.logs] == [3, 3]
    before = [read_all(log) for log in pair.logs]
    assert [read_all(log) for log in pair.new_start()] == before
    assert not list(read_frames(read_bytes(pair.disk, JOURNAL)))


def test_flush_syncs_the_segment_file(pair: Pair) -> None:
    pair.both([b"a"])
    pair.synced.clear()
    done: list[object] = []
    pair.world.manager.writer.flush(pair.logs[0], done.append)
    pair.world.settle()
    assert done == [None]
    assert pair.synced == ["t-0"]


def test_flush_during_a_journal_round_waits_for_the_segment_file(pair: Pair) -> None:
    pair.begin_round()
    seen: list[list[str]] = []
    pair.world.manager.writer.flush(pair.logs[0], lambda _: seen.append(list(pair.synced)))
    pair.world.settle()
    assert seen == [[names.JOURNALS[0], "t-0"]]


def test_a_full_journal_is_reset_when_the_files_are_synced(pair: Pair) -> None:
    for number in range(20):
        pair.both([b"%d" % number])
    assert sum(map(pair.synced.count, names.JOURNALS)) == 20 + pair.synced.count("t-0")
    assert pair.synced.count("t-0") == pair.synced.count("u-0") > 1
    assert len(read_bytes(pair.disk, JOURNAL)) <= 2048 + 512
    before = [read_all(log) for log in pair.logs]
    assert [read_all(log) for log in pair.new_start()] == before


def test_a_writer_without_a_cache_has_no_journal(pair: Pair) -> None:
    """The metadata log's is one."""
    pair.world.manager.writer.cache.limit = 0
    pair.both([b"a"])
    assert sorted(pair.synced) == ["t-0", "u-0"]


def test_a_failed_directory_keeps_its_journal(pair: Pair) -> None:
    pair.both([b"a"])
    pair.disk.faults.rules.append(DiskFault("write", errno.ENOSPC, ".log"))
    told: list[OSError | None] = []
    pair.world.manager.writer.clear_journal(DIRECTORY, told.append)
    pair.world.settle()
    assert [each.errno for each in told] == [errno.ENOSPC]
    pair.world.stop()
    assert [log.end_offset for log in pair.new_start()] == [2, 2]


def test_a_stray_log_keeps_its_journaled_records(pair: Pair) -> None:
    before = read_all(pair.logs[0])
    pair.world.manager.stray("t", 0, lambda _: None)
    pair.world.settle()
    (name,) = (each for each in pair.disk.list_dir(DIRECTORY) if each.endswith("stray"))
    assert read_bytes(pair.disk, f"{DIRECTORY}/{name}/{0:020d}.log") == before


def test_a_large_round_is_not_written_twice(pair: Pair) -> None:
    pair.both([bytes(200_000)])
    assert sorted(pair.synced) == ["t-0", "u-0"]
    pair.both([b"uses up the lead of the segments"])
    pair.synced.clear()
    pair.both([b"small"])
    assert pair.synced == [names.JOURNALS[0]]


def test_truncated_records_are_not_restored_from_the_journal(pair: Pair) -> None:
    pair.both([b"a"])
    pair.both([b"b"])
    pair.world.manager.truncate(pair.logs[0], 2, lambda _: None)
    pair.world.settle()
    assert [log.end_offset for log in pair.new_start()] == [2, 3]


def test_a_journal_is_cleared_while_a_round_is_written_to_it(pair: Pair) -> None:
    pair.begin_round()
    cleared: list[object] = []
    pair.world.manager.writer.clear_journal(DIRECTORY, cleared.append)
    pair.world.settle()
    assert cleared == [None]
    assert not list(read_frames(read_bytes(pair.disk, JOURNAL)))
    assert [log.end_offset for log in pair.new_start()] == [2, 2]


def test_a_truncation_is_refused_when_the_journal_cannot_be_opened(pair: Pair) -> None:
    pair.both([b"a"])
    writer = pair.world.manager.writer
    writer.flush(pair.logs[0], lambda _: None)
    writer.flush(pair.logs[1], lambda _: None)
    pair.world.settle()
    pair.world.manager.pool.drop(JOURNAL)
    pair.disk.faults.rules.append(DiskFault("open", errno.EIO, JOURNAL, times=-1))
    told: list[Exception | None] = []
    pair.world.manager.truncate(pair.logs[0], 1, told.append)
    pair.world.settle()
    assert len(told) == 1
    assert told[0] is not None
    assert pair.logs[0].end_offset == 2


def test_the_journal_still_works_after_logs_are_deleted_during_a_round(pair: Pair) -> None:
    pair.begin_round()
    manager = pair.world.manager
    for topic in ("t", "u"):
        manager.delete(topic, 0, lambda _: None)
    manager.writer.clear_journal(DIRECTORY, lambda _: None)
    pair.world.settle()
    pair.logs = [pair.world.open("v"), pair.world.open("w")]
    pair.both([b"first"])
    pair.both([b"a"])
    assert pair.synced[-1] == names.JOURNALS[0]
    pair.lose_power()
    pair.world = World(pair.disk, pair.config)
    assert [pair.world.open(topic).end_offset for topic in ("v", "w")] == [2, 2]


def test_a_recreated_topic_gets_no_journaled_records_of_the_old_one(pair: Pair) -> None:
    pair.both([b"a"])
    pair.lose_power()
    pair.disk.remove_tree(f"{DIRECTORY}/t-0")
    make_partitions(pair.disk, [(f"{DIRECTORY}/t-0", bytes(reversed(TOPIC_ID)))])
    assert [log.end_offset for log in pair.new_start()] == [0, 2]


def test_a_later_log_of_the_same_name_inherits_no_log_start(pair: Pair) -> None:
    manager = pair.world.manager
    raise_log_start(pair.logs[0], 1)
    manager.checkpoints.write(names.LOG_STARTS)
    manager.delete("t", 0, lambda _: None)
    pair.world.settle()
    pair.logs[0] = pair.world.open("t")
    pair.both([b"new"])
    assert read_all(pair.new_start()[0]) == batch(0, [b"new"])


def test_batches_that_kafka_wrote_after_the_crash_are_not_overwritten(pair: Pair) -> None:
    pair.both([b"a"])
    pair.both([b"b"])
    pair.lose_power()
    path = f"{DIRECTORY}/t-0/{names.offset_name(0)}{names.LOG}"
    theirs = batch(1, [b"of a Kafka that took over"])
    file = pair.disk.open(path)
    start = file.size()
    file.pwritev([theirs], start)
    file.close()
    pair.world = World(pair.disk, pair.config)
    log = pair.world.open("t")
    assert log.end_offset == 2
    assert read_all(log).endswith(bytes(theirs))
    assert pair.world.open("u").end_offset == 3


def test_a_batch_with_only_its_base_offset_torn_is_restored(pair: Pair) -> None:
    """A torn write can leave that: the sector with the offset lost, the next one written. Its CRC
    does not cover the offset, so it looks like an unrelated batch.
    """
    pair.both([b"a"])
    pair.both([b"b"])
    before = [read_all(log) for log in pair.logs]
    path = f"{DIRECTORY}/t-0/{names.offset_name(0)}{names.LOG}"
    whole = read_bytes(pair.disk, path)
    last = len(whole) - len(batch(2, [b"b"]))
    pair.lose_power()
    file = pair.disk.open(path)
    file.pwritev([whole[:last], bytes(8), whole[last + 8 :]], 0)
    file.sync()
    pair.world = World(pair.disk, pair.config)
    assert [read_all(pair.world.open(topic)) for topic in ("t", "u")] == before


def test_a_clean_stop_leaves_no_journal(pair: Pair) -> None:
    pair.both([b"a"])
    assert pair.disk.exists(JOURNAL)
    pair.world.stop()
    assert not pair.disk.exists(JOURNAL)


def test_a_failed_sync_of_the_journal_takes_the_directory_offline(pair: Pair) -> None:
    pair.disk.faults.rules.append(DiskFault("sync", errno.EIO, JOURNAL))
    pair.both([b"a"])
    assert [path for path, _ in pair.world.failures] == [DIRECTORY]
    assert all(log.offline is not None and log.durable_offset == 1 for log in pair.logs)


@pytest.mark.parametrize("chance", range(5))
def test_a_failed_sync_of_a_segment_then_a_restart_then_a_power_cut(pair: Pair, chance) -> None:
    pair.disk.random.seed(chance)
    pair.both([b"a"])
    acknowledged = [read_all(log) for log in pair.logs]
    pair.disk.faults.rules.append(DiskFault("sync", path=names.LOG))
    pair.world.manager.writer.flush(pair.logs[0], lambda _: None)
    pair.world.settle()
    assert pair.logs[0].offline is not None
    pair.disk.kill()
    assert read_all(World(pair.disk).open("t")) == acknowledged[0]
    assert [read_all(log) for log in pair.new_start()] == acknowledged


def test_a_deleted_log_leaves_nothing_in_the_journal(pair: Pair) -> None:
    pair.world.manager.delete("t", 0, lambda _: None)
    pair.world.settle()
    assert b"first" not in read_bytes(pair.disk, JOURNAL)


def test_a_partition_that_was_moved_by_hand_after_a_crash_gets_its_records(pair: Pair) -> None:
    pair.disk.kill()
    pair.disk.make_dirs("/other")
    pair.disk.rename(f"{DIRECTORY}/t-0", "/other/t-0")
    LogDirectory(pair.disk, DIRECTORY).load(["/other"])
    assert World(pair.disk, path="/other").open("t").end_offset == 1


def refused_until_consent(pair: Pair, words: str) -> None:
    """Follows the advice of the refusal."""
    for _ in range(2):
        with pytest.raises(BadDirectory, match=words) as raised:
            LogDirectory(pair.disk, DIRECTORY).load()
    consent = re.search("`touch (.*)`", str(raised.value))[1]
    pair.disk.open(consent, create=True).close()
    pair.world = World(pair.disk)
    assert not pair.disk.exists(consent)


@pytest.mark.parametrize("position", [0, 5, 7, 12, 20, 60, 100, 240, 400])
def test_damage_to_synced_frames_is_refused_and_kept(
    pair: Pair, position, caplog, tmp_path
) -> None:
    pair.both([b"a"])
    append(pair.world.open("v"), [b"behind the damage"])
    pair.world.settle()
    pair.disk.flip_bit(JOURNAL, position, 0)
    pair.lose_power()
    refused_until_consent(pair, "is damaged")
    assert "it is damaged" in caplog.text
    in_first_generation = position == 12
    assert pair.world.open("v").end_offset == (not in_first_generation)
    name = names.JOURNALS[0] + names.UNRESTORED
    (tmp_path / name).write_bytes(read_bytes(pair.disk, f"{DIRECTORY}/{name}"))
    assert main.run(["log", "dump", "--verify", str(tmp_path / name)]) == Exit.DAMAGED
    assert main.run(["log", "dump", "--verify", str(tmp_path)]) == Exit.OK


@pytest.mark.slow
@pytest.mark.parametrize("rounds", range(3, 16, 2))
def test_a_lost_sector_is_refused_or_loses_only_the_last_frames(rounds) -> None:
    for name, sector in product(names.JOURNALS, range(0, 2048, 64)):
        pair = Pair()
        for _ in range(rounds):
            pair.both([b"a"])
        pair.lose_power()
        pair.disk.open(f"{DIRECTORY}/{name}").pwritev([bytes(64)], sector)
        assert refusal(pair.disk, DIRECTORY) or World(pair.disk).open("t").end_offset >= rounds - 1


@pytest.mark.parametrize("rounds", [0, 3, 9, 20])
def test_a_truncated_journal_is_refused_or_loses_no_records(rounds) -> None:
    for name, size in product(names.JOURNALS, [0, 20, 50, 512, 1024]):
        pair = Pair()
        for _ in range(rounds):
            pair.both([b"a"])
        pair.disk.kill()
        pair.disk.open(f"{DIRECTORY}/{name}").truncate(size)
        assert refusal(pair.disk, DIRECTORY) or World(pair.disk).open("t").end_offset == rounds + 1


def test_the_newer_journal_file_reveals_a_truncated_older_one() -> None:
    def file(generation, before):
        return b"".join(first_frame(generation) + encode_frame([], 50, generation, before, 0))

    assert not lacks_synced([file(7, 0), file(8, 100)])
    assert lacks_synced([file(7, 0)[:-1], file(8, 100)])
    assert not lacks_synced([file(9, 0)[:-1], file(8, 100)]), "it is being written again"


@pytest.mark.parametrize("name", names.JOURNALS)
def test_a_missing_file_is_refused_until_it_is_back(pair: Pair, name) -> None:
    pair.disk.kill()
    pair.disk.rename(f"{DIRECTORY}/{name}", "/elsewhere")
    with pytest.raises(BadDirectory, match="lacks a file"):
        LogDirectory(pair.disk, DIRECTORY).load()
    pair.disk.rename("/elsewhere", f"{DIRECTORY}/{name}")
    assert World(pair.disk).open("t").end_offset == 1


def test_a_missing_file_is_accepted_with_the_operators_consent(pair: Pair) -> None:
    pair.disk.kill()
    pair.disk.unlink(JOURNAL)
    refused_until_consent(pair, "lacks a file")
    assert pair.world.open("t").end_offset == 0


def test_the_records_of_a_partition_that_is_gone_are_kept(pair: Pair, caplog) -> None:
    pair.disk.kill()
    pair.disk.rename(f"{DIRECTORY}/t-0", "/elsewhere")
    World(pair.disk)
    assert "has t-0" in caplog.text
    assert "t-0" in [
        each.name for each in read_frames(read_bytes(pair.disk, JOURNAL + names.UNRESTORED))
    ]


@pytest.mark.parametrize("rounds", range(1, 18))
def test_no_power_cut_is_taken_for_damage(rounds) -> None:
    """Of three unsynced frames, any sectors reach the disk."""
    pair = Pair()
    for _ in range(rounds):
        pair.both([b"a"])
    before = [read_bytes(pair.disk, f"{DIRECTORY}/{name}") for name in names.JOURNALS]
    for _ in range(3):
        pair.begin_round()
    after = [read_bytes(pair.disk, f"{DIRECTORY}/{name}") for name in names.JOURNALS]
    torn = [
        {
            b"".join(
                each[512 * at : 512 * at + 512].ljust(512, b"\0") for at, each in enumerate(mix)
            )
            for mix in product(both, repeat=4)
        }
        for both in zip(before, after, strict=True)
    ]
    assert not any(lacks_synced(list(files)) for files in product(*torn))
