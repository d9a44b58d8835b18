"""A share partition with workers: blame, delays, what was given up, and bounded state."""

import pytest

from barnabas.server.monitoring.metrics.share import share
from barnabas.server.requests.limits import FETCH_LEAST_BYTES
from barnabas.server.share import partition as module
from barnabas.server.share.partition import (
    ACCEPT,
    ALONE,
    FAILED,
    POSTPONED,
    REJECT,
    SPARE_RUNS,
    Acknowledgement,
    BatchOffsets,
)
from barnabas.wire.messages import delete_records_request as trimming
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.share_tags import HeldBack
from tests.server.calm import Session, calm
from tests.server.share import member
from tests.server.share.store import Queue

HOUR_MS = 3_600_000


class Worked(Queue):
    def take(self, most=500):
        self.partition.has_workers = True
        offset = self.partition.next_offset(self.now, "a")
        if offset is None:
            return []
        taken = self.partition.acquire(
            "a", offset, self.log, most, self.now, strict=True, worker=True
        )
        return [at for first, last, _ in taken for at in range(first, last + 1)]

    def say(self, offsets, *verdict):
        self.partition.acknowledge(
            "a", [Acknowledgement(n, n, *verdict) for n in offsets], self.now
        )
        self.save()

    def restart(self):
        self.save()
        self.store.reload()
        self.fail_over()


def test_delays_postponements_and_errors_survive_a_restart(monkeypatch):
    monkeypatch.setattr(module, "MAX_DELIVERIES", 3)
    queue = Worked([BatchOffsets(0, 0)], delivery_limit=2, dead_letter_topic="dlq.t")
    for _ in range(6):
        queue.say(queue.take(), POSTPONED, HOUR_MS)
        queue.restart()
        queue.ms += HOUR_MS - 1
        assert queue.take() == []
        queue.ms += 1
    for _ in range(2):
        assert queue.take() == [0]
        queue.say([0], FAILED, 0, b"KeyError\0id")
        queue.restart()
        queue.ms += HOUR_MS
    assert queue.partition.archiving() == [(0, 0, 5)]
    assert queue.partition.run_at(0).error == b"KeyError\0id"


def test_jobs_that_fail_together_are_redelivered_at_different_times():
    queue = Worked([BatchOffsets(0, 99)])
    for least_ms in (2_000, 6_000, 18_000, 54_000):
        queue.say(queue.take(), FAILED)
        delays = {run.until_ms - queue.ms for run in queue.partition.runs}
        assert len(delays) > 50
        assert least_ms <= min(delays) < max(delays) <= 1.25 * least_ms
        queue.ms += max(delays)


def test_a_crash_counts_only_against_a_job_that_ran_alone():
    queue = Worked([BatchOffsets(0, 1)], delivery_limit=3)
    for expected in ([0, 1], [0, 1], [0], [1], [0], [0], [0]):
        assert queue.take() == expected
        queue.partition.release_member("a", queue.now, failed=True)
        queue.restart()
    queue.say(queue.take(), ALONE)
    queue.partition.release_member("a", queue.now, failed=True)
    assert [each[1:] for each in queue.partition.take_changes().given_up] == [
        (0, 0, "crashed", False)
    ]


def test_a_job_that_keeps_killing_workers_stays_if_it_cannot_become_a_dead_letter():
    queue = Worked([BatchOffsets(0, 0)], delivery_limit=3, retries_for_ever=True)
    for crashes in range(10):
        assert queue.take() == [0]
        if crashes >= 4:
            queue.say([0], ALONE)
        queue.partition.release_member("a", queue.now, failed=True)
        queue.restart()
        if crashes >= 4:
            assert queue.take() == []
            queue.ms += queue.partition.settings.max_delay_ms


def test_suspects_start_slowly_and_hold_no_other_job_back():
    queue = Worked([BatchOffsets(0, 29)])
    for _ in range(2):
        assert queue.take(20) == list(range(20))
        queue.partition.release_member("a", queue.now, failed=True)
        queue.save()
    assert queue.take() == [0, *range(20, 30)]
    assert queue.take() == []
    assert queue.partition.held_back(has_new=False) is HeldBack.SUSPECTS
    assert queue.partition.next_offset(queue.now, "another") == 1
    taken = [0]
    for count in (2, 4, 8, 5):
        queue.say(taken, ACCEPT)
        taken = queue.take()
        assert len(taken) == count
    assert queue.partition.held_back(has_new=False) is None


def test_the_state_behind_a_long_job_stays_small():
    queue = Worked([BatchOffsets(0, 2_000)], max_locks=100)
    assert queue.take(1) == [0]
    while taken := queue.take():
        queue.say(taken[::2], ACCEPT)
        queue.say(taken[1::2], REJECT)
    assert queue.partition.end == 2_001
    assert len(queue.store.read()[1]) < 100


@pytest.mark.parametrize("jobs", [10_000, pytest.param(1_000_000, marks=pytest.mark.release)])
def test_a_postponed_backlog_is_stored_in_few_offset_ranges(jobs):
    queue = Worked([BatchOffsets(0, jobs - 1)])
    while taken := queue.take(5 if queue.ms < 1_500 else 500):
        queue.partition.acknowledge(
            "a", [Acknowledgement(taken[0], taken[-1], POSTPONED, HOUR_MS)], queue.now
        )
        queue.ms += 1
    queue.save()
    assert queue.partition.end == jobs
    assert len(queue.store.read()[1]) == len(queue.partition.runs) < 1_010


@pytest.mark.parametrize("max_runs", [300, pytest.param(16_000, marks=pytest.mark.release)])
def test_scattered_delays_stop_at_a_limit_and_all_jobs_end(max_runs):
    queue = Worked([BatchOffsets(0, 3 * max_runs)], max_runs=max_runs)
    while queue.partition.start <= 3 * max_runs:
        assert queue.ms < 100 * HOUR_MS
        while taken := queue.take():
            later = {n for n in taken if n % 2 and queue.partition.run_at(n).deliveries == 1}
            queue.say(sorted(later), POSTPONED, HOUR_MS)
            queue.say([n for n in taken if n not in later], ACCEPT)
            assert len(queue.partition.runs) <= max_runs + min(max_runs, SPARE_RUNS)
        queue.ms += 2 * HOUR_MS
    assert max(len(value) for _, value in queue.store.log) < 800_000


@pytest.mark.simulated
def test_dropped_records_are_logged_and_counted_and_a_purge_lowers_the_lag(caplog):
    async def scenario(s: Session) -> None:
        a = await member.queue(s, 6)
        await a.fetch()
        assert (a.last.current_leader.leader_id, a.last.current_leader.leader_epoch) == (-1, -1)
        assert not await a.ack(1, 1, ACCEPT)
        assert not await a.ack(4, 4, REJECT)
        metrics = "".join(share(s.broker.shares.sessions))
        assert 'offset{group="g",topic="t",partition="0",dead_letter="false"} 4\n' in metrics
        assert "records_dropped_total 1\n" in metrics
        await s.restart()
        topic = trimming.DeleteRecordsTopic("t", [trimming.DeleteRecordsPartition(0, 3)])
        await s.sleep(3_000)
        await s.ask(trimming.DeleteRecordsRequest([topic], 500), DeleteRecordsResponse)
        assert await member.progress(s) == [(0, 2)]

    calm(scenario, member.SMALL)
    assert "t-0: gave up offset 4 (rejected); there is no dead letter" in caplog.text


@pytest.mark.simulated
def test_responses_grow_for_a_member_that_reads_them():
    async def scenario(s: Session) -> None:
        a = await member.queue(s, 1)
        for _ in range(20):
            await s.produce("t", s.batch(bytes(20_000)))
        for connection in (c for each in s.node.node.listeners for c in each.connections):
            connection.responses.capacity = FETCH_LEAST_BYTES  # as after an unread response
        assert [await a.fetch(), await a.fetch()] == [[(0, 3, 1)], [(4, 20, 1)]]

    calm(scenario, member.SMALL)
