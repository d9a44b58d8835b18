"""A producer expires by the time of its last write, whatever timestamps its records have."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.records.batch import read_header
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.follower import append_fetched
from barnabas.server.datapath.state.producers import COPIED_PRODUCERS, ProducerStates
from barnabas.testing.sim import SimDisk
from tests.server.log.world import NOW, World, append, batch, values

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
CONFIG = LogConfig(retention_ms=-1, segment_ms=2**62)
STEPS = st.one_of(
    st.tuples(st.just("write"), st.integers(0, 2), st.sampled_from((0, 3 * DAY_MS, NOW - 1))),
    st.tuples(st.just("wait"), st.sampled_from((1_000, 10 * HOUR_MS, 23 * HOUR_MS))),
    st.tuples(st.sampled_from(("roll", "truncate", "stop", "kill", "power_loss"))),
)


class Run:
    """One log on a node that restarts. `last` has each producer's last batch, and when it came."""

    def __init__(self) -> None:
        self.disk = SimDisk(Random(1), now_ms=lambda: self.now)
        self.now = NOW
        self.last: dict[int, tuple[dict, int]] = {}
        self._start(create=True)

    def _start(self, *, create: bool = False) -> None:
        self.world = World(self.disk, CONFIG, now=self.now)
        self.log = self.world.open(create=create)

    def write(self, producer: int, age_ms: int) -> None:
        sequence = self.last[producer][0]["base_sequence"] + 1 if producer in self.last else 0
        options = {"producer_id": producer, "producer_epoch": 0, "base_sequence": sequence}
        options["timestamp"] = self.now - age_ms
        append(self.log, values(1), **options)
        self.world.settle()
        self.last[producer] = options, self.now

    def wait(self, ms: int) -> None:
        self.world.maintenance._expire_producers()
        self.world.maintenance.checkpoint_all()
        self.world.settle()
        self.world.clock.now = self.now = self.now + ms
        self.world.manager.checked_clock.deletion_ms = lambda: self.now
        self.world.maintenance._expire_producers()

    def roll(self) -> None:
        append(self.log, values(1))
        self.log.roll()
        self.world.settle()

    def truncate(self) -> None:
        append(self.log, values(1))
        offset = append(self.log, values(1))
        self.world.manager.truncate(self.log, offset, lambda _: None)
        self.world.settle()

    def stop(self) -> None:
        self.world.stop()
        self._start()

    def kill(self) -> None:
        self.disk.kill()
        self._start()

    def power_loss(self) -> None:
        self.disk.power_loss()
        self._start()

    def recognises(self, producer: int) -> bool:
        retry = read_header(batch(0, values(1), **self.last[producer][0]))
        return self.log.producers.check(retry)[1] is not None


@given(st.lists(STEPS, max_size=14))
def test_a_retry_is_recognised_for_a_day_after_its_write(steps) -> None:
    run = Run()
    for name, *arguments in steps:
        getattr(run, name)(*arguments)
        for producer, (_, written_ms) in run.last.items():
            assert run.recognises(producer) or run.now - written_ms >= DAY_MS


def test_a_producer_expires_although_the_node_restarts_twice_a_day() -> None:
    for restart in ("stop", "kill"):
        run = Run()
        run.write(1, 3 * DAY_MS)
        known = []
        for _ in range(5):
            getattr(run, restart)()
            run.write(2, 0)
            run.wait(10 * HOUR_MS)
            known.append(run.recognises(1))
        assert known == [True, True, False, False, False]


def test_a_follower_keeps_only_the_newest_producers_of_a_history_that_it_copies() -> None:
    producers, count = ProducerStates(), 3 * COPIED_PRODUCERS
    for offset, producer in enumerate([*range(count), 0]):
        producers.add(producer, 0, 0, False, 0, offset, NOW - 9 * DAY_MS)
    producers.stamp(NOW, copied=True)
    producers.expire(NOW, DAY_MS)
    assert set(producers.producers) == {0, *range(count - COPIED_PRODUCERS + 1, count)}


@pytest.mark.parametrize("between", ["", "roll", "stop", "kill"])
def test_a_producer_whose_last_batch_may_be_compacted_away_is_not_revived(between) -> None:
    """Producer 1 wrote the offsets 0 and 5, and had expired when compaction removed the second."""
    run = Run()
    run.log.set_follower(True)
    old = {"producer_epoch": 0, "base_sequence": 0, "timestamp": NOW - 3 * DAY_MS}
    append_fetched(run.log, bytes(batch(0, values(1), producer_id=1, **old)), 0)
    if between == "roll":
        run.roll()
    append_fetched(run.log, bytes(batch(9, values(1), producer_id=2, **old)), 0)
    run.world.settle()
    if between in ("stop", "kill"):
        getattr(run, between)()
    run.wait(1_000)
    assert set(run.log.producers.producers) == {2}
