"""Which stored version a request's schema is: the same text, else the same meaning.

A client sends what its library prints, not what was registered. The closest match wins, so versions
that differ only in spelling each keep their id.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from barnabas.registry import formats
from barnabas.registry.errors import InvalidSchema
from barnabas.registry.records import Version
from barnabas.registry.state import RegistryState

_WELL_KNOWN: Final = ("google/protobuf/", "google/type/", "confluent/meta.proto", "confluent/type/")
"""Some serializers send references for these imports, and others don't."""


def printed(state: RegistryState, version: Version, normalize: bool) -> Version:
    """The version with its schema parsed and printed again. Raises `InvalidSchema`."""
    parsed = formats.parse(state.source(version))
    if not normalize:
        return replace(version, schema=parsed.text)
    ordered = sorted(set(version.references), key=lambda each: (each.name, each.subject))
    return replace(version, schema=parsed.normalized, references=tuple(ordered))


def find(
    state: RegistryState,
    new: Version,
    among: Sequence[Version],
    *,
    normalize: bool,
    loose: bool = False,
) -> Version | None:
    """The latest of `among` that matches best. A schema that does not parse matches by its text.

    `loose` is for look-ups. It also ignores differences that a user may want to register: the
    order of fields and keywords, hints for code generators, and the subjects of references.
    """
    typed = [each for each in reversed(among) if each.schema_type == new.schema_type]
    near = [each for each in typed if set(each.references) == set(new.references)]
    text = new.schema
    with suppress(InvalidSchema):
        text = printed(state, new, normalize).schema

    def parsed(version: Version) -> formats.Parsed:
        return formats.parse(state.source(version))

    def has_meaning(each: Version) -> bool:
        is_written_out = new.schema_type == "AVRO" and not new.references  # as in generated classes
        others = set(each.references) ^ set(new.references)
        if not is_written_out and not all(r.name.startswith(_WELL_KNOWN) for r in others):
            return False
        return parsed(new).means(parsed(each), loose=False)

    def has_loose_meaning(each: Version) -> bool:
        return _alike(state.source(new), state.source(each))

    steps: list[tuple[Sequence[Version], Callable[[Version], bool]]] = [
        (near, lambda each: each.schema == text),
        (near, lambda each: printed(state, each, normalize).schema == text),
        (typed, has_meaning),
        (typed if loose else (), has_loose_meaning),
    ]
    for candidates, matches in steps:
        for each in candidates:
            with suppress(InvalidSchema):
                if matches(each):
                    return each
    return None


def _alike(given: formats.SchemaSource, stored: formats.SchemaSource) -> bool:
    pairs = [(given, stored)]
    if given.schema_type != "AVRO":  # whose meaning includes its references
        mine, theirs = (
            {name: each for name, each in side.dependencies() if not name.startswith(_WELL_KNOWN)}
            for side in (given, stored)
        )
        if mine.keys() != theirs.keys():
            return False
        pairs += [(mine[name], theirs[name]) for name in mine]
    return all(formats.parse(one).means(formats.parse(other), loose=True) for one, other in pairs)
