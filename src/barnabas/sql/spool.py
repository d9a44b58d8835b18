"""A local copy of a range of a topic: Parquet files, and the newest records in memory.

Every value is stored as JSON text, and the column types are inferred on the way (`inference.py`).
Records pass through these stages:

1. The caller's thread fetches batches, and `append` gathers them in a *chunk*.
2. When the chunk is full, a pool thread checks its values against the known types (`patterns.py`).
3. Chunks are added in order to the *tail*, the records that are in memory. Only a chunk that failed
   the check, or could not be checked, has its values examined in Python. Avro and Protobuf become JSON
   here, many records of a schema at a time.
4. When the tail is large enough, a pool thread writes it to a Parquet file.
"""

import shutil
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Iterator, MutableSequence, Sequence
from concurrent.futures import Executor, Future, wait
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, repeat, starmap
from operator import setitem
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeVar

import msgspec
import pyarrow as pa

from barnabas import Batch
from barnabas.client.consumer.arrow import joined_column, payload_bytes
from barnabas.client.consumer.last_records import Offsets
from barnabas.client.positions import TimeRange
from barnabas.client.record_formats import OTLP_LOGS, RecordDecoder, is_binary, names_a_schema
from barnabas.records.record import Headers
from barnabas.rows.conversions import NOTHING_DECLARED
from barnabas.rows.envelope import key_text, key_texts, may_have_envelopes, unwrap_key
from barnabas.rows.inference import Declaration, Schema
from barnabas.rows.objects import PlainText, as_fields, as_row, exact_times
from barnabas.rows.typed_values import planned_json, with_micros
from barnabas.serialization.base import Context
from barnabas.sql.errors import SqlError
from barnabas.sql.patterns import all_match, pattern_of

if TYPE_CHECKING:
    from barnabas.serialization.registry.any_format import Description

_CERTAIN: Final = ("json", "text", "hex", "registry", "msgpack")
"""The formats that need no warning when they were guessed from the bytes.

A guessed number format does need one, because any 4 or 8 bytes can be read as a number.
"""
_FILE_BYTES: Final = 16 << 20
_UNCOMPRESSED_FILES: Final = 24
"""How many files are written uncompressed.

Compression takes a tenth of a query's time, so only a large copy uses it.
"""
_CHUNKS_PER_FILE: Final = 2
_MAX_CHUNKS: Final = 64
_SLICE_RECORDS: Final = 1024
"""The most values that are decoded at a time. More would no longer stay in the processor's cache."""
_BATCH_BYTES: Final = 1_000
_RECORD_BYTES: Final = 100
"""The estimated memory overhead of a record or a header. `_BATCH_BYTES` is that of a batch."""
_WRITERS: Final = 3
"""The most files that are written at a time. Each stays in memory until it is written."""
_CHECKERS: Final = 3
"""The most chunks that are checked at a time."""
THREADS: Final = _WRITERS + _CHECKERS
UNDECODED: Final = -1
"""The `_declared` of a value that is neither in its format nor plain text."""
_T = TypeVar("_T")
_SCHEMA: Final = pa.schema(
    {
        "_key": pa.string(),
        "_timestamp": pa.int64(),
        "_partition": pa.int32(),
        "_offset": pa.int64(),
        "_headers": pa.map_(pa.string(), pa.string()),
        "_declared": pa.int32(),  # an index into `Spool.declarations`
        "_json": pa.string(),
        "_text": pa.string(),  # a value that did not parse
    }
)


@dataclass
class _File:
    path: Path
    ends: Offsets
    unparsed: int
    written: Future[None]


@dataclass
class _Chunk:
    """Batches that are stored together. `nbytes` estimates their memory."""

    batches: list[Batch] = field(default_factory=list)
    has_headers: bool = False
    nbytes: int = 0


class _Check(NamedTuple):
    """A chunk whose values are being checked against the types known when the check began.

    `values` is an Arrow array, and `fits` gives the outcome. Both are None if no check was possible.
    """

    chunk: _Chunk
    values: Any
    fits: Future[bool] | None


class _Converted(NamedTuple):
    """The JSON of the records at `indexes`, which all declare the same types."""

    indexes: Sequence[int]
    texts: list[bytes]
    declared: Declaration


class _Parsed(NamedTuple):
    """Values as JSON objects. `unparsed` may be empty if every value has parsed."""

    objects: list[bytes | None]
    unparsed: list[bytes | None]
    declared: array[int]
    records: list[int] | None = None
    """The index of each row's record, if a record can have several rows or none."""


class Surroundings(NamedTuple):
    """Records from outside a query's range. `firsts` and `ends` were the topic's offsets then."""

    batches: list[Batch]
    is_all: bool
    firsts: Offsets
    ends: Offsets


@dataclass
class Spool:
    """A local copy of the records of `topic`, from the offsets `starts` up to `positions`.

    The files, the tail and the schema cover all appended records only after `finish`.
    """

    topic: str
    topic_id: bytes
    directory: Path
    decoder: RecordDecoder
    key_format: str
    value_format: str
    pool: Executor
    omitted: frozenset[str] = frozenset()
    """The metadata columns that are left empty because the query does not use them."""
    names: frozenset[str] | None = None
    """The fields to decode from Avro and Protobuf, in lower case. None is all of them."""
    lacks_fields: bool = False
    """Whether any field has been left out because of `names`."""
    bounds: TimeRange = field(default_factory=TimeRange)
    """The timestamps that its queries' WHERE clauses accept. Records outside may be missing."""
    schema: Schema = field(default_factory=Schema)
    inferred_for: tuple[Offsets, TimeRange] = ({}, TimeRange())
    """The start offsets and the timestamps of the records that `schema` comes from."""
    declarations: list[Declaration] = field(default_factory=lambda: [NOTHING_DECLARED])
    surroundings: Surroundings | None = None
    starts: Offsets = field(default_factory=dict)
    positions: Offsets = field(default_factory=dict)
    files: list[_File] = field(default_factory=list)
    tail_ends: Offsets = field(default_factory=dict)
    reason: str = ""
    """Why the last `UNDECODED` value did not parse."""
    guesses: set[tuple[str, str]] = field(default_factory=set)
    """The formats that were guessed and may be wrong, as ("key" or "value", format)."""
    appending: bool = False
    """True while records are being added, and so may not agree with `positions`.

    If Ctrl-C or an error leaves it set, the spool is not used again.
    """
    _indexes: dict[int, int] = field(default_factory=lambda: {id(NOTHING_DECLARED): 0})
    _open: _Chunk = field(default_factory=_Chunk)
    _checks: deque[_Check] = field(default_factory=deque)
    _chunks: list[Any] = field(default_factory=list)
    _bytes: int = 0
    _written: int = 0

    def append(self, batch: Batch) -> None:
        """Add the next records of a partition."""
        chunk = self._open
        count = len(batch)
        if not {"_key", "_headers"} <= self.omitted and batch.headers.count(()) < count:
            chunk.has_headers = True
            count += sum(map(len, batch.headers))
        chunk.batches.append(batch)
        chunk.nbytes += _BATCH_BYTES + _RECORD_BYTES * count + payload_bytes(batch)
        if chunk.nbytes >= _FILE_BYTES // _CHUNKS_PER_FILE:
            self._check_open_chunk()

    def with_types_of(self, batches: Iterable[Batch]) -> Spool:
        """Return a spool with the same records, whose types also fit the values in `batches`.

        It shares this spool's files, and is meant for one query only.
        """
        self.finish()
        wider = replace(self, schema=deepcopy(self.schema), guesses=set(self.guesses))
        for batch in batches:
            wider._values(batch.values, batch.headers)
        wider.reason = self.reason or wider.reason
        return wider

    def with_types_of_subject(self) -> Spool:
        """Return a spool for one query, with the columns of the topic's schema, if it has one."""
        newest = self.decoder.newest if self.value_format in ("auto", "registry") else None
        if newest is None or (description := newest.of_topic()) is None:
            return self
        from barnabas.rows.registry_types import plan_for

        declared = replace(self, schema=deepcopy(self.schema))
        declared.schema.declare(plan_for(description).declared, [])
        return declared

    def tail(self) -> Any:
        """The records that are not in a file, as an Arrow table."""
        return pa.Table.from_batches(self._chunks, _SCHEMA)

    def paths(self) -> list[Path]:
        """Return Parquet files that hold all records, writing the tail to one for this purpose.

        The next call overwrites the tail's file.
        """
        path = self.directory / "tail.parquet"
        _write(self.tail(), path, "none")
        return [*(file.path for file in self.files), path]

    def has_unparsed(self) -> bool:
        """Whether any stored value did not parse."""
        return any(file.unparsed for file in self.files) or bool(_unparsed(self.tail()))

    def finish(self) -> None:
        """Store all appended records, and wait until the files are written.

        Raises the error of any failed write, or of a failed request to the schema registry.
        """
        self.appending = True
        if self._open.batches:
            self._check_open_chunk()
        while self._checks:
            self._store(self._checks.popleft())
        self.appending = False
        for file in self.files:
            file.written.result()

    def has_failed(self) -> bool:
        """Whether the spool is unusable, because a write failed or an append was interrupted."""
        return self.appending or any(file.written.exception() for file in self.files)

    def delete(self) -> None:
        """Remove the copy from the disk."""
        wait([file.written for file in self.files])
        shutil.rmtree(self.directory)

    def move_starts(self, starts: Offsets) -> None:
        """Set the start offsets, and delete the files that hold only earlier records."""
        self.finish()
        self.starts = starts
        for file in list(self.files):
            if all(end <= starts.get(name, 0) for name, end in file.ends.items()):
                self.files.remove(file)
                file.path.unlink()

    def _submit(self, work: Callable[[], _T]) -> Future[_T]:
        try:
            return self.pool.submit(work)
        except RuntimeError:  # a pool refuses work once the main thread has ended
            done: Future[_T] = Future()
            done.set_result(work())
            return done

    def _plain(self) -> Schema | None:
        """Return the types that a value must fit to be stored as it is, if there are such types.

        Connect's `{"schema": …, "payload": …}` envelopes always need conversion. An envelope can
        fit only if the inferred schema has a field `payload`, so the result is None in that case.
        """
        is_json = self.value_format in ("auto", "json") and "payload" not in self.schema.fields
        return self.schema.for_plain_json() if is_json else None

    def _check_open_chunk(self) -> None:
        """Close the current chunk and start its check, storing earlier chunks if too many wait.

        Types only ever widen, so a value that fits them now still fits when its chunk is stored.
        """
        chunk, self._open = self._open, _Chunk()
        values, fits, plain = None, None, self._plain()
        if plain and (pattern := pattern_of(plain.fields)):
            values = joined_column(chunk.batches, keys=False)
            fits = self._submit(partial(all_match, values, pattern))
        self._checks.append(_Check(chunk, values, fits))
        while len(self._checks) > (0 if fits is None else _CHECKERS):
            self._store(self._checks.popleft())

    def _store(self, check: _Check) -> None:
        batches, values, parsed = check.chunk.batches, check.values, []
        if check.fits is None or not check.fits.result() or not self._plain():
            parsed = [self._values(*each) for each in _slices(batches)]
            values = pa.concat_arrays([pa.array(each.objects, pa.binary()) for each in parsed])
        count, texts = sum(map(len, batches)), pa.nulls(len(values), pa.string())
        declared = _integers([each.declared for each in parsed] or [_filled(0, count)], pa.int32())
        if any(each.unparsed for each in parsed):
            texts = _strings(_joined(p.unparsed or [None] * len(p.objects) for p in parsed))
        partitions = (_filled(each.partition, len(each)) for each in batches)
        makers: dict[str, Callable[[], Any]] = {
            "_key": lambda: self._key_column(check.chunk),
            "_timestamp": lambda: _integers(
                (array("q", b.timestamps) for b in batches), pa.int64()
            ),
            "_partition": lambda: _integers(partitions, pa.int32()),
            "_offset": lambda: pa.concat_arrays(list(map(_offsets, batches))),
            "_headers": lambda: _headers(check.chunk, count),
        }
        columns = [
            pa.nulls(count, _SCHEMA.field(name).type) if name in self.omitted else make()
            for name, make in makers.items()
        ]
        if self.value_format == OTLP_LOGS:
            rows = [n * _SLICE_RECORDS + at for n, p in enumerate(parsed) for at in p.records or ()]
            columns = [each.take(pa.array(rows, pa.int64())) for each in columns]
        columns += [declared, values.view(pa.string()), texts]
        self._chunks.append(pa.RecordBatch.from_arrays(columns, schema=_SCHEMA))
        self._bytes += self._chunks[-1].get_total_buffer_size()
        self.tail_ends |= {(self.topic, batch.partition): batch.next_offset for batch in batches}
        if self._bytes >= _FILE_BYTES:
            self._flush()
        elif len(self._chunks) > _MAX_CHUNKS:
            self._chunks = self.tail().combine_chunks().to_batches()

    def _flush(self) -> None:
        table, path = self.tail(), self.directory / f"{self._written}.parquet"
        if len(self.files) >= _WRITERS:
            self.files[-_WRITERS].written.result()
        compression = "none" if len(self.files) < _UNCOMPRESSED_FILES else "lz4"
        written = self._submit(partial(_write, table, path, compression))
        self.files.append(_File(path, self.tail_ends, _unparsed(table), written))
        self._chunks, self.tail_ends, self._bytes = [], {}, 0
        self._written += 1

    def _key_column(self, chunk: _Chunk) -> Any:
        """Return a chunk's keys as Arrow strings. Plain text keys need no Python object each."""
        headers = chain.from_iterable(b.headers for b in chunk.batches) if chunk.has_headers else ()
        names = {name for pairs in headers for name, _ in pairs}
        if self.key_format == "auto" and "__key_schema_id" not in names:
            keys = joined_column(chunk.batches, keys=True)
            content = bytes(keys.buffers()[2] or b"")
            if not is_binary([content]) and not may_have_envelopes([content]):
                with suppress(pa.ArrowInvalid):
                    return _utf8(keys)
        return _strings(_joined(map(self._keys, chunk.batches)))

    def _keys(self, batch: Batch) -> list[bytes | None]:
        keys = batch.keys
        names = {name for headers in filter(None, batch.headers) for name, _ in headers}
        if self.key_format != "auto" or "__key_schema_id" in names or is_binary(keys):
            done: dict[int, bytes | None] = {}
            for indexes, texts, declared in self._registered(keys, batch.headers, "key"):
                with suppress(ValueError):
                    done.update(zip(indexes, key_texts(texts, declared), strict=True))
            keys = [
                done.get(at) if key is None or at in done else self._key(key, batch, at)
                for at, key in enumerate(keys)
            ]
        return list(map(unwrap_key, keys)) if may_have_envelopes(keys) else keys

    def _key(self, key: bytes, batch: Batch, at: int) -> bytes | None:
        context = Context(self.topic, "key", batch.headers[at])
        if self.key_format == "auto" and not (is_binary([key]) or names_a_schema(key, context)):
            return key
        try:
            found = self.decoder.decode(key, context, self.key_format)
        except ValueError as error:
            place = f"{self.topic}-{batch.partition} at offset {batch.offsets[at]}"
            raise SqlError(f"{place}: {error}. Choose another key format.") from None
        if self.key_format == "auto":
            if found.format == "hex":
                return key
            if found.format not in _CERTAIN:
                self.guesses.add(("key", found.format))
        if found.format == "registry":
            from barnabas.rows.registry_types import plan_for

            plan = plan_for(self.decoder.describe(key, context))
            with suppress(ValueError):
                return key_text(*planned_json(found.value, plan, None))
        return found.text().encode()

    def _fields(self, description: Description) -> frozenset[str] | None:
        from barnabas.rows.registry_types import plan_for

        if self.names is None or (fields := plan_for(description).fields) is None:
            return None
        self.lacks_fields = True
        return frozenset(name for name in fields if name.lower() in self.names)

    def _registered(
        self, column: list[bytes | None], headers: list[Headers], part: Literal["key", "value"]
    ) -> Iterator[_Converted]:
        """Convert the usual records of each registered schema together, and skip all others."""
        is_key = part == "key"
        form, fields = (
            (self.key_format, lambda _: None) if is_key else (self.value_format, self._fields)
        )
        for group in self.decoder.groups(column, headers, Context(self.topic, part), form, fields):
            from barnabas.rows.registry_types import plan_for

            plan, indexes, rows = plan_for(group.description), group.indexes, group.values
            with suppress(ValueError, RecursionError):
                times = (
                    [exact_times(headers[at]) for at in indexes]
                    if any(headers) and not is_key
                    else []
                )
                for row, exact in zip(rows, times, strict=False):
                    if exact:
                        with_micros(row, exact)
                if together := plan.from_rows(rows, fields(group.description)):
                    yield _Converted(indexes, *together)
                    continue
                alone = map(planned_json, rows, repeat(plan), times or repeat(None))
                yield from _by_declaration(indexes, alone if is_key else starmap(as_fields, alone))

    def _values(self, raw: list[bytes | None], headers: list[Headers]) -> _Parsed:
        """Convert values to JSON objects, and widen the schema to fit them."""
        if (plain := self._plain()) and plain.fits(raw):
            return _Parsed(raw, [], _filled(0, len(raw)))
        if self.value_format == OTLP_LOGS:
            return self._logs(raw)
        groups = list(self._registered(raw, headers, "value"))
        values, numbers = list(raw), _filled(0, len(raw))
        unparsed: dict[int, bytes | None] = {}
        if sum(len(each.indexes) for each in groups) < len(raw):
            alone = {}
            for at in sorted(set(self._unusual(raw)).difference(*(e.indexes for e in groups))):
                try:
                    if (value := raw[at]) is not None:
                        values[at] = None
                        alone[at] = self._as_object(value, headers[at])
                except PlainText:
                    unparsed[at] = raw[at]
                except (ValueError, RecursionError) as error:
                    unparsed[at], numbers[at], self.reason = raw[at], UNDECODED, str(error)
            groups += _by_declaration(alone, alone.values())
        for indexes, converted, declared in sorted(groups, key=lambda each: each.indexes[0]):
            self.schema.declare(declared, converted)
            number = self._indexes.setdefault(id(declared), len(self.declarations))
            if number == len(self.declarations):
                self.declarations.append(declared)
            _put(values, indexes, converted)
            _put(numbers, indexes, _filled(number, len(indexes)))
            for at in (indexes[each] for each in self.schema.misfits(converted)):
                values[at], unparsed[at], numbers[at] = None, raw[at], UNDECODED
        return _Parsed(values, [*map(unparsed.get, range(len(raw)))] if unparsed else [], numbers)

    def _unusual(self, raw: list[bytes | None]) -> Iterable[int]:
        """Return the indexes of the values that can't be stored as they are."""
        is_json = self.value_format in ("auto", "json") and not may_have_envelopes(raw)
        if (plain := self.schema.for_plain_json() if is_json else None) is self.schema:
            return self.schema.misfits(raw)
        return (at for at, value in enumerate(raw) if not (plain and plain.fits([value])))

    def _logs(self, raw: list[bytes | None]) -> _Parsed:
        objects: list[bytes | None] = []
        texts: list[bytes | None] = []
        records: list[int] = []
        for at, value in enumerate(raw):
            rows: list[Any] = [None]
            data = value
            try:
                if data is not None:
                    found = self.decoder.decode(data, Context(self.topic, "value"), OTLP_LOGS)
                    rows, data = list(map(msgspec.json.encode, found.value)), None
                    self.schema.misfits(rows)
            except ValueError as error:
                self.reason = str(error)
            objects += rows
            texts += [data] * len(rows)
            records += [at] * len(rows)
        numbers = array("i", [0 if each is None else UNDECODED for each in texts])
        return _Parsed(objects, texts, numbers, records)

    def _as_object(self, value: bytes, headers: Headers) -> tuple[bytes | None, Declaration]:
        row = as_row(self.decoder, value, Context(self.topic, "value", headers), self.value_format)
        if self.value_format == "auto" and row.format not in _CERTAIN:
            self.guesses.add(("value", row.format))
        return row.json, row.declared


def _slices(batches: list[Batch]) -> Iterator[tuple[list[bytes | None], list[Headers]]]:
    values, headers = _joined(b.values for b in batches), _joined(b.headers for b in batches)
    for at in range(0, len(values), _SLICE_RECORDS):
        yield values[at : at + _SLICE_RECORDS], headers[at : at + _SLICE_RECORDS]


def _by_declaration(
    indexes: Iterable[int], results: Iterable[tuple[bytes | None, Declaration]]
) -> list[_Converted]:
    found: dict[int, tuple[dict[int, bytes], Declaration]] = {}
    for at, (data, declared) in zip(indexes, results, strict=True):
        if data is not None:
            found.setdefault(id(declared), ({}, declared))[0][at] = data
    return [_Converted([*some], [*some.values()], declared) for some, declared in found.values()]


def _write(table: Any, path: Path, compression: str) -> None:
    import pyarrow.parquet as pq

    pq.write_table(
        table, path, compression=compression, use_dictionary=False, write_statistics=False
    )


def _joined(lists: Iterable[list[_T]]) -> list[_T]:
    found: list[_T] = []
    for each in lists:
        found += each
    return found


def _put(target: MutableSequence[_T], indexes: Sequence[int], items: Sequence[_T]) -> None:
    if len(indexes) == len(target):
        target[:] = items
    else:
        deque(map(setitem, repeat(target), indexes, items), maxlen=0)


def _filled(number: int, count: int) -> array[int]:
    return array("i", [number]) * count


def _integers(parts: Iterable[array[int]], kind: Any) -> Any:
    data = pa.py_buffer(b"".join(parts))
    return pa.Array.from_buffers(kind, len(data) // kind.byte_width, [None, data])


def _offsets(batch: Batch) -> Any:
    end = batch.next_offset
    if batch.index(end - len(batch)):  # Compaction has left gaps.
        return _integers([array("q", batch.offsets)], pa.int64())
    return pa.arange(end - len(batch), end)


def _unparsed(table: Any) -> int:
    return int(len(table) - table["_text"].null_count)


def _utf8(binary: Any) -> Any:
    """Cast an array to text, without the slow import of `pyarrow.compute`."""
    (text := binary.view(pa.string())).validate(full=True)
    return text


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode("utf-8", "backslashreplace")


def _strings(column: list[bytes | None]) -> Any:
    try:
        return _utf8(pa.array(column, pa.binary()))
    except pa.ArrowInvalid:
        return pa.array(map(_text, column), pa.string())


def _headers(chunk: _Chunk, count: int) -> Any:
    """Return each record's headers as an Arrow map. If a name is repeated, the last one wins."""
    if not chunk.has_headers:
        ends = pa.repeat(pa.scalar(0, pa.int32()), count + 1)
        return pa.MapArray.from_arrays(ends, pa.array([], pa.string()), pa.array([], pa.string()))
    headers = _joined(batch.headers for batch in chunk.batches)
    maps = [[(name, _text(value)) for name, value in dict(each).items()] for each in headers]
    return pa.array(maps, _SCHEMA.field("_headers").type)
