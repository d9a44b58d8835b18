"""Simulates the crash of a client."""

import asyncio

from barnabas import sync
from barnabas.client.cluster import Cluster
from barnabas.client.consumer.api import Consumer
from barnabas.client.consumer.running import ConsumerRuntime
from barnabas.client.producer import blocking


def kill(client: Consumer | sync.Consumer | sync.Producer) -> None:
    """End a Barnabas client as `kill -9` would: its connections close without notice.

    It does not commit, leave its group or abort its transaction. Later calls of `close` and `stop`
    do nothing.

    Args:
        client: A consumer or a blocking producer. `barnabas.Producer` is not supported, because it
            runs on the application's event loop.

    Example:
        consumer = sync.Consumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "g"})
        kill(consumer)
    """
    if isinstance(client, sync.Producer):
        engine, client._engine, client._closed = client._engine, None, True
        if engine is not None:
            blocking._engines.pop(engine, None)
            engine._thread.call(_die(engine.cluster))
            engine._ports.close()
            engine._thread.stop()
            engine.callbacks.close()
        return
    running: ConsumerRuntime | None = client._running
    client._running = None
    if running is not None:
        client._registered.closed()
        running.thread.call(running.engine.abandon())
        running.ports.close()
        running.thread.stop()


async def _die(cluster: Cluster) -> None:
    await cluster.close()
    rest = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
    for task in rest:
        task.cancel()
    await asyncio.gather(*rest, return_exceptions=True)
