"""The plain route, `POST /topics/T/raw`: the body is one record's value, or each of its parts is.

JSON Lines are split by their media type, and are checked. Any other body is split only if `?split=`
asks for it. That is for log shippers, which drop a batch that is refused, so its parts are stored
even if they are not UTF-8.
"""

import json
import re
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from barnabas.gateway import limits
from barnabas.gateway.bodies import Body, check_count
from barnabas.gateway.errors import Refusal
from barnabas.gateway.kept_headers import kept_headers
from barnabas.gateway.messages import Reply, Request
from barnabas.gateway.producing import NewRecord, Producers

_LINE_TYPES: Final = frozenset(
    f"application/{prefix}{name}"
    for prefix in ("", "x-")
    for name in ("ndjson", "jsonl", "jsonlines", "json-lines")
)
_CHECK: Final = msgspec.json.Decoder(msgspec.Raw).decode
_ITEMS: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode
_PARAMETERS: Final = ("key", "partition", "header", "keep_headers", "split")


async def produce(request: Request, body: Body, producers: Producers, topic: str) -> Reply:
    """Store the request's records. Raises `Refusal`."""
    parameters = request.parameters()
    key, headers, number = (
        parameters.one("key"),
        parameters.record_headers(),
        parameters.one("partition"),
    )
    if number is not None and not (number.isdigit() and len(number) < 10):
        raise Refusal(400, "The partition must be a number from 0.")
    partition = None if number is None else int(number)
    if patterns := parameters.text("keep_headers"):
        headers = (*headers, *kept_headers(request.scope["headers"], patterns))
    values, is_split = await values_of(request, body, parameters.text("split"))
    result: dict[str, object] = {"records": len(values)}
    if values:
        shared = len(key or b"") + sum(len(name) + len(value or b"") for name, value in headers)
        body.hold_records(len(values), sum(map(len, values)), shared)
        stored = await producers.store(
            topic,
            [NewRecord(v, key, partition, None, headers) for v in values],
            waited_ms=request.waited_ms,
        )
        if (worst := stored.worst()) and is_split:
            first = min(at for at, each in stored.failures.items() if each is worst) + 1
            counts = f"{len(stored.failures):,} of {len(values):,} records failed"
            raise Refusal(worst.status, f"{counts}. Record {first:,}: {worst}", worst.code)
        if worst:
            raise worst
        if not is_split:
            _, result["partition"], result["offset"], _ = stored.deliveries[0].result()
    if ignored := parameters.unknown(_PARAMETERS):
        result["ignored_parameters"] = ignored
    return Reply(200, msgspec.json.encode(result))


async def values_of(request: Request, body: Body, asked: str) -> tuple[list[bytes], bool]:
    """Return the body's values, and whether it was split. `asked` is the parameter `split`."""
    if asked and asked not in _SPLITS:
        raise Refusal(400, "The parameter split must be lines or array.")
    if not asked and request.media_type not in _LINE_TYPES:
        return [await body.read()], False
    split = _SPLITS.get(asked, _json_lines)
    return await body.converted(partial(split, await body.read_text(checked=not asked))), True


def _lines(text: bytes) -> list[bytes]:
    """Split at LF and CRLF, and leave out the empty lines. Raises `Refusal`."""
    if text.count(b"\n") > limits.OBJECTS:
        check_count(limits.OBJECTS)
    values = list(filter(None, text.replace(b"\r\n", b"\n").split(b"\n")))
    check_count(len(values))
    return values


def _items(text: bytes) -> list[bytes]:
    """Split a JSON array into its items, each exactly as it was written. Raises `Refusal`."""
    if text.count(b",") > 2 * limits.OBJECTS:
        raise Refusal(413, f"An array may have {2 * limits.OBJECTS:,} commas. Send several.")
    # As in JSON Lines, NaN and lone surrogates are accepted. The parser refuses them, so it gets
    # a copy in which valid text of the same length stands for them.
    valid = (
        re.sub(rb"\\u[dD]", rb"\\u0", text).replace(b"NaN", b"111").replace(b"Infinity", b"1" * 8)
    )
    try:
        items = _ITEMS(valid)
    except (ValueError, RecursionError) as error:
        advice = "For one value on each line, use split=lines."
        raise Refusal(400, f"The body is not a JSON array ({error}). {advice}") from None
    check_count(len(items))
    values, end = [], valid.index(b"[") + 1
    for item in items:
        start = valid.index(item, end)
        values.append(text[start : (end := start + len(item))])
    return values


_SPLITS: Final = {"lines": _lines, "array": _items}


def _json_lines(text: bytes) -> list[bytes]:
    """Split JSON Lines, and leave out the blank ones. Raises `Refusal`."""
    if max(text.count(b"\n"), text.count(b"\r")) > limits.OBJECTS:
        check_count(limits.OBJECTS)
    lines = [each.strip() for each in text.splitlines()]
    values = list(filter(None, lines))
    check_count(len(values))
    for number, line in enumerate(lines, 1):
        try:
            _CHECK(line or b"0")
        except (ValueError, RecursionError) as error:
            _refuse_unless_lenient(number, line, str(error), is_only=len(values) == 1)
    if len(values) == 1 and values[0].startswith(b"[{"):
        raise Refusal(400, "The body is a JSON array, not JSON Lines. Add ?split=array")
    return values


def _refuse_unless_lenient(number: int, line: bytes, reason: str, *, is_only: bool) -> None:
    # Accept what `json` can parse, because real senders write invalid JSON: Python writes NaN, and
    # JavaScript writes lone surrogates.
    with suppress(ValueError, RecursionError):
        if len(line) <= 1 << 20:
            json.loads(line)
            return
    advice = "Each line must be a whole value; jq -c . makes it so."
    if is_only and b"}{" in line:
        advice = "curl -d removes the line ends of a file; use --data-binary."
    raise Refusal(400, f"Line {number:,} is not JSON, so nothing was stored ({reason}). {advice}")
