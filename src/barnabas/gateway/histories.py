"""The routes of an event store, `/stores/S/keys/K`. A key's version is its `ETag`.

GET returns the key's events, and POST appends if the request's `conditions` hold. A history is never cut
short unasked, because a client would then append to a state that it has not seen.
"""

import re
from base64 import b64encode
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from barnabas.client.errors import is_denial
from barnabas.client.events.api import EventStore
from barnabas.client.events.records import Appended, Conflict, NewEvent, OutcomeUnknown, StoredEvent
from barnabas.client.record_formats import Decoded, RecordDecoder
from barnabas.gateway import limits
from barnabas.gateway.bodies import Body
from barnabas.gateway.calls import Call
from barnabas.gateway.conditions import ADVICE, Conditions, conditions_of
from barnabas.gateway.errors import PASSING, Refusal
from barnabas.gateway.feeds import as_stored, decoded
from barnabas.gateway.messages import Parameters, Reply
from barnabas.gateway.plain import values_of
from barnabas.host.clock import monotonic_ms
from barnabas.serialization.base import Context
from barnabas.serialization.registry.schemas import RegistryError
from barnabas.web.connections import while_connected
from barnabas.web.threads import in_threads_of
from barnabas.wire.events import KEY_BYTES

CONFLICT: Final = 412
_JSON_TYPE: Final = re.compile(r".*json.*|application/x-www-form-urlencoded|")
"""A body without a type counts as JSON, and so does one with the type that `curl -d` sends."""
_BEGINS_AS_JSON: Final = re.compile(rb'\s*(\{|\[\s*[{\["]|\[object )')
"""It leaves out text such as `[INFO] started`, but not JavaScript's `[object Object]`."""
_NUMBERS: Final = ("integer", "long", "float", "double")


async def read(call: Call) -> Reply:
    """Return a key's events. Raises `Refusal`."""
    topic, decoder = call.parts[0], call.clients.feeds.decoder
    conditions = conditions_of(call.request)
    key, given = _key_and_parameters(call, "after", "limit", "last", "value_format")
    after, limit, last = (_count(given, name) for name in ("after", "limit", "last"))
    form, wait_ms = given.text("value_format", "auto"), limits.STORE_MS - call.request.waited_ms

    async def load(body: Body, store: EventStore, left_ms: int) -> Reply:
        events, size, version = list[bytes](), 0, 0
        async for page in store._pages(
            key, after=after or 0, limit=limit, last=last, timeout_ms=left_ms
        ):
            if status := conditions.failure(page.version, if_unchanged=304):
                return _failed(status, page.version, "which fails If-Match.")
            encode = partial(list[bytes], map(partial(_event, decoder, topic, form), page))
            events += (new := await in_threads_of(f"the schemas of {topic}", encode))
            version, size = page.version, size + (added := sum(map(len, new)))
            if size > limits.BODY_BYTES:
                advice = "Read it in parts, with ?after=VERSION&limit=COUNT."
                raise Refusal(413, f"The history has over {limits.BODY_BYTES >> 20} MiB. {advice}")
            body.hold(2 * added)  # The response is a second copy.
        return _reply(200, version, events=list(map(msgspec.Raw, events)))

    try:
        decoder.check(form)
        with call.body() as body:
            async with while_connected(wait_ms + limits.AFTER_LOGIN_MS):
                return await call.clients.stores.use(topic, wait_ms, partial(load, body))
    except RegistryError as error:
        raise Refusal(PASSING, str(error)) from None
    except ValueError as error:
        raise Refusal(400, str(error)) from None


async def append(call: Call) -> Reply:
    """Append the body's events, which are split as for the plain route. Raises `Refusal`."""
    request, conditions = call.request, conditions_of(call.request)
    key, given = _key_and_parameters(call, "header", "split")
    if conditions == Conditions(None, None):
        raise Refusal(428, f"An append needs the key's version. {ADVICE}")
    headers, append_id = given.record_headers(), request.header(b"idempotency-key") or None
    expected = conditions.likely_version()

    async def store_all(store: EventStore, left_ms: int) -> Appended:
        """A conflict tells the version without the right to read. If that passes, try it."""
        version, deadline_ms = expected, monotonic_ms() + left_ms
        while True:
            try:
                return await store.append(
                    key, events, expected=version, id=append_id, timeout_ms=left_ms
                )
            except Conflict as conflict:
                if conditions.failure(version := conflict.actual):
                    raise
            if (left_ms := deadline_ms - monotonic_ms()) <= 0:
                raise Refusal(PASSING, "Other appends to the key kept coming first. Try again.")

    with call.body() as body:
        values, _ = await values_of(request, body, given.text("split"))
        if values in ([], [b""]):
            raise Refusal(400, "The body has no event.")
        is_json = bool(_JSON_TYPE.fullmatch(request.media_type)) or given.text("split") == "array"
        if is_json or request.media_type == "text/plain":  # `fetch()` sends a string as that.
            await body.converted(partial(_check_json, values, is_json))
        # Every event gets its own copy of the headers.
        if (count := len(values) * (1 + len(headers))) > limits.RECORDS:
            raise Refusal(413, f"The append is too large: it has {count:,} events and headers.")
        body.hold_records(count, sum(map(len, values)))
        events = [NewEvent(each, headers) for each in values]
        try:
            wait_ms = limits.STORE_MS - request.waited_ms
            done = await call.clients.stores.use(call.parts[0], wait_ms, store_all)
        except Conflict as conflict:
            why = (
                f"not {expected}" if conditions.match == {expected} else "which fails the condition"
            )
            return _failed(CONFLICT, conflict.actual, f"{why}. Nothing was stored.")
        except OutcomeUnknown as unknown:
            cause = unknown.__cause__ or unknown
            text = f"Repeat the request with Idempotency-Key: {unknown.id} ({cause})"
            status = 403 if is_denial(cause) else PASSING
            raise Refusal(status, f"The events may have been stored. {text}") from None
        except ValueError as error:
            raise Refusal(422, re.sub("^id:", "Idempotency-Key:", str(error))) from None
    call.gateway.tally.stored += len(events)
    return _reply(200, done.version, partition=done.partition, offset=done.offset)


def _key_and_parameters(call: Call, *known: str) -> tuple[str | bytes, Parameters]:
    """Refuse unknown parameters, since an event that was stored by mistake can't be deleted."""
    given, is_in_path = call.request.parameters(), len(call.parts) > 1
    if unknown := given.unknown(known if is_in_path else (*known, "key")):
        raise Refusal(400, f"Unknown parameter {unknown[0]!r}. The known: {', '.join(known)}.")
    # The path as it was sent has the same segments, and the key's bytes even if they are not text.
    sent = call.request.scope["raw_path"].split(b"/", 4)[4] if is_in_path else b""
    if sent.endswith(b"/"):
        raise Refusal(400, "The path ends in a slash. If that is part of the key, write it as %2F.")
    if not 0 < len(key := given.one("key") or unquote_to_bytes(sent)) <= KEY_BYTES:
        raise Refusal(400, f"A key has 1 to {KEY_BYTES} bytes.")
    with suppress(UnicodeDecodeError):
        return key.decode(), given
    return key, given


def _check_json(values: list[bytes], is_json: bool) -> None:
    """One broken event would stop every later load of its key, and can't be deleted."""
    for number, value in enumerate(values, 1):
        try:
            if is_json or _BEGINS_AS_JSON.match(value):
                # Readers take half a surrogate pair, which JavaScript writes. This parser doesn't.
                text = re.sub(r"\\u[dD]", r"\\u0", value.decode())
                msgspec.json.decode(text, type=msgspec.Raw)
        except (ValueError, RecursionError) as error:
            advice = "For other data, send Content-Type: application/octet-stream"
            raise Refusal(400, f"Event {number:,} is not JSON ({error}). {advice}") from None


def _count(given: Parameters, name: str) -> int | None:
    if (text := given.one(name)) is not None and not (text.isdigit() and len(text) < 19):
        raise Refusal(400, f"The parameter {name} must be a number from 0.")
    return None if text is None else int(text)


def _event(decoder: RecordDecoder, topic: str, form: str, event: StoredEvent) -> bytes:
    value = decoded(decoder, event.value, Context(topic, "value", event.headers), form)
    if form == "auto" and value.format in _NUMBERS:  # Any four or eight bytes may look like one.
        value = Decoded("", {"base64": b64encode(event.value).decode()})
    headers = [(name, as_stored(data)) for name, data in event.headers]
    shown = {"value": msgspec.Raw(value.json()), "headers": headers}
    return msgspec.json.encode(event._asdict() | shown)


def _failed(status: int, version: int, why: str) -> Reply:
    reply = _reply(
        status, version, error_code=status, message=f"The key has the version {version}, {why}"
    )
    return reply._replace(body=b"") if status == 304 else reply


def _reply(status: int, version: int, **fields: object) -> Reply:
    headers = (
        (b"etag", b'"%d"' % version),
        (b"cache-control", b"no-store"),
        (b"access-control-expose-headers", b"ETag"),
    )
    return Reply(status, msgspec.json.encode({"version": version, **fields}), headers=headers)
