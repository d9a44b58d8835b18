"""Notices the connectors that have failed, and starts them again without stopping the others."""

import asyncio
import re
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from urllib.parse import quote


def failed_connector(line: str) -> str | None:
    """The connector whose failure this line of the worker's log reports."""
    found = re.match(r"\S+ ERROR +connect: (?:Task \d+ of|Connector) (.+?) failed: ", line)
    return found[1] if found else None


async def restart_failed(host: str, port: int, name: str) -> bool:
    """Restart what has failed of a connector. Returns False if the worker does not have it."""

    def post() -> bool:
        path = f"/connectors/{quote(name, safe='')}/restart?includeTasks=true&onlyFailed=true"
        with suppress(OSError, HTTPException), closing(HTTPConnection(host, port, 5)) as connection:
            connection.request("POST", path)
            return connection.getresponse().status < 300
        return False

    return await asyncio.to_thread(post)
