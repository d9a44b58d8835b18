"""Decides which records each change to the registry writes.

A decision is a pure function. It reads the state and returns a `Decision` with the response and the
records to append, or it raises `RegistryError`. The state changes only when the store applies those
records.

A decision is valid only for the state that it read. For example, two decisions on the same state
would give the same free id to two schemas. The store must therefore commit a decision's records
atomically, and only if no other record was committed in between. `topic_store` explains how.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

import msgspec
from msgspec.structs import replace

from barnabas.registry import compatibility, formats, identity, ids
from barnabas.registry.contracts import (
    checked_metadata,
    checked_rules,
    contract,
    has_contract,
    with_contract,
)
from barnabas.registry.errors import Code, InvalidSchema, RegistryError
from barnabas.registry.records import (
    JsonObject,
    Key,
    Record,
    Reference,
    Restored,
    RetiredId,
    Version,
)
from barnabas.registry.state import RegistryState
from barnabas.registry.subjects import DEFAULT_CONTEXT, check_name, context_of, split
from barnabas.wire.lineage import Departure, first_unused_id

T = TypeVar("T")
MODES: Final = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT")
MAX_INT: Final = 2**31 - 1
LATEST: Final = -1
_IDS_PER_SECOND: Final = 10
MAX_RECORD_BYTES: Final = 1_000_000
"""The size limit of one record, chosen to fit a topic's default `max.message.bytes`."""


@dataclass(frozen=True, slots=True)
class Decision(Generic[T]):
    """The response to a request, and the records that must be committed before it is sent."""

    result: T
    records: Sequence[Record] = ()
    imported: bool = False
    """Whether the records import a schema that another registry has already stored.

    `MAX_RECORD_BYTES` does not apply to them, only the topic's size limit.
    """

    def __post_init__(self) -> None:
        for key, value in () if self.imported else self.records:
            if len(key) + len(value or b"") > MAX_RECORD_BYTES:
                reason = f"its record would have more than {MAX_RECORD_BYTES} bytes"
                raise InvalidSchema(reason, Code.TOO_LARGE)


class SchemaRequest(msgspec.Struct, frozen=True, rename="camel"):
    """The body of a request that carries a schema."""

    schema: str | None = None
    schema_type: str | None = None
    references: tuple[Reference, ...] | None = None
    metadata: JsonObject | None = None
    rule_set: JsonObject | None = None
    id: int | None = None
    version: int | None = None


def live_versions(state: RegistryState, subject: str, *, deleted: bool = False) -> list[Version]:
    """Return a subject's versions, oldest first. Raises `RegistryError` if it has none.

    With `deleted`, soft-deleted versions are included.
    """
    found = state.versions(subject, deleted=deleted)
    if not found:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")
    return found


def find_version(
    state: RegistryState, subject: str, number: int, *, deleted: bool = False
) -> Version:
    """Return the subject's version `number`, which may be `LATEST`. Raises `RegistryError`."""
    found = state.subjects.get(subject, {}).get(number)
    if found is not None and (deleted or not found.deleted):
        return found
    versions = live_versions(state, subject, deleted=deleted)
    if number != LATEST:
        raise RegistryError(Code.VERSION_NOT_FOUND, f"Version {number} not found.")
    return versions[-1]


def draft(state: RegistryState, subject: str, request: SchemaRequest) -> Version:
    """Turn a request into a `Version` that has no number or id yet. Raises `RegistryError`.

    The schema is not parsed. References to a `LATEST` version get that version's current number.
    """
    if not request.schema or request.schema.isspace():
        raise RegistryError(Code.INVALID_SCHEMA, "Empty schema")
    references = tuple(
        replace(each, version=state.referenced(each, subject).version)
        if each.version == LATEST
        else each
        for each in request.references or ()
    )
    return Version(
        subject=subject,
        version=0,
        id=0,
        schema_type=request.schema_type or "AVRO",
        references=references,
        metadata=checked_metadata(request.metadata),
        rule_set=checked_rules(request.rule_set),
        schema=request.schema,
        deleted=False,
    )


def _validate(state: RegistryState, new: Version) -> None:
    """Parse a new schema and run the strict checks on it. Raises `InvalidSchema`.

    The config `validateNewSchemas=false` turns the strict checks off.
    """
    source = state.source(new)
    formats.parse(source)
    try:
        formats.parse(
            source, strict=state.config(new.subject).get("validateNewSchemas") is not False
        )
    except InvalidSchema as error:
        advice = "The config validateNewSchemas=false turns this check off"
        raise InvalidSchema(f"{error.reason.rstrip('.')}. {advice}") from None


def _normalizes(state: RegistryState, subject: str, asked: bool) -> bool:
    return asked or state.config(subject).get("normalize") is True


def look_up(
    state: RegistryState, subject: str, request: SchemaRequest, *, normalize: bool, deleted: bool
) -> Version:
    """Return the subject's version that has the request's schema. Raises `RegistryError`."""
    versions = live_versions(state, subject, deleted=deleted)
    normalize = _normalizes(state, subject, normalize)
    new = draft(state, subject, request)
    among = [
        each
        for each in versions
        if new.metadata in (None, each.metadata or {})
        and new.rule_set in (None, each.rule_set or {})
    ]
    found = identity.find(state, new, among, normalize=normalize, loose=True)
    if found is None:
        merged = with_contract(state, new)
        among = [each for each in versions if has_contract(each, merged) or has_contract(each, new)]
        found = identity.find(state, new, among, normalize=normalize, loose=True)
    if found is None:
        formats.parse(state.source(new))
        raise RegistryError(Code.SCHEMA_NOT_FOUND, "Schema not found")
    return found


def check_compatibility(
    state: RegistryState, subject: str, request: SchemaRequest, number: int | None
) -> list[str]:
    """Return the reasons why the request's schema is incompatible, or an empty list if it is not.

    The schema is compared with version `number`. If that is None, it is compared with the versions
    that the subject's compatibility level selects.
    """
    earlier = state.versions(subject)
    if number == LATEST:
        earlier = earlier[-1:]
    elif number is not None:
        earlier = [each for each in earlier if each.version == number]
        if not earlier:
            raise RegistryError(Code.VERSION_NOT_FOUND, f"Version {number} not found.")
    new = draft(state, subject, request)
    _validate(state, new)
    return compatibility.check(state, with_contract(state, new), earlier)


def register(
    state: RegistryState, subject: str, request: SchemaRequest, *, normalize: bool = False
) -> Decision[Version]:
    """Add a schema to a subject, unless the subject already has it. Raises `RegistryError`."""
    check_name(subject, holds_schemas=True)
    normalize = _normalizes(state, subject, normalize)
    live = state.versions(subject)
    if not request.schema and live and (request.metadata, request.rule_set) != (None, None):
        last = live[-1]
        request = replace(
            request, schema=last.schema, schema_type=last.schema_type, references=last.references
        )
    given = draft(state, subject, request)
    wanted_id = request.id if request.id is not None and request.id >= 0 else None
    wanted_number = max(request.version or 0, 0)
    if state.mode(subject) == "IMPORT":
        _check_importable(state, given)
        given = replace(given, metadata=given.metadata or None, rule_set=given.rule_set or None)
        return _import(state, given, wanted_id, wanted_number)
    new = with_contract(state, given)
    among = [
        each
        for each in live
        if (has_contract(each, new) or has_contract(each, given))
        and wanted_number in (0, each.version)
    ]
    existing = identity.find(state, new, among, normalize=normalize)
    if existing is not None and wanted_id in (None, existing.id):
        return Decision(existing)
    new = identity.printed(state, new, normalize)
    _check_writable(state, subject)
    if wanted_id is not None:
        raise RegistryError(Code.NOT_PERMITTED, f"Subject {subject} is not in import mode")
    _validate(state, given)
    formats.parse(state.source(new))
    for reference in new.references:
        if state.referenced(reference, subject).deleted:
            raise InvalidSchema(f"the reference {reference.name!r} names a deleted version")
    number = _next_number(state, subject)
    if wanted_number not in (0, number):
        raise InvalidSchema(f"the version must be {number}, one more than the previous version")
    if messages := compatibility.check(state, new, live):
        raise RegistryError(
            Code.INCOMPATIBLE,
            "Schema being registered is incompatible with an earlier schema for subject "
            f'"{subject}", details: [{"; ".join(messages)}]',
        )
    return _add(state, replace(new, version=number))


def _next_number(state: RegistryState, subject: str) -> int:
    number = max(state.subjects.get(subject, ()), default=0) + 1
    if number > MAX_INT:
        raise RegistryError(Code.NOT_PERMITTED, f"Subject {subject} has no version number left")
    return number


def _add(state: RegistryState, new: Version) -> Decision[Version]:
    schema_id = ids.id_for(state, new)
    if schema_id > MAX_INT:
        raise RegistryError(Code.NOT_PERMITTED, "The context has no id left; use another context")
    new = replace(new, id=schema_id, guid=ids.guid_for(state, new))
    superseded = [
        each
        for each in state.versions(new.subject, deleted=True)
        if each.deleted and each.id == new.id and not state.referrers(each)
    ]
    tombstones = [record for each in superseded for record in state.tombstones(each.key)]
    return Decision(new, [new.key.record(new), *tombstones])


def _check_importable(state: RegistryState, new: Version) -> None:
    """Raise `InvalidSchema` for an imported text that does not even look like its format.

    Existing records carry the id of an imported schema, so the schema is stored even if this
    registry can't parse it or resolve its references.
    """
    if not formats.is_well_formed(formats.SchemaSource(new.schema_type, new.schema, ())):
        formats.parse(state.source(new))


def _import(
    state: RegistryState, new: Version, schema_id: int | None, number: int
) -> Decision[Version]:
    """Store a version unchanged, under the id that the request gives (the mode IMPORT).

    Raises `RegistryError` if the id belongs to another schema, or if the version number is in use.
    """
    subject, name = new.subject, context_of(new.subject)
    if schema_id is None:
        text = f"Subject {subject} is in import mode, so the request needs an id"
        raise RegistryError(Code.NOT_PERMITTED, text)
    if max(schema_id, number) > MAX_INT:
        raise InvalidSchema(f"the id and the version may be at most {MAX_INT}")
    new = replace(new, id=schema_id, guid=ids.guid_for(state, new))
    holder, guids = state.by_id(schema_id, name), state.contexts[name].guids
    if holder is not None:
        holder = ids.resolve(state, holder, subject)
        found = identity.find(state, new, [holder], normalize=False)
        same = found is not None and contract(holder) == contract(new)
        new = replace(holder, subject=subject, deleted=False)
    else:
        spellings = [new.guid, new.content.guid()]
        with suppress(InvalidSchema):
            spellings.append(identity.printed(state, new, False).content.guid())
        same = schema_id not in guids or guids[schema_id] in spellings
        new = replace(new, guid=guids.get(schema_id, new.guid))
    if not same:
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"Overwrite new schema with id {schema_id} is not permitted: the id was given to "
            "another schema. Import into another context.",
        )
    for each in state.versions(subject):
        if each.id == schema_id and number in (0, each.version):
            return Decision(each)
    new = replace(new, version=number or _next_number(state, subject))
    old = state.subjects.get(subject, {}).get(new.version)
    if old is None or old.id == new.id:
        return Decision(new, [new.key.record(new)], imported=True)
    if not old.deleted or state.referrers(old):
        text = f"Version {old.version} of subject {subject} has the id {old.id}; delete it first"
        raise RegistryError(Code.NOT_PERMITTED, text)
    return Decision(new, [_retire(old), new.key.record(new)], imported=True)


def _check_writable(state: RegistryState, subject: str) -> None:
    if state.mode(subject) not in ("READWRITE", "IMPORT"):
        what = f"Subject {subject}" if subject else "The registry"
        raise RegistryError(Code.NOT_PERMITTED, f"{what} is in read-only mode")


def _retire(version: Version) -> Record:
    return RetiredId(1, context_of(version.subject), version.id, version.guid).record()


def skip_ids(state: RegistryState, restore: Departure, now_ms: int) -> list[Record]:
    """Return the records that reserve the schema ids that were lost in a restore or a rollback.

    The argument `restore` describes a restore from a backup, or a rollback of the disks, that took
    the topic back to an earlier state. The topic has lost any ids that were given out after that
    state, but clients may still have them cached.
    """

    def skipped(highest: int) -> int:
        wanted = first_unused_id(highest, restore.time_ms, now_ms, _IDS_PER_SECOND) - 1
        return min(wanted, (highest + MAX_INT) // 2)

    taken = [
        RetiredId(1, name, skipped(state.max_id(name)), None) for name in sorted(state.contexts)
    ]
    floor = skipped(max(state.floors.values(), default=0))
    return [*(each.record() for each in taken), Restored(1, restore.history, floor).record()]


def _purge(state: RegistryState, versions: Sequence[Version]) -> list[Record]:
    """Return the records that delete versions permanently.

    A `RetiredId` record keeps each version's id reserved, even after compaction.
    """
    records = [_retire(each) for each in versions]
    return records + [record for each in versions for record in state.tombstones(each.key)]


def _check_unreferenced(
    state: RegistryState, versions: Sequence[Version], *, permanent: bool
) -> None:
    """Raise `RegistryError` if another version refers to one of `versions`.

    A soft-deleted referrer only prevents a permanent deletion. It can still be fetched by its id,
    so the schemas that it refers to must stay stored.
    """
    going = {(each.subject, each.version) for each in versions}
    for version in versions:
        for user in state.referrers(version):
            if (user.subject, user.version) not in going and (permanent or not user.deleted):
                raise RegistryError(
                    Code.REFERENCED,
                    f"One or more references exist to the schema: version {user.version} of "
                    f"'{user.subject}' refers to version {version.version} of '{version.subject}'."
                    + (" Delete that permanently first." if user.deleted else ""),
                )


def _drop_settings(state: RegistryState, subject: str) -> list[Record]:
    """Return tombstones for a subject's config and mode.

    Both are removed when the subject's last version is deleted permanently.
    """
    kinds = [("CONFIG", subject in state.configs), ("MODE", subject in state.modes)]
    return [
        each for kind, is_set in kinds if is_set for each in state.tombstones(Key(kind, subject))
    ]


def delete_version(
    state: RegistryState, subject: str, number: int, *, permanent: bool
) -> Decision[int]:
    """Soft-delete a version. Raises `RegistryError`.

    With `permanent`, remove a version that is already soft-deleted.
    """
    version = find_version(state, subject, number, deleted=permanent or number != LATEST)
    _check_writable(state, subject)
    name = f"Subject '{subject}' Version {version.version}"
    if version.deleted and not permanent:
        text = f"{name} was soft deleted. Set permanent=true to delete permanently"
        raise RegistryError(Code.VERSION_SOFT_DELETED, text)
    _check_unreferenced(state, [version], permanent=permanent)
    if permanent and not version.deleted:
        text = f"{name} was not deleted first before being permanently deleted"
        raise RegistryError(Code.VERSION_NOT_SOFT_DELETED, text)
    if not permanent:
        return Decision(version.version, [version.key.record(replace(version, deleted=True))])
    records = _purge(state, [version])
    if len(state.subjects[subject]) == 1:
        records += _drop_settings(state, subject)
    return Decision(version.version, records)


def delete_subject(state: RegistryState, subject: str, *, permanent: bool) -> Decision[list[int]]:
    """Soft-delete all versions of a subject. Raises `RegistryError`.

    With `permanent`, remove a subject that is already soft-deleted.
    """
    stored, live = live_versions(state, subject, deleted=True), state.versions(subject)
    _check_writable(state, subject)
    if not live and not permanent:
        text = f"Subject '{subject}' was soft deleted. Set permanent=true to delete permanently"
        raise RegistryError(Code.SUBJECT_SOFT_DELETED, text)
    _check_unreferenced(state, live or stored, permanent=not live)
    if live and permanent:
        text = f"Subject '{subject}' was not deleted first before being permanently deleted"
        raise RegistryError(Code.SUBJECT_NOT_SOFT_DELETED, text)
    if permanent:
        records = _purge(state, stored) + _drop_settings(state, subject)
    else:
        value = {"subject": subject, "version": stored[-1].version}
        records = [Key("DELETE_SUBJECT", subject).record(value)]
    numbers = [each.version for each in live or stored]
    return Decision(numbers, records)


class ConfigRequest(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The body of `PUT /config`. A setting that is left out keeps its value."""

    compatibility: str | None = None
    compatibility_level: str | None = None
    compatibility_policy: str | None = None
    compatibility_group: str | None = None
    alias: str | None = None
    normalize: bool | None = None
    validate_fields: bool | None = None
    validate_new_schemas: bool | None = None
    validate_rules: bool | None = None
    default_metadata: JsonObject | None = None
    override_metadata: JsonObject | None = None
    default_rule_set: JsonObject | None = None
    override_rule_set: JsonObject | None = None


def set_config(state: RegistryState, subject: str, request: ConfigRequest) -> Decision[JsonObject]:
    """Change the config of a subject or a context. Raises `RegistryError`."""
    check_name(subject, holds_schemas=False)
    request = replace(
        request,
        default_metadata=checked_metadata(request.default_metadata),
        override_metadata=checked_metadata(request.override_metadata),
        default_rule_set=checked_rules(request.default_rule_set),
        override_rule_set=checked_rules(request.override_rule_set),
    )
    given: JsonObject = msgspec.to_builtins(request)
    changes = dict(given)
    level = changes.pop("compatibility", request.compatibility_level)
    if level is not None:
        changes["compatibilityLevel"] = given["compatibility"] = str(level).upper()
        if given["compatibility"] not in compatibility.LEVELS:
            raise RegistryError(
                Code.INVALID_LEVEL,
                "Invalid compatibility level. Valid values are none, backward, forward, full, "
                "backward_transitive, forward_transitive, and full_transitive",
            )
    if request.compatibility_policy is not None:
        changes["compatibilityPolicy"] = request.compatibility_policy.upper()
        if changes["compatibilityPolicy"] not in ("STRICT", "LENIENT"):
            text = "Invalid compatibility policy. Valid values are strict and lenient"
            raise RegistryError(Code.INVALID_LEVEL, text)
    _check_writable(state, subject)
    if not changes:
        return Decision(given)
    merged = {**state.configs.get(subject, {}), **changes}
    value = {name: each for name, each in {"subject": subject, **merged}.items() if each != ""}
    return Decision(given, [Key("CONFIG", subject).record(value)])


def delete_config(state: RegistryState, subject: str) -> Decision[JsonObject]:
    """Remove the config of a subject or a context, and return it. Raises `RegistryError`."""
    if split(subject)[1] and subject not in state.configs:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")
    _check_writable(state, subject)
    return Decision(state.config(subject), state.tombstones(Key("CONFIG", subject)))


def set_mode(state: RegistryState, subject: str, mode: str, *, force: bool) -> Decision[str]:
    """Change the mode of a subject or a context. Raises `RegistryError`."""
    check_name(subject, holds_schemas=False)
    mode = mode.upper()
    if mode not in MODES:
        raise RegistryError(Code.INVALID_MODE, f"Invalid mode. Valid values are {', '.join(MODES)}")
    if mode == "IMPORT" and state.mode(subject) != "IMPORT" and not force:
        context, name = split(subject)
        covered = [subject] if name else [s for s in state.subjects if context_of(s) == context]
        if any(map(state.versions, covered)):
            text = "Cannot import since found existing subjects. Set force=true to import anyway"
            raise RegistryError(Code.NOT_PERMITTED, text)
    value = {"subject": subject, "mode": mode} if subject else {"mode": mode}
    return Decision(mode, [Key("MODE", subject).record(value)])


def delete_mode(state: RegistryState, subject: str, *, recursive: bool = False) -> Decision[str]:
    """Remove the mode of a subject or a context, and return it. Raises `RegistryError`.

    For a context, `recursive` also removes the modes of its subjects.
    """
    if split(subject)[1] and subject not in state.modes:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")
    mode = state.modes.get(subject, state.mode(subject))
    scopes = {subject}
    if recursive and not split(subject)[1]:
        scopes |= {each for each in state.modes if context_of(each) == context_of(subject)}
    return Decision(mode, [r for s in sorted(scopes) for r in state.tombstones(Key("MODE", s))])


def delete_context(state: RegistryState, context: str) -> Decision[None]:
    """Remove an empty context from the list of contexts. Raises `RegistryError`.

    The ids that it gave out stay reserved.
    """
    if context == DEFAULT_CONTEXT:
        raise RegistryError(Code.NOT_PERMITTED, "The default context can't be deleted")
    if any(context_of(subject) == context for subject in state.subjects):
        text = f"The context {context} is not empty; delete its subjects permanently first"
        raise RegistryError(Code.CONTEXT_NOT_EMPTY, text)
    key = {"keytype": "CONTEXT", "tenant": "default", "context": context, "magic": 0}
    return Decision(None, [Record(state.context_keys.get(context, msgspec.json.encode(key)), None)])
