"""`ReadAhead`: decides when a follower fetches more records before the last ones are safe.

A follower's round has two parts: it fetches records, and then waits until they are safe on its disk.
Kafka's protocol puts them in turn, because the next fetch offset is the acknowledgement. With a leader
that knows the tag `SAFE_OFFSET`, they can overlap: the next Fetch is sent while the disk works, and
says how far the log is safe. The follower is never more than one response ahead.

The price is that the acknowledgement has to wait for the end of that Fetch. So such a Fetch never waits
for records. It is also sent only after a large response, and only if neither part is much shorter than the
other. The overlap saves at most the shorter part, and delays writes by up to the longer one.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from barnabas.client.connection import Connection
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.private_tags import SAFE_OFFSET, encode_tag, find_tag

LARGE_BYTES: Final = 256 * 1024
"""A smaller response takes less time to fetch than a further request costs."""


class ReadAhead:
    """The choice for one connection to a leader."""

    def __init__(self, connection: Connection, now_ns: Callable[[], int]) -> None:
        self.connection = connection
        self._now_ns = now_ns
        #: Whether the last response was large, and the last durations of a large round's two parts.
        self._large = False
        self._fetch_ns = self._disk_ns = 0
        self._supported: bool | None = None

    def measure(self, nbytes: int, began_ns: int, safe: asyncio.Future[None]) -> None:
        """Note a response that was requested at `began_ns`, and has just been appended."""
        self._large = nbytes >= LARGE_BYTES
        if not self._large:
            return
        appended_ns = self._now_ns()
        self._fetch_ns = appended_ns - began_ns

        def became_safe(_: object) -> None:
            self._disk_ns = self._now_ns() - appended_ns

        safe.add_done_callback(became_safe)

    async def pays(self) -> bool:
        """Whether to read ahead after the last response. Raises `ClientError`."""
        if not (self._large and self._fetch_ns // 2 <= self._disk_ns <= 8 * self._fetch_ns):
            return False
        if self._supported is None:
            request = ApiVersionsRequest("barnabas", "follower")
            request.unknown_tags = encode_tag(SAFE_OFFSET)
            response = await self.connection.request(request, ApiVersionsResponse)
            self._supported = find_tag(response.unknown_tags, SAFE_OFFSET) is not None
        return self._supported
