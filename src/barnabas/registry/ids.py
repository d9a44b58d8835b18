"""An id or a GUID stands for one schema, even in a topic where another registry broke that rule."""

from __future__ import annotations

from collections.abc import Sequence

from barnabas.registry import formats
from barnabas.registry.errors import Code, InvalidSchema, RegistryError
from barnabas.registry.records import Version
from barnabas.registry.state import RegistryState
from barnabas.registry.subjects import context_of


def preferred(holders: Sequence[Version], subject: str) -> Sequence[Version]:
    """The versions that decide what their id means: the subject's own, and of those the live."""
    holders = [each for each in holders if each.subject == subject] or holders
    return [each for each in holders if not each.deleted] or holders


def resolve(state: RegistryState, holder: Version, subject: str) -> Version:
    """What the id of `holder` means to a reader of `subject`. Raises `RegistryError` if unclear."""
    context = context_of(holder.subject)
    if holder.id not in state.contexts[context].contested:
        return holder
    first, *others = preferred(state.holders(holder.id, context), subject)
    for other in others:
        if _meaning(state, other) != _meaning(state, first):
            raise RegistryError(
                Code.STORE,
                f"Another registry gave the id {holder.id} to two schemas: version {first.version} "
                f"of '{first.subject}' and version {other.version} of '{other.subject}'. Name one "
                "with the parameter subject, or delete the wrong one.",
            )
    return first


def id_for(state: RegistryState, new: Version) -> int:
    """The id that stands for this content alone, else the next free one."""
    name = context_of(new.subject)
    context = state.contexts[name]
    free = state.max_id(name) + 1
    found = context.ids.get(new.content, free)
    holders = state.holders(found, name) if found in context.contested else []
    is_clear = all(_meaning(state, each) == _meaning(state, new) for each in holders)
    return found if is_clear else free


def guid_for(state: RegistryState, new: Version) -> str:
    """The GUID of an equal schema if there is any, else one that no other schema has had.

    Equal content may be another schema: its references can name other versions in another context,
    or after a permanent deletion.
    """
    content, salt = new.content, b""
    for name, context in state.contexts.items():
        for known in state.holders(context.ids.get(content, -1), name):
            if known.guid is None or known.content != content:
                continue
            if not new.references or _meaning(state, known) == _meaning(state, new):
                return known.guid
    contexts = state.contexts.values() if new.references else ()
    taken = {guid for context in contexts for guid in context.guids.values()}
    while state.by_guid(guid := content.guid(salt)) or guid in taken:
        salt += new.schema_type.encode()  # the same text may also be valid in two formats
    return guid


def _meaning(state: RegistryState, version: Version) -> object:
    """Equal for versions that differ at most in layout."""
    try:
        source = state.source(version)
        return formats.parse(source).normalized, {each.digest for _, each in source.references}
    except InvalidSchema:
        return version.content
