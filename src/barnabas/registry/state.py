"""The registry's state in memory, built by applying the committed records of `_schemas` in order.

The state is a fold over the topic. Every instance, and every broker that validates records, calls
`RegistryState.apply` for each record and so arrives at the same state. A writer does not update the
state directly either, but reads its records back from the topic.

| key type          | with a value                               | as a tombstone            |
|-------------------|--------------------------------------------|---------------------------|
| SCHEMA            | adds or replaces one version of a subject  | removes the version       |
| DELETE_SUBJECT    | soft-deletes all versions up to a number   | ignored                   |
| CONFIG, MODE      | sets it for a subject or a context         | removes it                |
| CONTEXT           | adds a name to the list of contexts        | removes the name          |
| NOOP, `RetiredId` | reserves one id                            | ignored                   |
| NOOP, `Restored`  | sets a floor for new ids in all contexts   | ignored                   |
| any other         | ignored                                    | ignored                   |

A version is first *live*, then *soft-deleted* (`Version.deleted`), and finally removed by a
tombstone. A soft-deleted version is hidden from listings, but its id still resolves.

Invariants:

- An id is never given out twice, because records in users' topics carry it. Removing a version
  therefore leaves its id in `Context.guids`, and never lowers `Context.max_id`.
- That must also hold after a replay of the compacted topic, which lacks the removed versions. A
  permanent deletion therefore writes a `RetiredId` record with its tombstone.
- `subjects` holds the versions. `Context.holders`, `Context.ids`, `_by_guid` and `_referrers` are
  indexes of it, which only `_put` and `_remove` update.

`apply` does not enforce the rules of `decisions`, because another registry may have written the
topic. It tolerates an id that has two schemas (see `Context.contested`), keys whose fields Karapace
wrote in another order (see the method `tombstones`), and conflicting writes by Redpanda (see
`_lost_race`).
"""

import re
from collections import defaultdict
from typing import Final

import msgspec

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import MAX_REFERENCE_DEPTH, MAX_REFERENCES, SchemaSource
from barnabas.registry.records import (
    RESTORED_PREFIX,
    RETIRED_PREFIX,
    Content,
    JsonObject,
    Key,
    Record,
    Reference,
    Restored,
    RetiredId,
    Version,
    decode_version,
)
from barnabas.registry.subjects import (
    DEFAULT_CONTEXT,
    GLOBAL_CONTEXT,
    context_of,
    join,
    qualify,
    split,
)

_ID: Final = re.compile(rb'"id"\s*:\s*(\d{1,10})')
_KEY: Final = msgspec.json.Decoder(Key)


class Context:
    """The ids of one context, which is a namespace of subjects that counts its ids separately.

    Invariant: `max_id` never decreases, and `guids` never loses an id.
    """

    def __init__(self) -> None:
        self.max_id = 0
        self.holders: dict[int, dict[tuple[str, int], Version]] = {}
        """For each id, the versions that have it, by (subject, version). Includes soft-deleted
        ones.
        """
        self.ids: dict[Content, int] = {}
        self.guids: dict[int, str | None] = {}
        """Every id that was ever given out, with the GUID of its schema."""
        self.contested: set[int] = set()
        """The ids that another registry has stored with more than one text."""

    def take(self, schema_id: int, guid: str | None) -> None:
        """Mark an id as given out."""
        self.max_id = max(self.max_id, schema_id)
        self.guids[schema_id] = guid


class RegistryState:
    """The registry's subjects, ids, configs and modes. Only `apply` changes them."""

    def __init__(self, default_level: str = "BACKWARD") -> None:
        self.default_level = default_level
        self.subjects: dict[str, dict[int, Version]] = {}
        self.contexts: defaultdict[str, Context] = defaultdict(Context)
        self.lost_records = 0
        """How many records were deleted from the start of the topic. The store sets it."""
        self.floors: dict[str, int] = {}
        """For each restore or rollback, the floor that all new ids must be above.

        The keys and values are the `history` and the `floor` of the `Restored` records
        (`records.py`).
        """
        self.context_names = {DEFAULT_CONTEXT}
        self.configs: dict[str, JsonObject] = {}
        """The config of each subject and context, by stored name (see `subjects.join`).

        `modes` uses the same keys.
        """
        self.modes: dict[str, str] = {}
        self.context_keys: dict[str, bytes] = {}
        """The keys of the CONTEXT records that another registry wrote."""
        self._by_guid: dict[str | None, set[tuple[str, int]]] = {}
        self._referrers: dict[tuple[str, int], set[tuple[str, int]]] = {}
        self._spellings: dict[bytes, set[bytes]] = {}
        self._winners: dict[int, bytes] = {}

    def apply(self, key: bytes, value: bytes | None, offset: int = -1) -> None:
        """Apply the topic's next record. Raises `ValueError` if it is malformed.

        Records with an unknown key type are skipped.
        """
        found = _KEY.decode(key)
        subject = qualify(found.subject or "")
        if found.keytype in ("SCHEMA", "CONFIG", "MODE"):
            usual = Key(found.keytype, subject, found.version).encode()
            if usual != key:
                self._spellings.setdefault(usual, set()).add(key)
        if value is not None and self._lost_race(key, found.seq, offset):
            return
        if found.keytype == "SCHEMA":
            self._apply_version(subject, found.version or 0, value)
        elif found.keytype == "CONFIG" and value is None:
            self.configs.pop(subject, None)
        elif found.keytype == "MODE" and value is None:
            self.modes.pop(subject, None)
        elif found.keytype == "CONTEXT":
            self._apply_context(key, value)
        elif value is not None:
            self._apply_value(found.keytype, subject, value)

    def _lost_race(self, key: bytes, seq: int | None, offset: int) -> bool:
        """Whether a record that Redpanda wrote lost a race with another write and must be skipped.

        Redpanda puts the offset that the writer expected into the key, as `seq`. If two different
        keys have the same `seq`, the later record is skipped, unless it really is at that offset.
        """
        return seq is not None and self._winners.setdefault(seq, key) != key and seq != offset

    def _apply_value(self, keytype: str, subject: str, value: bytes) -> None:
        if keytype == "CONFIG":
            fields = msgspec.json.decode(value, type=JsonObject)
            fields.pop("subject", None)
            self.configs[subject] = {k: v for k, v in fields.items() if v is not None}
        elif keytype == "MODE":
            self.modes[subject] = msgspec.json.decode(value, type=_ModeValue).mode
        elif keytype == "DELETE_SUBJECT":
            last = msgspec.json.decode(value, type=_DeleteSubjectValue).version
            for each in self.versions(subject):
                if each.version <= last:
                    self._put(msgspec.structs.replace(each, deleted=True))
        elif keytype == "NOOP" and subject.startswith(RETIRED_PREFIX):
            retired = msgspec.json.decode(value, type=RetiredId)
            self.contexts[retired.context].take(retired.id, retired.guid)
        elif keytype == "NOOP" and subject.startswith(RESTORED_PREFIX):
            restored = msgspec.json.decode(value, type=Restored)
            self.floors[restored.history] = restored.floor

    def _apply_context(self, key: bytes, value: bytes | None) -> None:
        name = msgspec.json.decode(key, type=_ContextKey).context
        if value is not None:
            self.context_names.add(name)
            self.context_keys[name] = key
        elif name != DEFAULT_CONTEXT:
            self.context_names.discard(name)

    def _apply_version(self, subject: str, number: int, value: bytes | None) -> None:
        if value is None:
            self._remove(subject, number)
            return
        try:
            version = decode_version(value)
        except ValueError:
            # Produced records may carry the id of this unreadable version, so keep the id reserved.
            if match := _ID.search(value):
                self.contexts[context_of(subject)].take(int(match[1]), None)
            raise
        self._put(msgspec.structs.replace(version, subject=subject, version=number))

    def _put(self, version: Version) -> None:
        place, name = (version.subject, version.version), context_of(version.subject)
        self._remove(*place)
        self.subjects.setdefault(version.subject, {})[version.version] = version
        self.context_names.add(name)
        context = self.contexts[name]
        context.take(version.id, version.guid)
        if (other := self.by_id(version.id, name)) and other.content[:3] != version.content[:3]:
            context.contested.add(version.id)
        context.holders.setdefault(version.id, {})[place] = version
        context.ids[version.content] = version.id
        self._by_guid.setdefault(version.guid, set()).add(place)
        for each in version.references:
            target = (qualify(each.subject, name), each.version)
            self._referrers.setdefault(target, set()).add(place)

    def _remove(self, subject: str, number: int) -> None:
        version = self.subjects.get(subject, {}).pop(number, None)
        if version is None:
            return
        if not self.subjects[subject]:
            del self.subjects[subject]
        place, name = (subject, number), context_of(subject)
        context = self.contexts[name]
        del context.holders[version.id][place]
        if not context.holders[version.id]:
            del context.holders[version.id]
            if context.ids.get(version.content) == version.id:
                del context.ids[version.content]
        self._by_guid[version.guid].discard(place)
        for each in version.references:
            self._referrers[qualify(each.subject, name), each.version].discard(place)

    def tombstones(self, key: Key) -> list[Record]:
        """Return the tombstones that delete a key, one for each encoding of it in the topic.

        Karapace, another registry, has written keys with their fields in a different order.
        Compaction compares keys as bytes, so it removes such a record only if a tombstone has the
        same encoding.
        """
        usual = key.encode()
        return [Record(each, None) for each in (usual, *sorted(self._spellings.get(usual, ())))]

    def versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """Return a subject's versions, oldest first. `deleted` includes the soft-deleted ones."""
        found = sorted(self.subjects.get(subject, {}).items())
        return [each for _, each in found if deleted or not each.deleted]

    def max_id(self, context: str) -> int:
        """Return the highest id that may have been given out in a context.

        It is at least `lost_records`, because each lost record may have used an id. It is also at
        least the floor of every restore.
        """
        return max(self.contexts[context].max_id, self.lost_records, *self.floors.values())

    def holders(self, schema_id: int, context: str = DEFAULT_CONTEXT) -> list[Version]:
        """The versions that have this id, soft-deleted ones too."""
        found = self.contexts.get(context)
        return [] if found is None else list(found.holders.get(schema_id, {}).values())

    def by_id(self, schema_id: int, context: str = DEFAULT_CONTEXT) -> Version | None:
        """Return any one of the versions that have this id, or None."""
        found = self.contexts.get(context)
        holders = None if found is None else found.holders.get(schema_id)
        return next(iter(holders.values())) if holders else None

    def by_guid(self, guid: str) -> list[Version]:
        """The versions of all contexts that have this GUID."""
        return [self.subjects[s][v] for s, v in sorted(self._by_guid.get(guid, ()))]

    def referrers(self, version: Version) -> list[Version]:
        """Return the versions that refer to `version`, including soft-deleted ones."""
        places = self._referrers.get((version.subject, version.version), ())
        return [self.subjects[s][v] for s, v in sorted(places)]

    def unaliased(self, subject: str) -> str:
        """Return the target of `subject` if it is an alias, and otherwise `subject` itself.

        The target may be in another context.
        """
        alias = self.configs.get(subject, {}).get("alias")
        return qualify(str(alias), context_of(subject)) if alias and split(subject)[1] else subject

    def config(self, subject: str) -> JsonObject:
        """Return the config in effect for a subject.

        Each setting comes from the subject, else its context, else the global context. `alias` is
        not inherited.
        """
        merged: JsonObject = {"compatibilityLevel": self.default_level}
        for scope in reversed(_scopes(subject)):
            merged.pop("alias", None)
            merged |= self.configs.get(scope, {})
        return merged

    def mode(self, subject: str) -> str:
        """Return the mode in effect for a subject.

        It comes from the subject, else its context, else the global context. READONLY_OVERRIDE wins
        if any of these has it, or if the default context has it.
        """
        modes = [self.modes[scope] for scope in _scopes(subject) if scope in self.modes]
        if "READONLY_OVERRIDE" in (*modes, self.modes.get("")):
            return "READONLY_OVERRIDE"
        return modes[0] if modes else "READWRITE"

    def source(self, version: Version) -> SchemaSource:
        """Return a version's schema with all that it refers to, as input for `formats.parse`.

        Raises `InvalidSchema` if a reference is missing, or if references exceed a limit.
        """
        resolved: dict[tuple[str, int], SchemaSource] = {}

        def build(each: Version, depth: int) -> SchemaSource:
            if depth > MAX_REFERENCE_DEPTH:
                raise InvalidSchema(
                    f"references form a cycle or are more than {MAX_REFERENCE_DEPTH} deep"
                )
            used = []
            for reference in each.references:
                target = self.referenced(reference, each.subject)
                place = (target.subject, target.version)
                if place not in resolved:
                    resolved[place] = build(target, depth + 1)
                if len(resolved) > MAX_REFERENCES:
                    raise InvalidSchema(f"it refers to more than {MAX_REFERENCES} schemas")
                used.append((reference.name, resolved[place]))
            return SchemaSource(each.schema_type, each.schema, tuple(used))

        return build(version, 0)

    def referenced(self, reference: Reference, referrer: str) -> Version:
        """Return the version that a reference in the subject `referrer` points to.

        The version number -1 means the latest. Raises `InvalidSchema` if the version does not
        exist.
        """
        subject = qualify(reference.subject, context_of(referrer))
        found = self.subjects.get(subject, {}).get(reference.version)
        if reference.version == -1:
            found = next(reversed(self.versions(subject)), None)
        if found is None:
            raise InvalidSchema(
                f"the reference {reference.name!r} names version {reference.version} of the "
                f"subject {subject!r}, which does not exist"
            )
        return found


def _scopes(subject: str) -> list[str]:
    """Return the names that a subject's settings come from, starting with the most specific."""
    return list(dict.fromkeys([subject, join(context_of(subject), ""), join(GLOBAL_CONTEXT, "")]))


class _ModeValue(msgspec.Struct):
    mode: str


class _DeleteSubjectValue(msgspec.Struct):
    version: int


class _ContextKey(msgspec.Struct):
    context: str
