"""How consumers end: the listener still commits, loops end, an event of a rebalance is committed."""

import asyncio
import threading
from collections.abc import Callable, Iterator

import pytest

from barnabas import Admin, Consumer, RebalanceListener
from barnabas.sync import Consumer as BlockingConsumer
from tests.client.consumer.consuming import PROTOCOLS, TopicPartition, send, settings
from tests.client.lies import at
from tests.client.lying_proxy import LyingProxy
from tests.support.served import Served
from tests.support.waiting import eventually, eventually_async


class Committing(RebalanceListener):
    """Commits by hand when partitions go."""

    def __init__(self) -> None:
        self.commit: Callable[[], object] = lambda: None

    def on_revoked(self, partitions: list[TopicPartition]) -> object:  # noqa: ARG002
        return self.commit()


def test_the_listener_may_commit_while_a_consumer_is_closed(node: Served) -> None:
    node.create_topic("by-hand", 4)
    send(node, "by-hand", 1, 2, partition=0)
    options = settings(node, enable_auto_commit=False)

    async def main() -> None:
        ear = Committing()
        async with Consumer("by-hand", group_id="a", listener=ear, **options) as consumer:
            ear.commit = consumer.commit
            assert await consumer.get_many(timeout_ms=20_000)
        async with Consumer("by-hand", group_id="a", **options) as consumer:
            assert (await consumer.committed(("by-hand", 0)))["by-hand", 0].offset == 2

    asyncio.run(main())
    ear = Committing()
    with BlockingConsumer("by-hand", group_id="b", listener=ear, **options) as consumer:
        ear.commit = consumer.commit
        assert consumer.get_many(timeout_ms=20_000)
    with BlockingConsumer("by-hand", group_id="b", **options) as consumer:
        assert consumer.committed(("by-hand", 0))["by-hand", 0].offset == 2


def test_a_loop_ends_when_another_thread_closes_the_consumer(node: Served) -> None:
    node.create_topic("closed-while-read", 4)
    consumer = BlockingConsumer("closed-while-read", group_id="closed-while-read", **settings(node))
    ended: list[object] = []

    def loop(events: Iterator[object]) -> None:
        try:
            ended.append(list(events))
        except BaseException as error:
            ended.append(error)

    loops = [iter(consumer), consumer.batches(), consumer.batches()]
    threads = [threading.Thread(target=loop, args=(each,)) for each in loops]
    for thread in threads:
        thread.start()
    while len(consumer.assignment()) < 4:
        threading.Event().wait(0.01)
    consumer.close()
    for thread in threads:
        thread.join(30)
    assert ended == [[], [], []]


def test_loops_end_when_another_task_stops_the_consumer(node: Served) -> None:
    node.create_topic("tasks", 4)

    async def main(how: str) -> None:
        consumer = await Consumer("tasks", group_id="tasks", **settings(node)).start()

        async def loop() -> list[object]:
            return [each async for each in getattr(consumer, how)()]

        task = asyncio.ensure_future(loop())
        await eventually_async(lambda: len(consumer.assignment()) == 4)
        await consumer.stop()
        async with asyncio.timeout(30):
            assert await task == []

    for how in ("__aiter__", "batches"):
        asyncio.run(main(how))


def test_the_current_event_during_a_rebalance_is_committed_on_close(node: Served) -> None:
    node.create_topic("at-hand", 2)
    send(node, "at-hand", 1, 2, partition=0)
    send(node, "at-hand", 1, 2, partition=1)
    options = settings(node, partition_assignment_strategy="range", group_id="at-hand")

    async def main() -> None:
        async with Consumer("at-hand", **options) as consumer:
            async for event in consumer:
                name = (event.topic, event.partition)
                other = await Consumer("at-hand", **options).start()
                await eventually_async(
                    lambda: not consumer.assignment()
                )  # the rebalance waits for us
                break
        assert (await other.committed(name))[name].offset == 1
        await other.stop()

    asyncio.run(main())


def test_a_cancelled_consumer_start_leaks_no_threads(node: Served) -> None:
    async def main() -> None:
        for pause in (0, 0.001, 0.003, 0.01, 0.02):
            consumer = Consumer(**settings(node))
            starting = asyncio.ensure_future(consumer.start())
            await asyncio.sleep(pause)
            if not starting.cancel():
                await consumer.stop()
        await eventually_async(lambda: threads_of_clients() <= before)

    before = threads_of_clients()
    asyncio.run(main())


def threads_of_clients() -> set[threading.Thread]:
    return {each for each in threading.enumerate() if each.name == "barnabas-consumer"}


@PROTOCOLS
@pytest.mark.parametrize("at_work", [True, False], ids=["at work", "waiting"])
def test_a_cancelled_loop_leaves_its_group_and_does_not_commit_an_unfinished_event(
    node: Served, protocol: str, at_work: bool
) -> None:
    topic = f"cancelled-loop-{protocol}-{at_work}"
    node.create_topic(topic)
    send(node, topic, 0, 1, 2, partition=0)
    before = threads_of_clients()

    async def loop(last: asyncio.Event) -> None:
        options = settings(node, group_id=topic, group_protocol=protocol)
        async with Consumer(topic, **options) as consumer:
            async for event in consumer:
                if event.offset == 2:
                    last.set()
                    if at_work:
                        await asyncio.Event().wait()

    async def main() -> None:
        last = asyncio.Event()
        task = asyncio.ensure_future(loop(last))
        await last.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert threads_of_clients() <= before
        assert asyncio.all_tasks() == {asyncio.current_task()}
        async with Admin(bootstrap_servers=node.bootstrap_servers) as admin:
            assert not (await admin.describe_consumer_groups([topic]))[topic].members
        async with Consumer(group_id=topic, **settings(node)) as next_one:
            assert (await next_one.committed((topic, 0)))[topic, 0].offset == (2 if at_work else 3)

    asyncio.run(main())


def test_an_admin_cancelled_during_a_call_is_closed_without_leaks(node: Served) -> None:
    proxy = LyingProxy(node.port, noise=at("ListGroups", lambda _: []))

    async def ask(admin: Admin) -> None:
        async with admin:
            await admin.list_groups()

    async def main() -> None:
        async with proxy.serving() as address:
            admin = Admin(bootstrap_servers=address)
            task = asyncio.ensure_future(ask(admin))
            await eventually_async(lambda: "ListGroups" in proxy.seen)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            # The proxy has tasks for as long as a connection is open.
            await eventually_async(lambda: asyncio.all_tasks() == {asyncio.current_task()})
            with pytest.raises(RuntimeError, match="not started"):
                await admin.list_groups()

    before = set(threading.enumerate())
    asyncio.run(main())
    eventually(lambda: set(threading.enumerate()) <= before)
