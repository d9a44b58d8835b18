"""Locks, delays and lost sessions, on the test broker's virtual clock."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from barnabas import AcknowledgementFailed, ErrorCode
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, deliveries, take
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, eventually


@pytest.fixture(scope="module")
def virtual():
    with Broker({"group.share.assignment.interval.ms": 0}, clock="virtual") as broker:
        yield broker


@pytest.fixture
def broker(virtual):
    with virtual.on_its_clock():
        yield virtual
    virtual.faults.clear()


def unconfirmed(call):
    """The offsets that `call` reports."""
    try:
        call()
    except AcknowledgementFailed as error:
        return sorted(offset for _, _, offset in error.failures)
    return []


def test_a_late_acknowledgement_is_reported_and_a_renewed_one_holds(broker):
    queue = Queue(broker, 2)
    with queue.consumer() as consumer:
        late, renewed = take(consumer, 2)
        consumer.renew(renewed)
        broker.advance(100)
        [again] = take(consumer, 1)
        assert deliveries([again]) == [(0, 2)]
        consumer.accept(late)
        assert unconfirmed(consumer.commit) == [0], "the late one passed for the new delivery"
        consumer.accept(renewed)
        consumer.commit()
        assert queue.lag() == 1
        consumer.accept(again)
    assert queue.lag() == 0


def test_a_running_handler_keeps_its_lock(broker):
    queue, began, go_on = Queue(broker, 1), threading.Event(), threading.Event()

    def work(_):
        began.set()
        assert go_on.wait(PATIENCE_S)

    with ThreadPoolExecutor(1) as pool, queue.consumer() as consumer:
        done = pool.submit(consumer.process, work, concurrency=1)
        assert began.wait(PATIENCE_S)
        broker.advance(100)
        consumer.stop_processing()
        go_on.set()
        assert done.result(PATIENCE_S) == (1, 0, 0, 0), "the lock was not renewed"


def test_virtual_time_moves_the_delay_of_a_released_record(broker):
    delays = {"barnabas.share.redelivery.delay.ms": 280_000}
    with Queue(broker, 1, delays).consumer() as consumer:
        consumer.release(take(consumer, 1)[0])
        consumer.commit()
        assert consumer.get_many(timeout_ms=100) == []
        broker.advance(281)
        assert deliveries(take(consumer, 1)) == [(0, 2)]


@pytest.mark.parametrize("fault", ["connection", "session", "partition"])
def test_a_failed_acknowledgement_is_reported_and_the_record_is_redelivered(broker, fault):
    queue = Queue(broker, 1)
    with queue.consumer() as consumer:
        [event] = take(consumer, 1)
        if fault == "connection":
            broker.faults.drop("ShareAcknowledge")
        elif fault == "session":
            broker.faults.fail("ShareAcknowledge", ErrorCode.SHARE_SESSION_NOT_FOUND)
        else:
            broker.delete_topic(queue.name)
        consumer.accept(event)
        assert unconfirmed(consumer.commit) == [0], "a failure was not reported"
        if fault != "partition":
            [event] = take(consumer, 1)
            consumer.accept(event)
            consumer.accept(event)
            assert unconfirmed(consumer.close) == [0]
            assert queue.lag() == 0


def test_process_reports_a_failed_acknowledgement_and_continues(broker):
    queue, errors = Queue(broker, 1), []
    with queue.consumer() as consumer:

        def work(event):
            if event.delivery_count == 1:
                broker.faults.drop("ShareFetch")  # which carries the acknowledgement
            else:
                consumer.stop_processing()

        done = consumer.process(work, concurrency=1, on_error=lambda _, e: errors.append(type(e)))
    assert (done, errors) == ((1, 0, 0, 1), [AcknowledgementFailed])


def test_a_consumer_continues_after_a_restart_of_the_node():
    with Broker(FAST) as broker:
        queue = Queue(broker, 1)
        with queue.consumer() as consumer:
            [event] = take(consumer, 1)
            broker.restart()
            consumer.accept(event)
            assert unconfirmed(consumer.commit) == [0]
            consumer.accept(take(consumer, 1)[0])
        eventually(lambda: queue.lag() == 0)
