"""Version 2 of the API of Confluent's REST Proxy: producing, and the listings.

Records may also have Strimzi's `headers` and `timestamp`, and its format `text`. All are converted
before any is sent. The status is 200 only if all were stored, because clients look at nothing else.
"""

import re
from base64 import b64decode
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, Final

import msgspec

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.topic_pages import PartitionDescription
from barnabas.client.errors import is_denial
from barnabas.gateway import limits
from barnabas.gateway.bodies import Body, check_count
from barnabas.gateway.clients import Clients
from barnabas.gateway.errors import PASSING, Refusal, no_partition
from barnabas.gateway.messages import Reply, Request
from barnabas.gateway.producing import NewRecord
from barnabas.gateway.schemas import KINDS
from barnabas.serialization.base import Context
from barnabas.serialization.registry.from_json import padded

MEDIA_TYPE: Final = b"application/vnd.kafka.v2+json"
_FORMAT: Final = re.compile(
    r"application/vnd\.kafka\.(?:(json|binary|text|avro|jsonschema|protobuf)\.)?v2\+json"
)
_NULL: Final = msgspec.Raw(b"null")
_Index = Annotated[int, msgspec.Meta(ge=0, lt=2**31)]
_Quoted = Annotated[str, msgspec.Meta(pattern=r"^[0-9]{1,9}\Z")]
"""The proxy also takes a number in quotes, as scripts that fill a template write it."""
_ESCAPES: Final = re.compile(rb"(\\\\|\\ud[89ab]..\\ud[c-f]..)|\\ud[89a-f]..", re.IGNORECASE)
"""A backslash or a surrogate pair in the first group, or else half of a pair."""
_Encode = Callable[[bytes], bytes]
_FindEncoder = Callable[[Context, str, str | int], Awaitable[tuple[int, _Encode]]]


class _Header(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    key: str
    value: bytes | None = None


class _Record(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """Unknown fields are refused, since a misspelled `value` would be a tombstone."""

    key: msgspec.Raw = _NULL
    value: msgspec.Raw = _NULL
    partition: _Index | _Quoted | None = None
    timestamp: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] | None = None
    headers: list[_Header] | None = None


class _Produce(msgspec.Struct, forbid_unknown_fields=True):
    records: Annotated[list[_Record], msgspec.Meta(min_length=1)]
    key_schema: str | None = None
    key_schema_id: _Index | _Quoted | None = None
    value_schema: str | None = None
    value_schema_id: _Index | _Quoted | None = None


class _Offset(msgspec.Struct, gc=False):
    partition: int | None
    offset: int | None
    error_code: int | None
    error: str | None


_DECODE: Final = msgspec.json.Decoder(_Produce).decode
_TEXT: Final = msgspec.json.Decoder(str).decode
_PLAIN: Final[dict[str, _Encode]] = {
    "json": lambda text: msgspec.json.format(text, indent=-1),
    "binary": lambda text: b64decode(padded(_TEXT(text).replace("\n", "")), validate=True),
    "text": lambda text: _TEXT(text).encode(),
}


async def produce(
    request: Request, body: Body, clients: Clients, topic: str, partition: int | None
) -> Reply:
    """Store the request's records. Raises `Refusal`."""
    if (named := _FORMAT.fullmatch(request.media_type)) is None:
        raise Refusal(
            415,
            "The Content-Type must be application/vnd.kafka.FORMAT.v2+json, with json, binary, text, "
            f"avro, jsonschema or protobuf. To store the body as it is, post to /topics/{topic}/raw.",
        )
    encoder = partial(clients.encoders.encoder, request)
    records, ids = await _read(body, encoder, named[1] or "binary", topic, partition)
    stored = await clients.producers.store(topic, records, waited_ms=request.waited_ms)
    offsets = [
        _Offset(None, None, failure.code, str(failure))
        if (failure := stored.failures.get(at))
        else _Offset(*stored.deliveries[at].result()[1:3], None, None)
        for at in range(len(records))
    ]
    result = {
        "offsets": offsets,
        **{f"{part}_schema_id": ids.get(part) for part in ("key", "value")},
    }
    worst = stored.worst()
    status = 200 if worst is None else worst.status if worst.status in (403, PASSING) else 422
    return Reply(status, msgspec.json.encode(result), MEDIA_TYPE)


async def _read(
    body: Body, encoder: _FindEncoder, form: str, topic: str, partition: int | None
) -> tuple[list[NewRecord], dict[str, int]]:
    """Return the body's records, and the ids of their schemas."""
    given = await body.converted(partial(_parsed, await body.read_text()))
    # A header takes about as much memory as a record.
    count = len(given.records) + sum(len(each.headers or ()) for each in given.records)
    body.hold(count * limits.RECORD_BYTES)
    if form in KINDS:
        ids, encodes = await _encodes(given, encoder, form, topic)
        work = partial(_records, given, partition, *encodes)
        records = await body.converted(work, is_slow=True)
    else:
        # The proxy ignores a schema that comes with these formats.
        ids, work = {}, partial(_records, given, partition, _PLAIN[form], _PLAIN[form])
        records = await body.converted(work)
    size = sum(len(each.value or b"") + len(each.key or b"") for each in records)
    size += sum(len(name) + len(value or b"") for each in records for name, value in each.headers)
    body.hold_records(count, size)
    return records, ids


def _parsed(text: bytes) -> _Produce:
    if text.count(b"{") > limits.OBJECTS:
        raise Refusal(413, f"A request may have {limits.OBJECTS:,} JSON objects. Send several.")
    try:
        given = _decoded(text)
    except msgspec.ValidationError as error:
        advice = 'The body is {"records": [{"value": …}]}. Post any other to /topics/T/raw.'
        raise Refusal(422, f"{error}. {advice}") from None
    except (ValueError, RecursionError) as error:
        raise Refusal(400, f"The body is not JSON: {error}") from None
    check_count(len(given.records))
    return given


def _decoded(text: bytes) -> _Produce:
    try:
        return _DECODE(text)
    except msgspec.DecodeError:
        # JavaScript writes half of a surrogate pair where it has cut a text.
        if text.count(b"\\") > limits.OBJECTS:
            raise
        return _DECODE(_ESCAPES.sub(lambda found: found[1] or b"\\ufffd", text))


async def _encodes(
    given: _Produce, encoder: _FindEncoder, form: str, topic: str
) -> tuple[dict[str, int], list[_Encode]]:
    """Return the ids of the schemas, and the encoders of keys and of values."""
    ids, made = dict[str, int](), []
    for context, code in ((Context(topic, "key"), 42201), (Context(topic, "value"), 42202)):
        part = context.part
        schema = int(getattr(given, f"{part}_schema_id") or 0) or getattr(given, f"{part}_schema")
        if schema is not None:
            ids[part], encode = await encoder(context, form, schema)
        elif any(getattr(each, part) != _NULL for each in given.records):
            raise Refusal(422, f"The {part}s need {part}_schema or {part}_schema_id.", code)
        made.append(bytes if schema is None else encode)
    return ids, made


def _records(
    given: _Produce, partition: int | None, key: _Encode, value: _Encode
) -> list[NewRecord]:
    records: list[NewRecord] = []
    try:
        for each in given.records:
            part = "key"
            name = None if each.key == _NULL else key(bytes(each.key))
            part = "value"
            content = None if each.value == _NULL else value(bytes(each.value))
            headers = tuple((one.key, one.value) for one in each.headers or ())
            place = partition if each.partition is None else int(each.partition)
            records.append(NewRecord(content, name, place, each.timestamp, headers))
    except (ValueError, RecursionError) as error:
        text = f"The {part} of record {len(records) + 1} does not fit the format, so nothing was stored"
        raise Refusal(422, f"{text}: {error}", 42205) from None
    return records


async def listing(admin: Admin, steps: list[str]) -> object:
    """Answer a GET of `/brokers`, or of a path below `/topics`. Raises `Refusal` or a client's error."""
    if steps == ["brokers"]:
        return {"brokers": sorted(each.id for each in (await admin.describe_cluster()).brokers)}
    if steps == ["topics"]:
        return sorted(await admin.list_topics())
    topic = steps[1]
    partitions = (await admin.describe_topics([topic]))[topic].partitions
    if len(steps) <= 3:
        listed = list(map(_partition, partitions))
        if len(steps) == 3:
            return listed
        return {"name": topic, "configs": await _configs(admin, topic), "partitions": listed}
    if (number := int(steps[3])) >= len(partitions):
        raise no_partition(topic, number)
    if len(steps) == 4:
        return _partition(partitions[number])
    ends = {"beginning_offset": OffsetSpec.EARLIEST, "end_offset": OffsetSpec.LATEST}
    name = topic, number
    return {n: (await admin.list_offsets({name: at}))[name].offset for n, at in ends.items()}


def _partition(found: PartitionDescription) -> dict[str, object]:
    replicas = [
        {"broker": each, "leader": each == found.leader, "in_sync": each in found.isr}
        for each in found.replicas
    ]
    return {"partition": found.partition, "leader": found.leader, "replicas": replicas}


async def _configs(admin: Admin, topic: str) -> dict[str, str | None] | None:
    """Return None for a login that may see the topic, but not its configs."""
    resource = ConfigResource(ResourceType.TOPIC, topic)
    try:
        entries = (await admin.describe_configs([resource]))[resource]
    except AdminError as error:
        if is_denial(error.failures[resource]):
            return None
        raise
    return {name: each.value for name, each in entries.items()}
