"""Which schemas the records of a batch name, and which of the records are refused.

A key or value names its schema by a prefix: an id or a GUID and, for Protobuf, message indexes. The
prefix starts the data, or is the value of a header, which then takes precedence as it does for
deserializers. No prefix starts another, so `all_accepted` only compares bytes. A null key or value
always passes. Each function raises `CorruptRecord` for a batch that can't be read.
"""

from __future__ import annotations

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
"""A Protobuf message's indexes. Empty for the other formats."""
Accepted: TypeAlias = Mapping[str, tuple[bytes, ...]]
"""The prefixes that are known to pass, for "key" and for "value" if the topic checks them."""

_ID_BYTES: Final = {b"\x00": 5, b"\x01": 17}
_RECORDS_AT_ONCE: Final = 256
_MAX_REASON_CHARS: Final = 300


class CheckedBatch(NamedTuple):
    """A batch whose header has been checked, and how many bytes it may inflate to."""

    data: Buffer
    limit: int

    def records(self) -> tuple[bytes, int]:
        """The inflated records, and their number."""
        header = read_header(self.data)
        return read_payload(self.data, 0, header, limit=self.limit), header.records_count


class Verdict(NamedTuple):
    """What the registry's state says about one id or GUID."""

    refusal: str | None
    by_message: Mapping[Path, str | None] | None = None
    """For Protobuf where the subject depends on the message: each message's refusal."""
    decode_with: SchemaSource | None = None


class Findings(NamedTuple):
    """The result for some of a batch's records."""

    errors: list[tuple[int, str]]
    """Index in the batch, and reason."""
    first_key: bytes | None
    """The key of the first record in `errors`."""
    passed: set[tuple[str, bytes]]
    """Part and prefix of the records whose schema is allowed."""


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
    """The bytes that start with the prefix, and whether they are a header's."""
    given = None if item is None else _header(part, headers)
    return (item, False) if given is None else (given, True)


def _schema_id(prefixed: bytes) -> bytes | None:
    size = _ID_BYTES.get(prefixed[:1])
    return None if size is None or len(prefixed) < size else prefixed[:size]


def schema_ids(batch: CheckedBatch, parts: Sequence[str]) -> list[tuple[str, bytes]]:
    """Each part's ids and GUIDs, with their magic byte, in the order of their first use."""
    found: dict[tuple[str, bytes], None] = {}
    for columns in iter_columns(*batch.records(), _RECORDS_AT_ONCE):
        for part in parts:
            items = columns.keys if part == "key" else columns.values
            for item, headers in zip(items, columns.headers, strict=True):
                if schema_id := _schema_id(_prefixed(part, item, headers)[0] or b""):
                    found[part, schema_id] = None
    return list(found)


@dataclass(frozen=True)
class Inspection:
    """Judges each record. It can be pickled, to run in another process."""

    batch: CheckedBatch
    parts: Sequence[str]
    verdicts: Mapping[tuple[str, bytes], Verdict]
    """For all of the batch's `schema_ids`."""

    def __call__(self, _bench: object = None) -> Iterator[Findings]:
        """The findings of a few records at a time, until there are too many errors to list."""
        first = listed = 0
        for columns in iter_columns(*self.batch.records(), _RECORDS_AT_ONCE):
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
        """The prefix of a key or value that passes. Raises `ValueError`."""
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
    """An id or a GUID with its magic byte, as messages name it."""
    return f"schema {id_or_guid(schema_id)}"


def id_or_guid(schema_id: bytes) -> int | str:
    """An id or a GUID with its magic byte, as the registry's state has it."""
    if not schema_id[0]:
        return int.from_bytes(schema_id[1:])
    text = schema_id[1:].hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"
