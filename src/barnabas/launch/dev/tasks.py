"""Notices the connectors that have failed, and starts them again without stopping the others."""

import asyncio
import re
from urllib.parse import quote

from barnabas.host.net.http import HttpFailed, HttpRequest, exchange


def failed_connector(line: str) -> str | None:
    """The connector whose failure this line of the worker's log reports."""
    found = re.match(r"\S+ ERROR +connect: (?:Task \d+ of|Connector) (.+?) failed: ", line)
    return found[1] if found else None


async def restart_failed(host: str, port: int, name: str) -> bool:
    """Restart what has failed of a connector. Returns False if the worker does not have it."""
    path = f"/connectors/{quote(name, safe='')}/restart?includeTasks=true&onlyFailed=true"
    request = HttpRequest(False, host, port, "POST", path)
    try:
        response = await asyncio.to_thread(
            exchange, request, timeout_ms=5000, max_bytes=0, is_probe=True
        )
    except HttpFailed:
        return False
    return response.status < 300
