"""Finds the schemas that the records of a batch name, and the records that must be refused.

A *part* of a record is its key or its value. A part names its schema by a *prefix*: an id or a
GUID, followed for Protobuf by message indexes. The prefix is at the start of the data or in a
record header. The header takes precedence, as it does for deserializers. A null part always passes.

No valid prefix is the start of another one, so `all_accepted` only needs to compare bytes. Every
function that reads a batch raises `CorruptRecord` if the batch is malformed.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from barnabas.records.batch import read_header
from barnabas.records.kernels.decoding import all_start_with
from barnabas.records.record import Headers, iter_columns, read_payload
from barnabas.records.validate import MAX_RECORD_ERRORS
from barnabas.registry.formats import SchemaSource
from barnabas.registry.validation.payloads import decoder
from barnabas.serialization.wire import read_message_indexes
from barnabas.wire.primitives import Buffer

Path: TypeAlias = tuple[int, ...]
"""The indexes that locate a Protobuf message in its file. Empty for the other formats."""
Accepted: TypeAlias = Mapping[str, tuple[bytes, ...]]
"""The prefixes that are known to pass, for each part ("key", "value") that the topic checks."""

_ID_BYTES: Final = {b"\x00": 5, b"\x01": 17}
_RECORDS_PER_CHUNK: Final = 256
_MAX_REASON_CHARS: Final = 300


class CheckedBatch(NamedTuple):
    """A batch whose header has been checked. `limit` is the most bytes it may decompress to."""

    data: Buffer
    limit: int

    def records(self) -> tuple[bytes, int]:
        """Return the decompressed records and their count."""
        header = read_header(self.data)
        return read_payload(self.data, 0, header, limit=self.limit), header.records_count


class Verdict(NamedTuple):
    """How to treat the records that name one id or GUID, according to the registry's state.

    `refusal` is the reason to refuse them, or None. If `decode_with` is set, their data must also
    decode with that schema.
    """

    refusal: str | None
    by_message: Mapping[Path, str | None] | None = None
    """The reason to refuse each Protobuf message, or None for a message that is allowed.

    It is only set if the subject depends on the name of the message.
    """
    decode_with: SchemaSource | None = None


class Findings(NamedTuple):
    """The result of checking a run of consecutive records in a batch."""

    errors: list[tuple[int, str]]
    """The index in the batch of each refused record, with the reason."""
    first_key: bytes | None
    """The key of the first record in `errors`."""
    passed: set[tuple[str, bytes]]
    """The (part, prefix) pairs that passed the check."""


def all_accepted(batch: CheckedBatch, accepted: Accepted) -> bool:
    """Whether every record has a prefix that is known to pass. The payload is not decoded."""
    data, count = batch.records()
    return all(
        all_start_with(data, count, part == "key", prefixes, f"__{part}_schema_id")
        for part, prefixes in accepted.items()
    )


def _header(part: str, headers: Headers) -> bytes | None:
    return dict(headers).get(f"__{part}_schema_id") if headers else None


def _prefixed(part: str, item: bytes | None, headers: Headers) -> tuple[bytes | None, bool]:
    """Return the bytes that begin with a part's prefix, and whether they come from a header."""
    given = None if item is None else _header(part, headers)
    return (item, False) if given is None else (given, True)


def _schema_id(prefixed: bytes) -> bytes | None:
    size = _ID_BYTES.get(prefixed[:1])
    return None if size is None or len(prefixed) < size else prefixed[:size]


def schema_ids(batch: CheckedBatch, parts: Sequence[str]) -> list[tuple[str, bytes]]:
    """Return the distinct (part, id or GUID) pairs of a batch, in order of first use.

    Each id or GUID includes its magic byte.
    """
    found: dict[tuple[str, bytes], None] = {}
    for columns in iter_columns(*batch.records(), _RECORDS_PER_CHUNK):
        for part in parts:
            items = columns.keys if part == "key" else columns.values
            for item, headers in zip(items, columns.headers, strict=True):
                if schema_id := _schema_id(_prefixed(part, item, headers)[0] or b""):
                    found[part, schema_id] = None
    return list(found)


@dataclass(frozen=True)
class Inspection:
    """A job that checks each record of a batch. It can be pickled, to run in another process."""

    batch: CheckedBatch
    parts: Sequence[str]
    verdicts: Mapping[tuple[str, bytes], Verdict]
    """A verdict for each pair that `schema_ids` returns for the batch."""

    def __call__(self, _bench: object = None) -> Iterator[Findings]:
        """Yield the findings for a few records at a time. Stop after `MAX_RECORD_ERRORS` errors."""
        first = listed = 0
        for columns in iter_columns(*self.batch.records(), _RECORDS_PER_CHUNK):
            errors: list[tuple[int, str]] = []
            passed: set[tuple[str, bytes]] = set()
            rows = zip(columns.keys, columns.values, columns.headers, strict=True)
            for index, (key, value, headers) in enumerate(rows, first):
                for part in self.parts:
                    try:
                        if prefix := self._check(part, key if part == "key" else value, headers):
                            passed.add((part, prefix))
                    except ValueError as error:
                        errors.append((index, f"the {part} {error}"[:_MAX_REASON_CHARS]))
                        break
            first_key = columns.keys[errors[0][0] - first] if errors else None
            yield Findings(errors[: MAX_RECORD_ERRORS - listed], first_key, passed)
            first, listed = first + len(columns.keys), listed + len(errors)
            if listed >= MAX_RECORD_ERRORS:
                return

    def _check(self, part: str, item: bytes | None, headers: Headers) -> bytes | None:
        """Check a key or a value, and return its prefix, or None if it is null.

        Raises `ValueError` with the reason if it is refused.
        """
        prefixed, in_header = _prefixed(part, item, headers)
        if item is None or prefixed is None:
            return None
        schema_id = _schema_id(prefixed)
        if schema_id is None:
            start = f"starts with {prefixed[:5].hex(' ')}" if prefixed else "is empty"
            raise ValueError(
                f"has no schema id: {'its header' if in_header else 'it'} {start}. Write it with a "
                "serializer that uses the schema registry"
            )
        refusal, by_message, source = self.verdicts[part, schema_id]
        if refusal is not None:
            raise ValueError(refusal)
        path: Path = ()
        end = len(schema_id)
        if by_message is not None or (source is not None and source.schema_type == "PROTOBUF"):
            try:
                path, end = read_message_indexes(prefixed, end)
            except ValueError as error:
                raise ValueError(f"names no message of {described(schema_id)}: {error}") from None
        if by_message is not None and (refusal := by_message.get(path, "")) is not None:
            raise ValueError(refusal or f"names no message of {described(schema_id)}: {list(path)}")
        if source is not None:
            try:
                decoder(source)(item if in_header else item[end:], path)
            except ValueError as error:
                raise ValueError(f"does not fit {described(schema_id)}: {error}") from None
        return prefixed[:end]


def described(schema_id: bytes) -> str:
    """Return "schema ID" for an error message. `schema_id` includes its magic byte."""
    return f"schema {id_or_guid(schema_id)}"


def id_or_guid(schema_id: bytes) -> int | str:
    """Decode a magic byte and the bytes after it into an id (int) or a GUID (str)."""
    if not schema_id[0]:
        return int.from_bytes(schema_id[1:])
    text = schema_id[1:].hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"
