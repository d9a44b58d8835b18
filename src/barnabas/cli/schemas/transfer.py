"""Exports and imports a registry's schemas, with their ids, versions, references and settings."""

import graphlib
import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from barnabas.operations.exits import Exit, Failure
from barnabas.serialization.registry.admin import (
    Config,
    Content,
    RegistryAdmin,
    Stored,
    context_prefix,
    referenced_subject,
)
from barnabas.serialization.registry.schemas import RegistryError

FORMAT: Final = 1
_ALL_CONTEXTS: Final = ":.__GLOBAL:"
_NOT_PERMITTED: Final = 42205
_NOTHING_CHANGED: Final = "Nothing was changed."
_STRING_OR_CHARACTER: Final = re.compile(r"""["](?:[^"\\\n]|\\.)*+"?|'(?:[^'\\\n]|\\.)*+'?|\S""")


class Export(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    """The content of an export file.

    `configs` and `modes` are keyed by subject. The key "" stands for the entire registry, and
    `:.name:` for a context.
    """

    format: int
    versions: list[Stored]
    configs: dict[str, Config] = {}
    modes: dict[str, str] = {}
    max_ids: dict[str, int] = {}
    """The highest id that each context has ever assigned.

    A context is a namespace of subjects with its own ids. It is left out if an exported schema has
    its highest id.
    """
    dangling: list[tuple[str, int]] | msgspec.UnsetType = msgspec.UNSET
    """The (subject, version) pairs that references name, but that the registry did not have."""


class Imported(NamedTuple):
    """The result of an import: how many versions were added, and how many already existed."""

    added: int
    present: int


def export(registry: RegistryAdmin, subjects: Sequence[str]) -> Export:
    """Export `subjects` and everything that they refer to, or all subjects if none is named.

    Raises `Failure` or `RegistryError`.
    """
    found = Export(FORMAT, [])
    pending, seen = list(subjects or registry.names(deleted=True)), set()
    while pending:
        subject = pending.pop()
        if subject not in seen:
            seen.add(subject)
            versions = _versions(registry, subject)
            found.versions += versions
            pending += [
                used
                for each in versions
                for used, _ in _needs(each)
                if used not in seen and registry.numbers(used, deleted=True)
            ]
    needed = {place for each in found.versions for place in _needs(each)}
    found.dangling = (
        sorted(needed - {(v.subject, v.version) for v in found.versions}) or msgspec.UNSET
    )
    found.versions.sort(key=lambda each: (each.subject, each.version))
    highest = {context_prefix(v.subject): v for v in sorted(found.versions, key=lambda v: v.id)}
    max_ids = {} if subjects else registry.max_ids()
    found.max_ids = {c: n for c, n in sorted(max_ids.items()) if n and c not in highest}
    own = registry.own_configs()
    everywhere = {*seen, *highest, *max_ids, *own, "", _ALL_CONTEXTS}
    for scope in sorted(seen if subjects else everywhere):
        if (config := own[scope] if scope and scope in own else registry.config(scope)) is not None:
            found.configs[scope] = config
        if scope in seen and (mode := registry.mode(scope)) not in (None, "IMPORT"):
            found.modes[scope] = str(mode)
    for context, version in () if subjects else highest.items():
        if (max_id := registry.max_id(version)) > version.id:
            found.max_ids[context] = max_id
    return found


def _versions(registry: RegistryAdmin, subject: str) -> list[Stored]:
    numbers, live = registry.numbers(subject, deleted=True), registry.numbers(subject)
    if not numbers:
        raise Failure(f"There is no subject {subject}.", Exit.NOT_FOUND)
    found = [registry.stored(subject, each, deleted=True) for each in numbers]
    if found[0].subject != subject:
        raise Failure(
            f"{subject} is an alias of {found[0].subject}, so its own versions can't be read.",
            hint="Remove the alias from its config, or name the subjects to export.",
        )
    return [replace(each, deleted=each.version not in live) for each in found]


def _needs(version: Stored) -> list[tuple[str, int]]:
    """Return the subject and version of each schema that `version` refers to."""
    return [(referenced_subject(r.subject, version.subject), r.version) for r in version.references]


def parse_export(path: str, text: str) -> Export:
    """Parse the text of an export file. `path` is used in the message if it raises `Failure`."""
    try:
        found = json.loads(text)
        if isinstance(found, dict) and found.get("format", FORMAT) != FORMAT:
            raise ValueError(f"its format is {found['format']!r}; this release reads {FORMAT}")
        return msgspec.convert(found, Export)
    except (ValueError, RecursionError) as error:
        text = f"{path} is not a file of `barnabas schemas export`: {error}."
        raise Failure(text, Exit.USAGE) from None


def restore(registry: RegistryAdmin, given: Export, *, dry_run: bool = False) -> Imported:
    """Import the versions and configs that the registry lacks.

    Conflicts are detected before anything is written. If an import is interrupted, a second run
    completes it. Raises `Failure` or `RegistryError`.
    """
    ordered = _in_order(given.versions, given.dangling or ())
    subjects = sorted({each.subject for each in ordered})
    missing = _missing(registry, ordered, subjects)
    modes = {subject: registry.mode(subject) for subject in subjects}
    changed = {each.subject for each in missing} | {s for s in subjects if modes[s] == "IMPORT"}
    configs = {
        scope: config
        for scope, config in given.configs.items()
        if not config.items() <= (registry.config(scope) or {}).items()
    }
    for scope in sorted({*changed, *configs}):
        if (registry.mode(scope, inherited=True) or "").startswith("READONLY"):
            raise Failure(f"{scope or 'The registry'} is read-only.", hint=_NOTHING_CHANGED)
    if not dry_run:
        for subject in sorted(changed):
            registry.set_mode(subject, "IMPORT")
        try:
            _write(registry, ordered, missing, changed)
            for scope, config in sorted(configs.items()):
                registry.configure(scope, config)
        except RegistryError as error:
            # An error with an HTTP status means that the registry is still reachable. In that case
            # restore the subjects' modes, which would otherwise stay IMPORT.
            if error.status:
                for subject in sorted(changed):
                    registry.set_mode(subject, modes[subject])
            raise
        for subject in sorted(changed):
            before = None if modes[subject] == "IMPORT" else modes[subject]
            registry.set_mode(subject, given.modes.get(subject, before))
        for context, max_id in given.max_ids.items():
            _retire(registry, context, max_id)
    return Imported(len(missing), len(ordered) - len(missing))


def _in_order(versions: Sequence[Stored], dangling: Sequence[tuple[str, int]]) -> list[Stored]:
    """Sort the versions so that each follows those that it refers to."""
    by_place = {(each.subject, each.version): each for each in versions}
    if len(by_place) < len(versions):
        raise Failure("The file has a version of a subject twice.", Exit.USAGE)
    graph = {
        place: [n for n in _needs(each) if n not in dangling] for place, each in by_place.items()
    }
    try:
        order = list(graphlib.TopologicalSorter(graph).static_order())
    except graphlib.CycleError:
        raise Failure("The references in the file form a cycle.", Exit.USAGE) from None
    if absent := [
        f"version {number} of {name}" for name, number in order if (name, number) not in graph
    ]:
        raise Failure(f"The file refers to {absent[0]}, which is not in it.", Exit.USAGE)
    return [by_place[place] for place in order]


def _missing(registry: RegistryAdmin, versions: list[Stored], subjects: list[str]) -> list[Stored]:
    """Return the versions that must be written.

    Raises `Failure` if the registry already uses an id or a version for a different schema.
    """
    stored = {subject: registry.numbers(subject, deleted=True) for subject in subjects}
    live = {subject: stored[subject] and registry.numbers(subject) for subject in subjects}
    missing, hint = [], f"{_NOTHING_CHANGED} Import into an empty registry."
    for each in versions:
        name = f"version {each.version} of {each.subject}"
        holder = registry.with_id(each.id, context_prefix(each.subject))
        if holder is not None and _tokens(holder) != _tokens(each):
            raise Failure(f"The id {each.id} of {name} belongs to another schema here.", hint=hint)
        if each.version in stored[each.subject]:
            if (other := registry.stored(each.subject, each.version, deleted=True).id) != each.id:
                raise Failure(f"Here {name} has the id {other}, not {each.id}.", hint=hint)
            if each.deleted or each.version in live[each.subject]:
                continue
        missing.append(each)
    return missing


def _tokens(content: Content) -> list[str]:
    """Return a schema's type and tokens, for a comparison that ignores whitespace.

    Registries format the same schema differently. Whitespace inside a string is kept.
    """
    return [content.schema_type, *_STRING_OR_CHARACTER.findall("\n".join(content.lines()))]


def _write(
    registry: RegistryAdmin, ordered: list[Stored], missing: list[Stored], changed: set[str]
) -> None:
    try:
        for each in missing:
            if (given := registry.add(each.subject, each)) != each.id:
                text = f"version {each.version} of {each.subject} got the id {given}, not {each.id}"
                raise RegistryError(text, status=409)
    finally:
        for each in reversed([v for v in ordered if v.deleted and v.subject in changed]):
            if each.version in registry.numbers(each.subject):
                registry.delete(each.subject, each.version)


def _retire(registry: RegistryAdmin, context: str, schema_id: int) -> None:
    """Make sure that the registry never assigns `schema_id`, whose schema was permanently deleted.

    Old records may still carry that id. A placeholder is registered under it and deleted again.
    """
    if registry.with_id(schema_id, context) is not None:
        return
    subject = f"{context}barnabas-retired-id"
    schema = '{"type":"fixed","name":"BarnabasRetiredId","size":1}'
    registry.set_mode(subject, "IMPORT")
    try:
        registry.add(subject, Stored(schema=schema, subject=subject, version=1, id=schema_id))
        registry.delete(subject)
        registry.delete(subject, permanent=True)
    except RegistryError as error:
        # "not permitted" means that the id is already used up.
        if error.code != _NOT_PERMITTED:
            raise
    finally:
        with suppress(RegistryError):
            registry.set_mode(subject, None)
