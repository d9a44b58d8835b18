"""Turns a request of OpenTelemetry's logs (OTLP) into one flat dict for each log.

The request is in Protobuf, or in OTLP's JSON. That is not Protobuf's own JSON: ids are in hex, which
Google's parser would take for base64. So each encoding has its own reader, and both give equal rows.

A sender drops its whole batch if it is refused, so one odd log must not fail the others. Bytes that
are not UTF-8 become U+FFFD, and what is nested deeper than `MAX_DEPTH` becomes the text `TOO_DEEP`.
"""

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from barnabas.serialization.library import library
from barnabas.serialization.protobuf_repair import repaired
from barnabas.wire.errors import ProtocolError

MAX_LOGS: Final = 100_000
MAX_REPEATED_BYTES: Final = 64 << 20
"""Each row repeats its resource, so a small request could become a huge result."""
MAX_OBJECTS: Final = 1_000_000
MAX_DEPTH: Final = 24
TOO_DEEP: Final = "(nested too deeply)"
_WRONG_TYPE: Final = "a field has the wrong type or size"
_TYPE_ERRORS: Final = (TypeError, AttributeError, ArithmeticError, RecursionError)
_SEVERITIES: Final = [
    f"{name}{step}"
    for name in ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
    for step in ("", 2, 3, 4)
]
_NOT_FINITE: Final = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}
_Row = dict[str, Any]


class TooManyLogs(ValueError):
    """A request is past one of the limits."""


class _Scope(NamedTuple):
    """The logs of one scope, each as a tuple of the fields that `flattened` names."""

    resource: _Row
    name: str | None
    size: int
    logs: Iterator[tuple[Any, ...]]


def otlp_logs(data: bytes | None) -> list[dict[str, Any]]:
    """Return the logs in a record that an OpenTelemetry Collector has written, as flat dicts.

    Each has `time`, `service`, `severity`, `severity_number`, `body`, `trace_id`, `span_id`,
    `event_name`, `scope`, `attributes` and `resource`, as the gateway stores them. Use it with
    Streams' `flat_map_values`. Bytes that are not UTF-8 become U+FFFD, and a value that is nested
    over 24 deep is cut.

    Args:
        data: A record's value, in the encoding `otlp_proto` or `otlp_json`. The first needs the extra
            `otlp`.

    Raises:
        ValueError: The data is not OTLP's logs, or has over 100,000 of them.

    Example:
        data = b'{"resourceLogs": [{"scopeLogs": [{"logRecords": [{"severityNumber": 17}]}]}]}'
        assert [log["severity"] for log in otlp_logs(data)] == ["ERROR"]
    """
    return list(flattened(data, data.startswith(b"{"), 0)) if data else []


def flattened(
    data: bytes, is_json: bool, arrival_ns: int, rejected: list[str] | None = None
) -> Iterator[_Row]:
    """Yield each log. One without a time gets `arrival_ns`, or None if that is 0.

    Raises `ValueError`. With `rejected`, a log that has a malformed field is left out instead, and
    the reason is appended to that list.
    """
    # Parsing takes about 100 bytes of memory for each object. So first estimate their number, by
    # counting the bytes with which objects begin.
    if is_json:
        objects = max(data.count(b"{"), data.count(b"["))
    else:
        objects = max(data.count(b"\x12"), data.count(b"\n") // 4)
    if objects > MAX_OBJECTS:
        raise TooManyLogs(f"it has over {MAX_OBJECTS:,} objects")
    count = repeated = 0
    try:
        scopes = _from_json(data, rejected) if is_json else _from_protobuf(data)
        for resource, scope, more, logs in scopes:
            count += more
            repeated += more * len(msgspec.json.encode((resource, scope)))
            if count > MAX_LOGS or repeated > MAX_REPEATED_BYTES:
                most = f"{MAX_LOGS:,} logs, or {MAX_REPEATED_BYTES >> 20} MiB of their resources"
                raise TooManyLogs(f"it has over {most}")
            service = resource.get("service.name")
            for time, text, number, body, trace, span, event, attributes in logs:
                yield {
                    "time": _time(time or arrival_ns),
                    "service": service,
                    "severity": text or (_SEVERITIES[number - 1] if 0 < number <= 24 else None),
                    "severity_number": number or None,
                    "body": body,
                    "trace_id": trace if trace.strip("0") else None,
                    "span_id": span if span.strip("0") else None,
                    "event_name": event or None,
                    "scope": scope or None,
                    "attributes": attributes,
                    "resource": resource.copy(),
                }
    except _TYPE_ERRORS:
        raise ValueError(_WRONG_TYPE) from None


def _time(nanos: int) -> str | None:
    return f"{_second(nanos // 10**9)}.{nanos % 10**9:09}Z" if nanos else None


@lru_cache(maxsize=256)
def _second(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat()[:19]


def _real(number: float) -> float | str:
    return number if math.isfinite(number) else _NOT_FINITE[str(number)]


def _from_protobuf(data: bytes) -> Iterator[_Scope]:
    message = library("opentelemetry.proto.logs.v1.logs_pb2", "otlp").LogsData
    errors = library("google.protobuf.message", "otlp").DecodeError, ValueError
    try:
        request = message.FromString(data)
    except errors as error:
        try:
            request = message.FromString(bytes(repaired(memoryview(data), message.DESCRIPTOR)))
        except (*errors, ProtocolError):
            raise ValueError(str(error)) from None
    for part in request.resource_logs:
        resource = _pairs(part.resource.attributes, 0)
        for each in part.scope_logs:
            yield _Scope(
                resource, each.scope.name, len(each.log_records), map(_log, each.log_records)
            )


def _log(log: Any) -> tuple[Any, ...]:
    time = log.time_unix_nano or log.observed_time_unix_nano
    severity = log.severity_text, log.severity_number
    ids = log.trace_id.hex(), log.span_id.hex()
    return time, *severity, _value(log.body, 0), *ids, log.event_name, _pairs(log.attributes, 0)


def _pairs(pairs: Sequence[Any], depth: int) -> _Row:
    return {each.key: _value(each.value, depth) for each in pairs}


def _value(value: Any, depth: int) -> object:
    if text := value.string_value:
        return text
    found = getattr(value, kind) if (kind := value.WhichOneof("value")) else None
    if kind == "array_value":
        items = value.array_value.values
        return [_value(each, depth + 1) if depth < MAX_DEPTH else TOO_DEEP for each in items]
    if kind == "kvlist_value":
        return _pairs(value.kvlist_value.values, depth + 1) if depth < MAX_DEPTH else TOO_DEEP
    if isinstance(found, bytes):
        return b64encode(found).decode()
    return _real(found) if isinstance(found, float) else found


def _from_json(data: bytes, rejected: list[str] | None) -> Iterator[_Scope]:
    try:
        request = msgspec.json.decode(data or b"{}")
    except ValueError:
        try:
            request = json.loads(data)
        except UnicodeDecodeError:
            request = json.loads(data.decode("utf-8-sig", "replace"))
        # JavaScript writes half of a surrogate pair where it has cut a text.
        text = json.dumps(request, ensure_ascii=False).encode("utf-16", "surrogatepass")
        request = json.loads(text.decode("utf-16", "replace"))
    if request and "resourceLogs" not in request:
        raise ValueError("it has no field resourceLogs")
    for part in request.get("resourceLogs") or ():
        resource = _json_pairs((part.get("resource") or {}).get("attributes"), 0)
        for each in _listed(part, "scopeLogs"):
            name, logs = (each.get("scope") or {}).get("name"), _listed(each, "logRecords")
            yield _Scope(resource, name, len(logs), _json_logs(logs, rejected))


def _json_logs(logs: Iterable[_Row], rejected: list[str] | None) -> Iterator[tuple[Any, ...]]:
    for log in logs:
        try:
            yield _json_log(log)
        except (ValueError, *_TYPE_ERRORS) as error:
            if rejected is None:
                raise
            rejected.append(str(error)[:200] if isinstance(error, ValueError) else _WRONG_TYPE)


def _listed(holder: _Row, name: str) -> Sequence[Any]:
    """Return the list `holder[name]`, or an empty one.

    OTLP says to ignore unknown fields. But if this list is missing and another has items, the name
    is probably misspelled. That raises `ValueError`, so that no logs are silently lost.
    """
    for other, found in () if holder.get(name) else holder.items():
        if found and isinstance(found, list):
            raise ValueError(f"it has the field {other[:40]!r} in place of {name}")
    return holder.get(name) or ()


def _json_log(log: _Row) -> tuple[Any, ...]:
    get = log.get
    time = _whole(get("timeUnixNano") or 0) or _whole(get("observedTimeUnixNano") or 0)
    if not 0 <= time < 2**64:
        raise ValueError(f"the time {time} is out of range")
    number = get("severityNumber") or 0
    if isinstance(number, str) and number.startswith("SEVERITY_NUMBER_"):
        number = ["UNSPECIFIED", *_SEVERITIES].index(number.removeprefix("SEVERITY_NUMBER_"))
    severity, body = (get("severityText"), _whole(number)), _json_value(get("body"), 0)
    ids = _id(get("traceId") or "", 16), _id(get("spanId") or "", 8)
    return time, *severity, body, *ids, get("eventName"), _json_pairs(get("attributes"), 0)


def _id(text: str, size: int) -> str:
    """Some senders write base64, as Protobuf's JSON does. A malformed id is kept as it is."""
    with suppress(ValueError):
        if (
            len(text) == (size + 2) // 3 * 4
            and len(found := b64decode(text, validate=True)) == size
        ):
            return found.hex()
        return bytes.fromhex(text).hex()
    return text


def _whole(number: Any) -> int:
    if isinstance(number, float) and not number.is_integer():
        raise ValueError(f"{number} is not an integer")
    return int(number)


def _json_pairs(pairs: Any, depth: int) -> _Row:
    return {str(each.get("key", "")): _json_value(each.get("value"), depth) for each in pairs or ()}


def _json_value(value: Any, depth: int) -> object:
    for kind, found in (value or {}).items():
        if found is None:
            continue
        if kind in ("stringValue", "boolValue", "bytesValue"):
            return found
        if kind == "intValue":
            return _whole(found)
        if kind == "doubleValue":
            return _real(float(found))
        if kind == "arrayValue":
            items = found.get("values") or ()
            return [_json_value(e, depth + 1) if depth < MAX_DEPTH else TOO_DEEP for e in items]
        if kind == "kvlistValue":
            return _json_pairs(found.get("values"), depth + 1) if depth < MAX_DEPTH else TOO_DEEP
    return None
