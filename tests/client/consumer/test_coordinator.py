"""Connections to a group's coordinator: none is left behind."""

import asyncio
from contextlib import suppress

from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.errors import CannotConnect
from barnabas.host import open_ports
from barnabas.testing import Broker


def test_concurrent_coordinator_lookups_share_one_connection() -> None:
    async def main(host: str, port: int) -> None:
        ports = open_ports(asyncio.get_running_loop())
        async with Cluster(ports, [(host, port)]) as cluster:
            coordinator = Coordinator(cluster, "g")
            first, second = await asyncio.gather(coordinator.find(), coordinator.find())
            assert first is second
            for_joins = await asyncio.gather(coordinator.waiting(), coordinator.waiting())
            coordinator.forget()
            assert all(each.closed for each in (first, *for_joins))
        ports.close()

    with Broker() as broker:
        host, port = broker.bootstrap_servers.rsplit(":", 1)
        asyncio.run(main(host, int(port)))


def test_closing_a_client_closes_its_connections_at_any_stage_of_opening() -> None:
    async def main(host: str, port: int) -> None:
        ports = open_ports(asyncio.get_running_loop())
        async with Cluster(ports, [(host, port)]) as cluster:
            forgotten, opening = await cluster.own_connection(host, port), []
            for _ in range(10):
                await asyncio.sleep(0)
                opening.append(asyncio.ensure_future(cluster.own_connection(host, port)))
        results = await asyncio.gather(*opening, return_exceptions=True)
        ports.close()
        assert all(isinstance(each, CannotConnect) or each.closed for each in (forgotten, *results))

    with Broker() as broker:
        host, port = broker.bootstrap_servers.rsplit(":", 1)
        asyncio.run(main(host, int(port)))


def test_a_cancelled_coordinator_lookup_closes_its_connection() -> None:
    async def main() -> None:
        asked, gone = asyncio.Event(), asyncio.Event()

        async def never_answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readexactly(4)
            asked.set()
            with suppress(ConnectionError):
                await reader.read()
            writer.close()
            gone.set()

        ports = open_ports(asyncio.get_running_loop())
        async with await asyncio.start_server(never_answer, "127.0.0.1", 0) as server:
            host, port = server.sockets[0].getsockname()
            task = asyncio.ensure_future(Connection.open(ports, ClientConfig(), host, port))
            await asked.wait()
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await gone.wait()
        ports.close()

    asyncio.run(main())
