"""A local copy of a range of a topic: Parquet files, and the newest records in memory.

Every value is stored as JSON text, and the column types are inferred on the way (`inference.py`).
Records pass through these stages:

1. The caller's thread fetches batches, and `append` gathers them in a *chunk*.
2. When the chunk is full, a pool thread checks its values against the known types (`patterns.py`).
3. Chunks are added in order to the *tail*, the records that are in memory. Only a chunk that failed
   the check, or could not be checked, has its values examined in Python.
4. When the tail is large enough, a pool thread writes it to a Parquet file.
"""

from __future__ import annotations

import codecs
import shutil
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor, Future, wait
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import accumulate, chain
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from barnabas import Batch
from barnabas.client.consumer.arrow import joined_column, payload_bytes
from barnabas.client.consumer.last_records import Offsets
from barnabas.client.record_formats import CONTROL_BYTES, RecordDecoder, names_a_schema
from barnabas.records.record import Headers
from barnabas.serialization.base import Context
from barnabas.sql.envelope import key_text, may_have_envelopes, unwrap, unwrap_key
from barnabas.sql.errors import SqlError
from barnabas.sql.inference import Declaration, Schema
from barnabas.sql.patterns import all_match, pattern_of
from barnabas.sql.typed_values import planned_json, typed_json
from barnabas.wire import micros_header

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
_BATCH_BYTES: Final = 1_000
_RECORD_BYTES: Final = 100
"""The estimated memory overhead of a record or a header. `_BATCH_BYTES` is that of a batch."""
_WRITERS: Final = 3
"""The most files that are written at a time. Each stays in memory until it is written."""
_CHECKERS: Final = 3
"""The most chunks that are checked at a time."""
THREADS: Final = _WRITERS + _CHECKERS
_TEXT_BYTES: Final = CONTROL_BYTES.sub(b"", bytes(range(256)))
_T = TypeVar("_T")
_SCHEMA: Final = pa.schema(
    {
        "_key": pa.string(),
        "_timestamp": pa.int64(),
        "_partition": pa.int32(),
        "_offset": pa.int64(),
        "_headers": pa.map_(pa.string(), pa.string()),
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

    `values` is an Arrow array. `fits` gives the outcome, or is None if no check was possible.
    """

    chunk: _Chunk
    values: Any
    fits: Future[bool] | None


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
    schema: Schema = field(default_factory=Schema)
    starts: Offsets = field(default_factory=dict)
    positions: Offsets = field(default_factory=dict)
    files: list[_File] = field(default_factory=list)
    reason: str = ""
    """Why the last unparsed value did not parse."""
    guesses: set[tuple[str, str]] = field(default_factory=set)
    """The formats that were guessed and may be wrong, as ("key" or "value", format)."""
    appending: bool = False
    """True while records are being added, and so may not agree with `positions`.

    If Ctrl-C or an error leaves it set, the spool is not used again.
    """
    _open: _Chunk = field(default_factory=_Chunk)
    _checks: deque[_Check] = field(default_factory=deque)
    _chunks: list[Any] = field(default_factory=list)
    _ends: Offsets = field(default_factory=dict)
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
            wider._values(batch)
        wider.reason = self.reason or wider.reason
        return wider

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

    def _is_plain(self) -> bool:
        """Whether a value that fits the inferred schema can be stored as it is, without conversion.

        Connect's `{"schema": …, "payload": …}` envelopes always need conversion. An envelope can
        fit only if the inferred schema has a field `payload`, so the result is False in that case.
        """
        is_json = self.value_format in ("auto", "json")
        return is_json and not self.schema.declared and "payload" not in self.schema.fields

    def _check_open_chunk(self) -> None:
        """Close the current chunk and start its check, storing earlier chunks if too many wait.

        Types only ever widen, so a value that fits them now still fits when its chunk is stored.
        """
        chunk, self._open = self._open, _Chunk()
        values = joined_column(chunk.batches, keys=False)
        pattern = pattern_of(self.schema.fields) if self._is_plain() else None
        fits = None if pattern is None else self._submit(partial(all_match, values, pattern))
        self._checks.append(_Check(chunk, values, fits))
        while len(self._checks) > (0 if fits is None else _CHECKERS):
            self._store(self._checks.popleft())

    def _store(self, check: _Check) -> None:
        batches, values = check.chunk.batches, check.values
        texts = pa.nulls(len(values), pa.string())
        if check.fits is None or not check.fits.result() or not self._is_plain():
            parsed = [self._values(batch) for batch in batches]
            if any(unparsed for _, unparsed in parsed):
                values = pa.array(_joined(objects for objects, _ in parsed), pa.binary())
                texts = _strings(_joined(rest or [None] * len(some) for some, rest in parsed))
        makers: dict[str, Callable[[], Any]] = {
            "_key": lambda: self._key_column(check.chunk),
            "_timestamp": lambda: _integers(_joined(batch.timestamps for batch in batches)),
            "_partition": lambda: _repeated([b.partition for b in batches], batches).cast(
                pa.int32()
            ),
            "_offset": lambda: _offsets(batches),
            "_headers": lambda: _headers(check.chunk, len(values)),
        }
        columns = [
            pa.nulls(len(values), _SCHEMA.field(name).type) if name in self.omitted else make()
            for name, make in makers.items()
        ]
        columns += [values.view(pa.string()), texts]
        self._chunks.append(pa.RecordBatch.from_arrays(columns, schema=_SCHEMA))
        self._bytes += self._chunks[-1].get_total_buffer_size()
        self._ends |= {(self.topic, batch.partition): batch.next_offset for batch in batches}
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
        self.files.append(_File(path, self._ends, _unparsed(table), written))
        self._chunks, self._ends, self._bytes = [], {}, 0
        self._written += 1

    def _key_column(self, chunk: _Chunk) -> Any:
        """Return a chunk's keys as Arrow strings. Plain text keys need no Python object each."""
        headers = chain.from_iterable(b.headers for b in chunk.batches) if chunk.has_headers else ()
        names = {name for pairs in headers for name, _ in pairs}
        if self.key_format == "auto" and "__key_schema_id" not in names:
            keys = joined_column(chunk.batches, keys=True)
            content = bytes(keys.buffers()[2] or b"")
            if not content.translate(None, _TEXT_BYTES) and not may_have_envelopes([content]):
                with suppress(pa.ArrowInvalid):
                    return keys.cast(pa.string())
        return _strings(_joined(map(self._keys, chunk.batches)))

    def _keys(self, batch: Batch) -> list[bytes | None]:
        keys = batch.keys
        names = {name for headers in filter(None, batch.headers) for name, _ in headers}
        if self.key_format != "auto" or "__key_schema_id" in names or _is_binary(keys):
            keys = [
                key if key is None else self._key(key, batch, at) for at, key in enumerate(keys)
            ]
        return list(map(unwrap_key, keys)) if may_have_envelopes(keys) else keys

    def _key(self, key: bytes, batch: Batch, at: int) -> bytes | None:
        context = Context(self.topic, "key", batch.headers[at])
        if self.key_format == "auto" and not (_is_binary([key]) or names_a_schema(key, context)):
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
            from barnabas.sql.registry_types import plan_for

            plan = plan_for(self.decoder.describe(key, context))
            with suppress(ValueError):
                return key_text(*planned_json(found.value, plan, None))
        return found.text().encode()

    def _values(self, batch: Batch) -> tuple[list[bytes | None], list[bytes | None]]:
        """Convert a batch's values to JSON objects, and widen the schema to fit them.

        Returns the objects, and a parallel list with the raw values that did not parse. That list
        is empty if no value needed conversion.
        """
        if self._is_plain() and self.schema.fits(batch.values):
            return batch.values, []
        plain = self.value_format in ("auto", "json") and not self.schema.declared
        if plain and not may_have_envelopes(batch.values):
            misfits = self.schema.misfits(batch.values)
            todo = [at for at in misfits if batch.values[at] is not None]
        else:
            todo = [at for at, value in enumerate(batch.values) if value is not None]
        if not todo:
            return batch.values, []
        values = list(batch.values)
        texts: list[bytes | None] = [None] * len(values)
        by_schema: dict[int, tuple[Declaration, list[int]]] = {}
        for at in todo:
            try:
                values[at], declared = self._as_object(values[at] or b"", batch.headers[at])
            except (ValueError, RecursionError) as error:
                values[at], texts[at] = None, values[at]
                self.reason = str(error)
                continue
            if values[at] is not None:
                by_schema.setdefault(id(declared), (declared, []))[1].append(at)
        for declared, indexes in by_schema.values():
            converted = [values[at] for at in indexes]
            self.schema.declare(declared, converted)
            for index in self.schema.misfits(converted):
                at = indexes[index]
                values[at], texts[at] = None, batch.values[at]
        return values, texts

    def _as_object(self, value: bytes, headers: Headers) -> tuple[bytes | None, Declaration]:
        context, form = Context(self.topic, "value", headers), self.value_format
        times = _times(headers) if headers else None
        if form == "json" or (form == "auto" and value.startswith(b"{")):
            with suppress(msgspec.DecodeError):
                return _from_json(value.removeprefix(codecs.BOM_UTF8), times)
        found = self.decoder.decode(value, context, form)
        if found.format == "registry":
            from barnabas.sql.registry_types import plan_for

            plan = plan_for(self.decoder.describe(value, context))
            return _as_fields(*planned_json(found.value, plan, times))
        if isinstance(found.value, msgspec.Raw):
            return _from_json(bytes(found.value), times)
        if form == "auto":
            if found.format == "text":
                raise ValueError("text; the value format `text` makes it the column value")
            if found.format == "hex" and names_a_schema(value, context):
                self.decoder.decode(value, context, "registry")  # raises an error that says why
            if found.format == "hex":
                raise ValueError("binary data; choose a value format")
            if found.format not in _CERTAIN:
                self.guesses.add(("value", found.format))
        return typed_json(found.value, times)


def _write(table: Any, path: Path, compression: str) -> None:
    pq.write_table(
        table, path, compression=compression, use_dictionary=False, write_statistics=False
    )


def _joined(lists: Iterable[list[_T]]) -> list[_T]:
    found: list[_T] = []
    for each in lists:
        found += each
    return found


def _integers(numbers: Sequence[int]) -> Any:
    return pa.Array.from_buffers(
        pa.int64(), len(numbers), [None, pa.py_buffer(array("q", numbers))]
    )


def _repeated(numbers: list[int], batches: list[Batch]) -> Any:
    """Return an array that repeats each batch's entry in `numbers` once for each of its records."""
    found = array("q")
    for number, batch in zip(numbers, batches, strict=True):
        found += array("q", [number]) * len(batch)
    return _integers(found)


def _offsets(batches: list[Batch]) -> Any:
    # Compaction has left gaps, so the offsets cannot be computed from the batches' ends.
    if any(batch.index(batch.next_offset - len(batch)) for batch in batches):
        return _integers(_joined(batch.offsets for batch in batches))
    ends = list(accumulate(map(len, batches)))
    shifts = [batch.next_offset - 1 - end for batch, end in zip(batches, ends, strict=True)]
    rows = pc.cumulative_sum(pa.repeat(pa.scalar(1, pa.int64()), ends[-1]))
    return pc.add(rows, _repeated(shifts, batches))


def _times(headers: Headers) -> micros_header.Times | None:
    data = dict(headers).get(micros_header.HEADER)
    return None if data is None else micros_header.parse(data)


def _from_json(value: bytes, times: micros_header.Times | None) -> tuple[bytes | None, Declaration]:
    return _as_fields(*unwrap(value, times))


def _as_fields(payload: bytes | None, declared: Declaration) -> tuple[bytes | None, Declaration]:
    if payload is None or isinstance(msgspec.json.decode(payload), dict):
        return payload, declared
    return b'{"value":%b}' % payload, declared


def _is_binary(column: list[bytes | None]) -> bool:
    joined = b" ".join(filter(None, column))
    try:
        joined.decode()
    except UnicodeDecodeError:
        return True
    return CONTROL_BYTES.search(joined) is not None


def _unparsed(table: Any) -> int:
    return int(pc.count(table["_text"]).as_py())


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode("utf-8", "backslashreplace")


def _strings(column: list[bytes | None]) -> Any:
    try:
        return pa.array(column, pa.binary()).cast(pa.string())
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
