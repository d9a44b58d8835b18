"""Starts a failed connector again, without stopping the others."""

import asyncio
from base64 import b64encode
from urllib.parse import quote

from barnabas.host.net.http import HttpFailed, HttpRequest, exchange


async def restart_failed(host: str, port: int, name: str, login: str | None) -> bool:
    """Restart what has failed of a connector. Returns False if the worker does not have it."""
    path = f"/connectors/{quote(name, safe='')}/restart?includeTasks=true&onlyFailed=true"
    headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}"} if login else {}
    request = HttpRequest(False, host, port, "POST", path, headers)
    try:
        response = await asyncio.to_thread(
            exchange, request, timeout_ms=5000, max_bytes=0, is_probe=True
        )
    except HttpFailed:
        return False
    return response.status < 300
