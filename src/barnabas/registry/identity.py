"""Finds the stored version that has the same schema as a request.

A client sends the schema as its library prints it, which may differ from the text that was
registered. So schemas are matched first by text and then by meaning. The closest match wins, so
that stored versions which differ only in spelling each keep their id.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from barnabas.registry import formats
from barnabas.registry.errors import InvalidSchema
from barnabas.registry.records import Version
from barnabas.registry.state import RegistryState

_WELL_KNOWN: Final = ("google/protobuf/", "google/type/", "confluent/meta.proto", "confluent/type/")
"""Prefixes of Protobuf imports for which some serializers send references and others don't."""


def printed(state: RegistryState, version: Version, normalize: bool) -> Version:
    """Return the version with its schema parsed and printed again. Raises `InvalidSchema`."""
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
    """Return the version in `among` that matches `new` best, or None. The latest wins a tie.

    A schema that does not parse matches only by its text.

    `loose` is for look-ups. It also ignores differences that a user may want to register as a new
    version: the order of fields and keywords, hints for code generators, and the subjects of
    references.
    """
    typed = [each for each in reversed(among) if each.schema_type == new.schema_type]
    near = [each for each in typed if set(each.references) == set(new.references)]
    text = new.schema
    with suppress(InvalidSchema):
        text = printed(state, new, normalize).schema

    def parsed(version: Version) -> formats.Parsed:
        return formats.parse(state.source(version))

    def has_meaning(each: Version) -> bool:
        # Generated Avro classes send their schema with all references written out.
        is_written_out = new.schema_type == "AVRO" and not new.references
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
    # Compare the referenced schemas too. For Avro that is unnecessary, because the method `means`
    # already includes them.
    if given.schema_type != "AVRO":
        mine, theirs = (
            {name: each for name, each in side.dependencies() if not name.startswith(_WELL_KNOWN)}
            for side in (given, stored)
        )
        if mine.keys() != theirs.keys():
            return False
        pairs += [(mine[name], theirs[name]) for name in mine]
    return all(formats.parse(one).means(formats.parse(other), loose=True) for one, other in pairs)
