"""Receives OpenTelemetry's logs by OTLP over HTTP, and stores each as one flat JSON record.

A record has the time of its arrival, because senders' clocks are wrong: a broker refuses a time in the
future, and retention soon deletes an old one. The log's own time is in its value. There is no key, so
that a busy service does not fill one partition.
"""

from functools import partial
from typing import Final

import msgspec

from barnabas.gateway.bodies import Body
from barnabas.gateway.errors import PASSING, Refusal
from barnabas.gateway.messages import Reply, Request
from barnabas.gateway.producing import NewRecord, Producers
from barnabas.host.clock import wall_ms
from barnabas.serialization.otlp import TooManyLogs, flattened
from barnabas.web.refusals import RefusalLog

_PROTOBUF: Final = "application/x-protobuf"
_JSON: Final = "application/json"


async def export(
    request: Request, body: Body, producers: Producers, topic: str, refusals: RefusalLog
) -> Reply:
    """Store the logs of one `ExportLogsServiceRequest`. Raises `Refusal`."""
    if request.media_type not in (_PROTOBUF, _JSON):
        raise Refusal(415, f"The Content-Type must be {_PROTOBUF} or {_JSON}.")
    is_json = request.media_type == _JSON
    rejected: list[str] = []
    records = await body.converted(partial(_records, await body.read(), is_json, rejected))
    if records:
        body.hold_records(len(records), sum(len(each.value or b"") for each in records))
        try:
            stored = await producers.store(topic, records, "logs", request.waited_ms)
        except Refusal as refusal:
            # An SDK drops its logs on a 404, but the topic may be about to be created.
            raise (Refusal(PASSING, str(refusal)) if refusal.status == 404 else refusal) from None
        if (worst := stored.worst()) and worst.status in (403, PASSING):
            raise worst
        rejected += [str(worst)] * len(stored.failures)
    result: dict[str, object] = {}
    if rejected:
        refusals.note(
            request.scope, 200, f"{len(rejected):,} of its logs are left out: {rejected[-1]}"
        )
        counted = {"rejectedLogRecords": str(len(rejected)), "errorMessage": rejected[-1]}
        result = {"partialSuccess": counted}
    if is_json:
        return Reply(200, msgspec.json.encode(result))
    from google.protobuf.json_format import ParseDict
    from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceResponse

    response = ParseDict(result, ExportLogsServiceResponse())
    return Reply(200, response.SerializeToString(), _PROTOBUF.encode())


def _records(data: bytes, is_json: bool, rejected: list[str]) -> list[NewRecord]:
    """Convert the logs, and append to `rejected` why each malformed one is left out."""
    encode, rows = msgspec.json.encode, flattened(data, is_json, wall_ms() * 10**6, rejected)
    try:
        records = [NewRecord(encode(row)) for row in rows]
        if rejected and not records:
            raise ValueError(rejected[0])
    except TooManyLogs as error:
        raise Refusal(413, f"The request is refused: {error}.") from None
    except ValueError as error:
        raise Refusal(400, f"The body is not OTLP's logs: {error}.") from None
    return records


def error_reply(request: Request, refusal: Refusal) -> Reply:
    """A `google.rpc.Status` in the request's encoding."""
    message = str(refusal).encode(errors="backslashreplace").decode()
    if request.media_type != _PROTOBUF:
        return Reply(refusal.status, msgspec.json.encode({"message": message}))
    from google.rpc.status_pb2 import Status

    return Reply(refusal.status, Status(message=message).SerializeToString(), _PROTOBUF.encode())
