"""`ReadAhead`: decides when a follower fetches more records before the last ones are safe.

A follower's round has two parts: it fetches records, and then waits until they are safe on its disk.
Kafka's protocol puts them in turn, because the next fetch offset is the acknowledgement. With a leader
that knows the tag `SAFE_OFFSET`, they can overlap: the next Fetch is sent while the disk works, and
says how far the log is safe. The follower is never more than one response ahead.

The price is that the acknowledgement has to wait for the end of that Fetch. So such a Fetch never waits
for records. It is also sent only after a large response, and only if neither part is much shorter than the
other. The overlap saves at most the shorter part, and delays writes by up to the longer one.
"""

from collections.abc import Callable
from typing import Final

from barnabas.client.connection import Connection
from barnabas.server.datapath.replicas.following import Appends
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
        self.large_bytes = LARGE_BYTES
        #: The last durations of a large round's two parts.
        self._fetch_ns = self._disk_ns = 0
        self._supported = False

    async def ask_leader(self) -> None:
        """Find out whether the leader knows the tag. Raises `ClientError`."""
        request = ApiVersionsRequest("barnabas", "follower")
        request.unknown_tags = encode_tag(SAFE_OFFSET)
        response = await self.connection.request(request, ApiVersionsResponse)
        self._supported = find_tag(response.unknown_tags, SAFE_OFFSET) is not None

    def measure(self, began_ns: int, appends: Appends) -> None:
        """Note a large response that was requested at `began_ns`, and has just been appended."""
        appended_ns = self._now_ns()
        self._fetch_ns = appended_ns - began_ns

        def became_safe() -> None:
            self._disk_ns = self._now_ns() - appended_ns

        if appends.left:
            appends.when_safe(became_safe)

    def pays(self) -> bool:
        """Whether to read ahead after the large response that was last measured."""
        return self._supported and self._fetch_ns // 2 <= self._disk_ns <= 8 * self._fetch_ns
