"""Gives a test's broker the topics, queues and event stores of an application's file."""

import asyncio
from contextlib import closing

from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.host import open_ports
from barnabas.host.background import LoopThread
from barnabas.operations.apply.application import read_application
from barnabas.operations.apply.execution import Applier


def apply_file(path: str, bootstrap_servers: str) -> None:
    """Apply the file to one node, without the sections for other services. Raises `Failure`."""
    # `groups` is included, because a queue's attempts and delays may be given there.
    spec = read_application(path, sections=("topics", "queues", "event_stores", "groups")).spec
    spec.fit_one_node()
    addresses, config, _ = admin_settings({"bootstrap.servers": bootstrap_servers}, {})

    async def apply() -> None:
        with closing(open_ports(asyncio.get_running_loop())) as ports:
            async with Cluster(ports, addresses, config) as cluster:
                applier = Applier(cluster, spec, is_alone=True)
                await applier.execute(await applier.prepare(lambda _: None))

    # The test's thread may have an event loop of its own.
    thread = LoopThread("barnabas-apply")
    try:
        asyncio.run_coroutine_threadsafe(apply(), thread.loop).result()
    finally:
        thread.stop()
