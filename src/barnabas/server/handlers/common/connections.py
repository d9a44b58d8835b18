"""Lists a broker's connections, for a request with the tag `CONNECTIONS`."""

from typing import TYPE_CHECKING, Final

import msgspec

from barnabas.wire.activity import CONNECTIONS, ClientConnection, Connections
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_log_dirs_response import DescribeLogDirsResponse
from barnabas.wire.private_tags import encode_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

MAX_LISTED: Final = 10_000
_MAX_NAME_CHARS: Final = 256
_MAX_FILTER_BYTES: Final = 1 << 20
#: A throttled client runs freely between its delays, for up to the quota's window of 11 s.
_THROTTLED_MS: Final = 12_000


async def connections_response(broker: Broker, wanted: bytes) -> DescribeLogDirsResponse:
    """List the connections of the client ids in `wanted`, starting with the busiest."""
    try:
        clients = msgspec.json.decode(wanted[:_MAX_FILTER_BYTES], type=set[str] | None)
    except ValueError:
        return DescribeLogDirsResponse(error_code=ErrorCode.INVALID_REQUEST)
    rows = []
    for listener in list(broker.quotas.listeners):
        async for each in broker.slices.each(list(listener.connections)):
            if clients is not None and each.client_id not in clients:
                continue
            now_ms, last = broker.clock.monotonic_ms(), each.throttle
            rows.append(
                ClientConnection(
                    broker.node_id,
                    listener.name,
                    *each.peer[:2],
                    each.principal.name[:_MAX_NAME_CHARS],
                    each.client_id[:_MAX_NAME_CHARS],
                    now_ms - each.opened_ns // 1_000_000,
                    each.received,
                    each.responses.sent,
                    last.quota if last and now_ms < last.until_ms + _THROTTLED_MS else None,
                )
            )
    rows.sort(key=lambda row: -row.bytes_in - row.bytes_out)
    found = Connections(rows[:MAX_LISTED], max(0, len(rows) - MAX_LISTED))
    response = DescribeLogDirsResponse()
    response.unknown_tags = encode_tag(CONNECTIONS, msgspec.json.encode(found))
    return response
