"""The endpoint that a user would write with FastAPI and confluent-kafka: the gateway's peer.

It answers when the records are acknowledged. The variable BOOTSTRAP has the node's address.
"""

import asyncio
import gzip
import json
import os
from datetime import UTC, datetime
from threading import Thread
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from fastapi import FastAPI, Request, Response
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

app = FastAPI()
SETTINGS = {"bootstrap.servers": os.environ["BOOTSTRAP"], "enable.idempotence": True}
producer = Producer(SETTINGS)
logs_producer = Producer(SETTINGS | {"compression.type": "gzip", "compression.level": 1})


def _poll(client: Producer) -> None:
    while True:
        client.poll(0.1)


for _each in (producer, logs_producer):
    Thread(target=_poll, args=(_each,), daemon=True).start()


async def store(client: Producer, topic: str, values: list[bytes]) -> None:
    """Wait until all values are acknowledged."""
    loop, left = asyncio.get_running_loop(), len(values)
    done: asyncio.Future[None] = loop.create_future()

    def delivered(error: KafkaError | None, _message: Message) -> None:
        nonlocal left
        left -= 1
        if error:
            loop.call_soon_threadsafe(done.set_exception, KafkaException(error))
        elif not left:
            loop.call_soon_threadsafe(done.set_result, None)

    for value in values:
        client.produce(topic, value, on_delivery=delivered)
    await done


@app.post("/topics/{topic}/raw")
async def raw(topic: str, request: Request) -> dict[str, int]:
    """One record, or checked JSON Lines."""
    values = [await request.body()]
    if request.headers["content-type"] == "application/x-ndjson":
        values = values[0].splitlines()
        for line in values:
            json.loads(line)
    await store(producer, topic, values)
    return {"records": len(values)}


def _plain(pairs: Any) -> dict[str, Any]:
    return {each.key: getattr(each.value, each.value.WhichOneof("value")) for each in pairs}


@app.post("/v1/logs")
async def logs(request: Request) -> Response:
    """One flat record for each log."""
    values, body = [], gzip.decompress(await request.body())
    for sender in ExportLogsServiceRequest.FromString(body).resource_logs:
        resource = _plain(sender.resource.attributes)
        for scope in sender.scope_logs:
            rows = (
                {
                    "time": datetime.fromtimestamp(log.time_unix_nano / 1e9, UTC).isoformat(),
                    "service": resource["service.name"],
                    "severity": log.severity_text,
                    "severity_number": log.severity_number,
                    "body": log.body.string_value,
                    "trace_id": log.trace_id.hex(),
                    "span_id": log.span_id.hex(),
                    "scope": scope.scope.name,
                    "attributes": _plain(log.attributes),
                    "resource": resource,
                }
                for log in scope.log_records
            )
            values += [json.dumps(each).encode() for each in rows]
    await store(logs_producer, "logs", values)
    return Response(media_type="application/x-protobuf")
