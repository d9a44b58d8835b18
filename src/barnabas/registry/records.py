"""The records of the topic `_schemas`, in Confluent's format.

Compaction compares keys as bytes, so the order of a key's fields is part of the format.
"""

import hashlib
from typing import Final, NamedTuple, TypeAlias

import msgspec

TOPIC: Final = "_schemas"
RETIRED_PREFIX: Final = "__barnabas_retired_id:"
RESTORED_PREFIX: Final = "__barnabas_restored:"
JsonObject: TypeAlias = dict[str, object]


class Record(NamedTuple):
    """A record of the topic. Without a value it is a tombstone."""

    key: bytes
    value: bytes | None


class Key(msgspec.Struct, frozen=True):
    """The key of a record. A CONFIG or MODE key without a subject means the default context."""

    keytype: str
    subject: str | None = None
    version: int | None = None
    seq: int | None = None
    """The offset at which the writer expected the record to land. Only Redpanda writes this field.
    """

    def encode(self) -> bytes:
        """Return the bytes that Confluent's registry writes for this key."""
        fields: JsonObject = {"keytype": self.keytype, "subject": self.subject or None}
        if self.keytype == "SCHEMA":
            return msgspec.json.encode({**fields, "version": self.version, "magic": 1})
        return msgspec.json.encode({**fields, "magic": 0})

    def record(self, value: object) -> Record:
        """The record that stores `value` under this key."""
        return Record(self.encode(), msgspec.json.encode(value))


class Reference(msgspec.Struct, frozen=True):
    """A reference from one schema to a version of another.

    `name` is how the referring schema names it: an Avro full name, an import path or a `$ref`.
    """

    name: str
    subject: str
    version: int


class Content(NamedTuple):
    """The parts of a version that determine its id. Within a context, equal content has one id."""

    schema_type: str
    schema: str
    references: tuple[Reference, ...]
    metadata: bytes
    rule_set: bytes

    def guid(self, salt: bytes = b"") -> str:
        """Return the MD5 hash of `salt` and all fields but `schema_type`, formatted as a UUID."""
        digest = hashlib.md5(self.schema.encode(), usedforsecurity=False)
        for each in self.references:
            digest.update(f"{each.name}{each.subject}".encode())
            digest.update((each.version & 0xFFFFFFFF).to_bytes(4))
        digest.update(self.metadata + self.rule_set + salt)
        text = digest.hexdigest()
        return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


class Version(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    """One version of a subject: the value of a SCHEMA record."""

    subject: str
    version: int
    id: int
    guid: str | None = None
    schema_type: str = "AVRO"
    references: tuple[Reference, ...] = ()
    metadata: JsonObject | None = None
    rule_set: JsonObject | None = None
    schema: str
    deleted: bool

    @property
    def key(self) -> Key:
        """The key of this version's record."""
        return Key("SCHEMA", self.subject, self.version)

    @property
    def content(self) -> Content:
        """The parts of this version that determine its id."""
        metadata, rules = (
            msgspec.json.encode(each, order="sorted") if each else b""
            for each in (self.metadata, self.rule_set)
        )
        return Content(self.schema_type, self.schema, self.references, metadata, rules)


class RetiredId(msgspec.Struct, frozen=True):
    """Keeps an id reserved after compaction has removed the last version that had it.

    It is stored as the value of a NOOP record, which other registries skip.
    """

    format: int
    context: str
    id: int
    guid: str | None

    def record(self) -> Record:
        """Return the record that stores this value. Each id of each context has a different key."""
        return Key("NOOP", f"{RETIRED_PREFIX}{self.context}:{self.id}").record(self)


class Restored(msgspec.Struct, frozen=True):
    """The value of a NOOP record which says that ids were skipped after a restore or a rollback.

    A restore from a backup, or a rollback of the disks, makes the topic forget ids that were
    already given out. `history` identifies that event (see `wire/lineage.py`), so that ids are
    skipped only once for it. All new ids are above `floor` in every context, even in a context that
    the backup lacks.
    """

    format: int
    history: str
    floor: int

    def record(self) -> Record:
        """Return the record that stores this value."""
        return Key("NOOP", f"{RESTORED_PREFIX}{self.history}").record(self)


def decode_version(value: bytes) -> Version:
    """Decode the value of a SCHEMA record, and compute its GUID if missing. Raises `ValueError`."""
    try:
        found = msgspec.json.decode(value, type=Version)
    except msgspec.ValidationError:  # other registries write nulls, and leave `deleted` out
        fields = msgspec.json.decode(value, type=JsonObject)
        present = {name: each for name, each in fields.items() if each is not None}
        found = msgspec.convert({"deleted": False, **present}, Version)
    return found if found.guid else msgspec.structs.replace(found, guid=found.content.guid())
