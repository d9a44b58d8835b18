"""The record browser: reads pages of records, newest first or forwards from a position.

Every call blocks, so the API runs them in threads.

A page merges the records of all partitions by time (`order.py`). Each is read in *windows*, which
are ranges of offsets that grow fourfold with each pass. Reading stops when the contents of the page
are certain, or after `_SEARCH_S` seconds. The response has a *cursor* with the offset at which each
partition continues, so the server keeps no position between pages.

`firsts` and `ends` are the first and end offsets of the partitions to read.
"""

import base64
import heapq
import json
import re
import time
import unicodedata
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import lru_cache, partial
from itertools import chain, islice, repeat
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from barnabas.client.consumer.blocking import Consumer
from barnabas.client.consumer.last_records import Offsets
from barnabas.client.consumer.ranges import offsets_at, pinned, read_ranges, reader_settings
from barnabas.client.consumer.records import Batch
from barnabas.client.positions import TimeRange, clamp, parse_start
from barnabas.client.record_formats import OTLP_LOGS, is_binary, names_a_schema, to_json
from barnabas.console import fields, order
from barnabas.console.contents import LOGICAL_NAME, Contents, Part, readable
from barnabas.console.errors import ConsoleError
from barnabas.console.filters import Filter
from barnabas.console.requests import Index, Offset
from barnabas.host.clock import wall_ms
from barnabas.records.record import Headers
from barnabas.rows.envelope import may_have_envelopes
from barnabas.rows.registry_types import plan_for
from barnabas.serialization.base import Context
from barnabas.serialization.registry.any_format import Description
from barnabas.serialization.registry.schemas import AVRO, RegistryError
from barnabas.serialization.wire import HEADER_BYTES

_JSON_ESCAPE: Final = r'\\(?:u[0-9a-fA-F]{4}|["\\/bfnrt])'
#: One or more escapes. Written with `+`, it would keep `re` from skipping ahead to a backslash.
_JSON_ESCAPES: Final = re.compile(f"{_JSON_ESCAPE}(?:{_JSON_ESCAPE})*")
_NESTED_JSON: Final = 3
_SEARCH_S: Final = 2
_JSON_PUNCTUATION: Final = re.compile(r"(?:(?<!\s)\s++)?([:,{}\[\]])\s*+")
#: Splits a search text into words, each of which a matching record has unchanged.
_SEPARATORS: Final = re.compile(r'[\s:,{}\[\]"\ufffd]')
#: Matches the words that a readable form may have although the stored form does not.
_CONVERTED: Final = re.compile(r"[-+.\dtzes]+|-?[infty]+|[days]+")
#: Matches the words that decoding can make up: parts of numbers, times, UUIDs and JSON's literals.
_MADE_UP: Final = re.compile(rf"{_CONVERTED.pattern}|[-+.\da-fpst]+|[true]+|[false]+|[nul]+|[na]+")
_BASE64: Final = re.compile(r"[a-z\d+/=]+")
#: Matches a word's first character, or all of its start that may be the end of an escape.
_ESCAPE_END: Final = re.compile(r"^(?:u?0{0,2}[01]?[\da-f]|.)")
_SIFTED_TOGETHER: Final = (128, 16, 1)
_PAGE_BYTES: Final = 1 << 20
#: The limits on the total size of all partitions' windows, in offsets. `_FIRST_WINDOWS` applies to
#: the first pass, and `_MAX_WINDOWS` to each later pass.
_FIRST_WINDOWS: Final = 5_000
_MAX_WINDOWS: Final = 100_000
_MAX_HEADERS: Final = 100
_CELL_CHARS: Final = 300
_Found = dict[tuple[str, int], list["_Match"]]


class Browse(msgspec.Struct):
    """A request for one page of records."""

    topic: str
    start: str = msgspec.field(default="", name="from")
    """The position to read forwards from, in the syntax of `--from`. If empty, newest come first.
    """
    partition: int | None = None
    search: str = ""
    cursor: dict[int, int] | None = None
    """The `cursor` of the previous response, to continue with the next page."""
    after: dict[int, int] | None = None
    """The `ends` of the previous response, to get only newer records when following a topic live.
    """
    topic_id: str | None = None
    """The `topic_id` of the previous response. If the topic was recreated since, paging restarts.
    """
    until: str = ""
    """The position to stop at, in the syntax of `--until`."""
    zone: str | None = None
    """The time zone for times that have none. The default is the zone of the console's process."""
    key_format: str = "auto"
    value_format: str = "auto"
    limit: Annotated[int, msgspec.Meta(ge=1, le=500)] = 50
    columns: Annotated[list[str], msgspec.Meta(max_length=20)] = []
    """The paths of fields of the value to show as columns."""
    where: Annotated[str, msgspec.Meta(max_length=2000)] = ""
    """A filter on the key, the headers and the fields of the value, which `Filter` parses."""
    stored: bool = False
    """Whether small records also include their raw bytes, as in `Browser.record`."""


class Locate(msgspec.Struct):
    """A request for one complete record."""

    topic: str
    partition: Index
    offset: Offset
    log: Index | None = None
    """Which of the logs in a Collector's record to show."""
    key_format: str = "auto"
    value_format: str = "auto"


def _comparable(text: str) -> str:
    return unicodedata.normalize("NFC", text).casefold()


def _unindented(text: str) -> str:
    """Remove the whitespace around JSON punctuation, for searching.

    The console shows JSON indented however it is stored, so a search text may be spaced differently
    from the record.
    """
    return _JSON_PUNCTUATION.sub(r"\1", text)


def _spellings(text: str, fold: Callable[[str], str] = _comparable) -> Iterator[str]:
    """Yield the forms of `text` to search in: as it is, and with JSON's escapes resolved.

    JSON that is nested in a JSON string is escaped several times, so each layer yields another
    form.
    """
    yield fold(text)
    for _ in range(_NESTED_JSON):
        text, count = _JSON_ESCAPES.subn(lambda found: json.loads(f'"{found[0]}"'), text)
        if not count:
            return
        yield fold(text)


def _containing(column: Sequence[bytes | None], word: str) -> list[int]:
    """Return the indexes of the data that, read as text, has `word` in one of its spellings.

    Some others may be among them, because normalizing is slow and is left out where it can only lose
    a match. The only ASCII characters that it adds are `;`, the backtick, and a K that folds anyway.
    """
    is_plain = word.isascii() and not {";", "`"} & {*word}
    fold: Callable[[str], str] = str.casefold if is_plain else _comparable

    def has_word(some: Sequence[bytes | None]) -> bool:
        # Without U+FFFD, most decoded binary data is ASCII, which is faster to case-fold.
        text = b" ".join(filter(None, some)).decode(errors="replace").replace("\ufffd", " ")
        return any(word in each for each in _spellings(text, fold))

    starts, size = [0], len(column)
    for step in _SIFTED_TOGETHER:
        parts = (at for each in starts for at in range(each, min(each + size, len(column)), step))
        starts, size = [at for at in parts if has_word(column[at : at + step])], step
    return starts


@lru_cache(maxsize=256)
def _is_stored_as_shown(schema: Description, word: str) -> bool:
    """Whether a decoded record can have `word` only in a string, which Avro stores as it is."""
    if schema.kind != AVRO or "\\" in word or _MADE_UP.fullmatch(word):
        return False
    texts = [each.encode() for each in schema.texts.values()]
    sources = (word, '"bytes"', '"fixed"') if _BASE64.fullmatch(word) else (word,)
    return not any(_containing(texts, each) for each in sources)


def _not_text(
    column: list[bytes | None], headers: list[Headers], context: Context, form: str
) -> set[int]:
    """Return the indexes of the items that may be shown decoded, and not as their raw text."""
    names = {name for each in filter(None, headers) for name, _ in each}
    if form not in ("auto", "json", "text") or f"__{context.part}_schema_id" in names:
        return set(range(len(column)))
    if not is_binary(column):
        return set()
    return {at for at, data in enumerate(column) if data and (not data[0] or is_binary([data]))}


def _base64(data: bytes | None) -> str | None:
    return None if data is None else base64.b64encode(data).decode()


def _stored(batch: Batch, at: int) -> dict[str, object]:
    return {
        "key": _base64(batch.keys[at]),
        "value": _base64(batch.values[at]),
        "headers": [(key, _base64(value)) for key, value in batch.headers[at]],
    }


class _Match(NamedTuple):
    """A record that may get onto the page. `rows` returns its row, or those of its matching logs."""

    offset: int
    timestamp: int
    rows: Callable[[], list[dict[str, Any]]]
    is_ahead: bool | None = None
    """In a search, `order.is_ahead` among all records of its partition."""


class _Logs(Batch):
    """Values that each have one record's offset, timestamp, key and headers, such as its logs."""

    def __init__(self, batch: Batch, at: int, values: list[bytes | None]) -> None:
        self.topic, self.partition, self.values = batch.topic, batch.partition, values
        for column in ("offsets", "timestamps", "keys", "headers"):
            setattr(self, column, [getattr(batch, column)[at]] * len(values))

    def __len__(self) -> int:
        return len(self.values)


class Browser:
    """Reads committed records and decodes them."""

    def __init__(self, settings: Mapping[str, object], registry_url: str | None) -> None:
        self._settings = reader_settings(settings)
        self.contents = Contents(settings, registry_url)

    def record(self, request: Locate, firsts: Offsets, ends: Offsets) -> dict[str, Any]:
        """Return one record without truncation, with its raw bytes in base64 as "stored"."""
        name, offset = (request.topic, request.partition), request.offset
        if name not in ends:
            raise ConsoleError(f"Partition {request.partition} is offline.", 503)
        if firsts[name] <= offset < ends[name]:
            with (
                Consumer(self._settings) as consumer,
                closing(read_ranges(consumer, {name: offset}, {name: offset + 1})) as batches,
            ):
                for batch in batches:
                    shown, at = batch, 0
                    if request.log is not None and request.log < len(logs := self._logs(batch, 0)):
                        shown, at, request.value_format = logs, request.log, "json"
                    return self._record(shown, at, request, None) | {"stored": _stored(shown, at)}
        raise ConsoleError(f"There is no record at offset {offset}: it was deleted.", 404)

    def page(self, request: Browse, firsts: Offsets, ends: Offsets) -> dict[str, Any]:
        """Return one page of records from the partitions in `ends`.

        The result also has the end offsets, and a cursor if there are more records to search.
        """
        self.contents.decoder.check(request.key_format)
        self.contents.decoder.check(request.value_format)
        missing = fields.MissingFields(Filter(request.where, request.zone).paths + request.columns)
        self.contents.resolving.cache_clear()
        now_ms = wall_ms()
        start = pinned(parse_start(request.start or "beginning", request.zone), now_ms)
        until = parse_start(request.until or "end", request.zone)
        times = TimeRange(start.time_ms(now_ms), until.time_ms(now_ms))
        if not ends:
            return {"records": [], "scanned": 0, "cursor": None, "ends": request.after or {}}
        with Consumer(self._settings) as consumer:

            def resumed(given: dict[int, int] | None, default: Offsets) -> Offsets:
                # Prefer the cursor's offset to the start position. A relative start position, such
                # as "the last N records", may have moved past the cursor since the previous page.
                return {
                    n: clamp((given or {}).get(n[1], default[n]), firsts[n], highs[n]) for n in ends
                }

            lows, highs = offsets_at(consumer, self._settings, start, firsts, ends), ends
            # The timestamps in a log may be out of order, so no offset marks the end of a time
            # range. `until` is therefore resolved to offsets only if it is not a time.
            if times.high is None:
                highs = offsets_at(consumer, self._settings, until, lows, ends)
            stops = highs if request.start else resumed(request.after, lows)
            at = resumed(request.cursor, lows if request.start else highs)
            first, forward = dict(at), bool(request.start)
            found, scanned = self._scan(consumer, request, times, at, stops, missing)
            ranks = _ranks(found, forward)
            if not (forward or request.search or request.where or request.until):
                order.advance_hidden(consumer, ranks, request.limit, stops, first)
        merged = heapq.merge(*(zip(ranks[name], repeat(name), found[name]) for name in found))
        records, taken = list[dict[str, Any]](), dict.fromkeys(found, 0)
        # The cursor has only offsets, so a page ends with all logs of its last record.
        while len(records) < request.limit and (each := next(merged, None)):
            _, name, match = each
            records += match.rows()[:: 1 if forward else -1]
            taken[name] += 1
        for name, matches in found.items():
            if rest := matches[taken[name] :]:
                at[name] = rest[0].offset + (not forward)
        return {
            "records": records,
            "scanned": scanned,
            "missing": missing.suggestions(),
            "uncompared": missing.uncompared,
            "left": sum(abs(at[name] - stops[name]) for name in at),
            "cursor": None if at == stops else {name[1]: offset for name, offset in at.items()},
            "ends": (request.after or {}) | {name[1]: offset for name, offset in ends.items()},
        }

    def _scan(
        self,
        consumer: Consumer,
        request: Browse,
        times: TimeRange,
        at: Offsets,
        stops: Offsets,
        missing: fields.MissingFields,
    ) -> tuple[_Found, int]:
        """Read the partitions until the page is certain or the time is up.

        `at` has each partition's position, and is moved towards `stops` in growing windows. A
        partition is read further as long as its next records could sort before the last record of a
        full page. Each window keeps more matches than a page can hold, because the next page
        starts at the first of the rest, and `order.ranks` looks at a record's neighbours.

        Returns the matches of each partition, and the number of records scanned.
        """
        forward, most = bool(request.start), request.limit + order.NEIGHBOURS
        found: _Found = {name: [] for name in at}
        width = max(2, min(2 * most, _FIRST_WINDOWS // len(at)))
        most_width = _MAX_WINDOWS
        if has_logs := request.value_format == OTLP_LOGS:  # A record has up to thousands of them.
            width, most_width = 1, _MAX_WINDOWS // 1000
        scanned, deadline = 0, time.monotonic() + _SEARCH_S
        reached: dict[tuple[str, int], int] = {}
        while unread := _undecided(request, found, reached, at, stops):
            to = at | {n: clamp(stops[n], at[n] - width, at[n] + width) for n in unread}
            edges: dict[tuple[str, int], int] = {}
            window: dict[tuple[str, int], deque[_Match]]
            window = {name: deque(maxlen=most) for name in at}
            searched = {name: (list[int](), list[int]()) for name in at}
            with closing(read_ranges(consumer, *((at, to) if forward else (to, at)))) as batches:
                for batch in batches:
                    scanned += len(batch)
                    name = batch.topic, batch.partition
                    kept = window[name]
                    if request.search or request.where:
                        searched[name][0].extend(batch.offsets)
                        searched[name][1].extend(batch.timestamps)
                    # Take the best of several timestamps, because some may be out of order.
                    if forward:
                        edges[name] = min(batch.timestamps[-most:])
                    elif name not in edges:
                        edges[name] = max(batch.timestamps[:most])
                    if has_logs:
                        rows = self._log_rows(batch, request, times, missing)
                        kept.extend(islice(rows, most - len(kept)) if forward else rows)
                        continue
                    matches = self._matches(batch, request, times, missing)
                    chosen = matches[: most - len(kept)] if forward else matches[-most:]
                    kept.extend(self._match(batch, index, request) for index in chosen)
            for name, kept in window.items():
                found[name] += _judged(kept, *searched[name])[:: 1 if forward else -1]
            at.update(to)
            reached |= edges
            width = max(1, min(4 * width, most_width // len(unread)))
            if time.monotonic() > deadline:
                break
        return found, scanned

    def _logs(self, batch: Batch, at: int) -> Batch:
        """Return the logs of a Collector's record as a batch of JSON, which is empty if it has none."""
        logs = []
        with suppress(ValueError):
            data = batch.values[at] or b""
            logs = self.contents.plain.decode(data, Context(batch.topic, "value"), OTLP_LOGS).value
        return _Logs(batch, at, list(map(msgspec.json.encode, logs)))

    def _log_rows(
        self, batch: Batch, request: Browse, times: TimeRange, missing: fields.MissingFields
    ) -> Iterator[_Match]:
        """Yield the records that have matching logs."""
        as_json = msgspec.structs.replace(request, value_format="json")

        def rows(logs: Batch, matches: list[int]) -> list[dict[str, Any]]:
            return [self._row(logs, log, as_json) | {"log": log} for log in matches]

        for at in range(len(batch)):
            if not (logs := self._logs(batch, at)):
                if self._matches(batch.cut(at, at + 1), request, times, missing):
                    yield self._match(batch, at, request)
            elif matches := self._matches(logs, as_json, times, missing):
                yield _Match(batch.offsets[at], batch.timestamps[at], partial(rows, logs, matches))

    def _match(self, batch: Batch, at: int, request: Browse) -> _Match:
        """A small record is decoded only if it is listed. Of a large one only its row is kept."""
        place = batch.offsets[at], batch.timestamps[at]
        if _size(batch, at) > _PAGE_BYTES // request.limit:
            return _Match(*place, [self._row(batch, at, request)].copy)
        alone = _Logs(batch, at, [batch.values[at]])
        return _Match(*place, lambda: [self._row(alone, 0, request)])

    def _matches(
        self, batch: Batch, request: Browse, times: TimeRange, missing: fields.MissingFields
    ) -> list[int]:
        """Return the indexes of the records that pass the time range, the filter and the search."""
        wanted, contents = _comparable(request.search), self.contents
        unindented = _unindented(wanted).strip() if _JSON_PUNCTUATION.search(wanted) else None

        def texts(at: int) -> Iterator[str]:
            for part in _parts(batch, at, request):
                if part.data is not None:
                    found, _ = contents.decoded(part)
                    text = found.text()
                    yield (found.format == "json" and fields.payload(text)) or text
                    if found.format not in ("text", "json"):
                        # Also search any text that is embedded in a binary format.
                        yield part.data.decode(errors="replace")
                    if (values := contents.readable(part, found)) and values != text:
                        yield values
            for name, part in _headers(batch, at):
                yield f"{name}={(part.data or b'').decode(errors='replace')}"
                if part.data and (is_binary([part.data]) or may_have_envelopes([part.data])):
                    yield from (f"{name}={fields.unquoted(f)}" for f in contents.field_forms(part))

        def matches(at: int) -> bool:
            return any(
                wanted in each or (unindented is not None and unindented in _unindented(each))
                for text in texts(at)
                for each in _spellings(text)
            )

        inside: Sequence[int] = range(len(batch))
        if times != TimeRange():
            inside = [at for at, timestamp in enumerate(batch.timestamps) if times.holds(timestamp)]
        missing.check(self._fields(batch, at, request) for at in inside)
        if word := max(_SEPARATORS.split(wanted), key=len):
            inside = sorted(self._candidates(batch, request, word).intersection(inside))
        if request.where.strip():
            holds, uncompared = Filter(request.where, request.zone).holds, missing.uncompared
            inside = [at for at in inside if holds(self._fields(batch, at, request), uncompared)]
        return list(filter(matches, inside)) if wanted else list(inside)

    def _candidates(self, batch: Batch, request: Browse, word: str) -> set[int]:
        """Return the records that may have `word` in one of their texts. The others certainly don't."""
        found: set[int] = set()
        # msgspec alone is faster, and differs only in that it writes NaN and the infinities as null.
        encode = to_json if word in "nan -infinity" else msgspec.json.encode
        if any(batch.headers):
            texts = [
                b" ".join(b"%b=%b" % (n.encode(), v or b"") for n, v in h) for h in batch.headers
            ]
            found.update(_containing(texts, word))
            for is_coded in (test for test in (is_binary, may_have_envelopes) if test(texts)):
                found.update(at for at, text in enumerate(texts) if is_coded([text]))
        for stored, context, form in (
            (batch.keys, Context(batch.topic, "key"), request.key_format),
            (batch.values, Context(batch.topic, "value"), request.value_format),
        ):
            column = self._sifted(stored, batch.headers, context, form, word)
            if not column:
                continue
            found.update(_containing(column, word))
            if _CONVERTED.fullmatch(word) and LOGICAL_NAME.search(b"".join(filter(None, column))):
                convert = partial(readable, None, context.part)
                found.update(_containing(list(map(convert, column, batch.headers)), word))
            coded = _not_text(column, batch.headers, context, form)
            if coded and self.contents.uses_registry():
                try:
                    groups = self.contents.decoder.groups(column, batch.headers, context, form)
                    for schema, indexes, values in groups:
                        texts = [v.encode() if isinstance(v, str) else encode(v) for v in values]
                        found.update(indexes[at] for at in _containing(texts, word))
                        if _CONVERTED.fullmatch(word) and (plan := plan_for(schema)).convert:
                            convert = partial(readable, schema, context.part)
                            more = map(convert, values, (batch.headers[at] for at in indexes))
                            bulk = not any(batch.headers) and plan.from_rows(values, None)
                            texts = bulk[0] if bulk else [each or b"" for each in more]
                            found.update(indexes[at] for at in _containing(texts, word))
                        coded.difference_update(indexes)
                except ValueError:
                    pass  # A value does not match its schema, so the rest are searched one by one.
                except (RegistryError, ImportError) as error:
                    self.contents.pause_registry(error)
            found |= coded
        return found

    def _sifted(
        self,
        column: list[bytes | None],
        headers: list[Headers],
        context: Context,
        form: str,
        word: str,
    ) -> list[bytes | None]:
        """Put None for data whose bytes show that decoding can't give `word`. Empty if all show that."""
        contents, first = self.contents, next(filter(None, column), b"?")
        named = any(name.endswith("_schema_id") for e in filter(None, headers) for name, _ in e)
        if first[0] or named or form not in ("auto", "registry") or not contents.decoder.registry:
            return column
        samples = {each[:HEADER_BYTES]: each for each in column if each is not None}.values()
        if not contents.uses_registry() or not all(
            each[:1] == b"\0" and names_a_schema(each, context) for each in samples
        ):
            return column
        try:
            schemas = (contents.decoder.describe(each, context) for each in samples)
            if all(_is_stored_as_shown(each, word) for each in schemas):
                # The word's ends may belong to an escape, or combine with the bytes around them.
                kept = set(_containing(column, _ESCAPE_END.sub("", word)[:-1]))
                return [e if at in kept else None for at, e in enumerate(column)] if kept else []
        except ValueError:
            pass  # The registry does not know the schema.
        except (RegistryError, ImportError) as error:
            contents.pause_registry(error)
        return column

    def _fields(self, batch: Batch, at: int, request: Browse) -> fields.Fields:
        (key, value), forms = _parts(batch, at, request), self.contents.field_forms

        def of_record(name: str) -> list[str]:
            if name == "key":
                return forms(key)
            pairs = [(n, msgspec.Raw(forms(part)[0])) for n, part in _headers(batch, at)]
            last = dict(pairs)
            earlier = [{n: text} for n, text in pairs if text is not last[n]]
            return [msgspec.json.encode(each).decode() for each in (last, *earlier)]

        return fields.Fields(self.contents.value_forms(value), of_record)

    def _row(self, batch: Batch, at: int, request: Browse) -> dict[str, Any]:
        row = self._record(batch, at, request, limit := _PAGE_BYTES // request.limit)
        if request.columns:
            record, value = self._fields(batch, at, request), _parts(batch, at, request)[1]
            text = "" if value.data is None else self.contents.decoded(value)[0].text()
            stored = map(partial(fields.field, fields.payload(text) or text), request.columns)
            row["cells"] = [each and each[:_CELL_CHARS] for each in stored]
            shown = (next(record.find(path), None) for path in request.columns)
            row["readable_cells"] = [each and fields.unquoted(each)[:_CELL_CHARS] for each in shown]
        if request.stored and _size(batch, at) <= limit:
            row["stored"] = _stored(batch, at)
        return row

    def _record(
        self, batch: Batch, at: int, request: Browse | Locate, limit: int | None
    ) -> dict[str, Any]:
        shown = partial(self.contents.shown, limit=limit)
        key, value = map(shown, _parts(batch, at, request))
        headers = islice(_headers(batch, at), None if limit is None else _MAX_HEADERS)
        return {
            "partition": batch.partition,
            "offset": batch.offsets[at],
            "timestamp": batch.timestamps[at],
            "key": key,
            "value": value,
            "headers": [(name, shown(part)) for name, part in headers],
        }


def _undecided(
    request: Browse,
    found: _Found,
    reached: Mapping[tuple[str, int], int],
    at: Offsets,
    stops: Offsets,
) -> list[tuple[str, int]]:
    """Return the partitions that may have more records for this page.

    `reached` has the timestamp up to which each partition has been read.
    """
    unread = [n for n in at if at[n] != stops[n] and len(found[n]) < request.limit]
    sign = 1 if request.start else -1
    ranks = sorted(chain(*_ranks(found, sign > 0).values())) if unread else []
    if len(ranks) < request.limit:
        return unread
    return [n for n in unread if n not in reached or sign * reached[n] < ranks[request.limit - 1]]


def _ranks(found: _Found, forward: bool) -> dict[tuple[str, int], list[int]]:
    return {
        name: order.ranks(
            [m.timestamp for m in own], forward, [m.is_ahead for m in own if m.is_ahead is not None]
        )
        for name, own in found.items()
    }


def _judged(matches: Iterable[_Match], offsets: list[int], timestamps: list[int]) -> list[_Match]:
    """Set `is_ahead` from the records that a search has read. Without a search, there are none."""
    if not offsets:
        return list(matches)
    return [
        each._replace(is_ahead=order.is_ahead(timestamps, bisect_left(offsets, each.offset)))
        for each in matches
    ]


def _parts(batch: Batch, at: int, request: Browse | Locate) -> tuple[Part, Part]:
    """Return a record's key and its value."""
    headers = batch.headers[at]
    key = Part(batch.keys[at], Context(batch.topic, "key", headers), request.key_format)
    return key, Part(batch.values[at], Context(batch.topic, "value", headers), request.value_format)


def _headers(batch: Batch, at: int) -> Iterator[tuple[str, Part]]:
    return ((name, Part(data, Context(batch.topic, "value"))) for name, data in batch.headers[at])


def _size(batch: Batch, at: int) -> int:
    parts = batch.keys[at], batch.values[at], *(data for _, data in batch.headers[at])
    return sum(len(each or b"") for each in parts)
