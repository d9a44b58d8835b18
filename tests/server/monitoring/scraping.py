"""Requests pages from the monitor of a simulated node."""

from tests.server.calm import Session
from tests.server.monitoring.http_client import Answer, get

PORT = 9404
ON = {"barnabas.metrics.listener": f":{PORT}"}


async def ask(s: Session, path: str) -> Answer:
    return await get(s.host.ports, s.node.host.address, PORT, path)
