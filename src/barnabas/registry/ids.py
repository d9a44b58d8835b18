"""Assigns and resolves ids and GUIDs, so that each of them stands for exactly one schema.

A topic that another registry wrote may have given one id to several schemas. Such an id is called
*contested*, and the functions here allow for it. The *holders* of an id are the versions that have
it.
"""

from collections.abc import Sequence

from barnabas.registry import formats
from barnabas.registry.errors import Code, InvalidSchema, RegistryError
from barnabas.registry.records import Version
from barnabas.registry.state import RegistryState
from barnabas.registry.subjects import context_of


def preferred(holders: Sequence[Version], subject: str) -> Sequence[Version]:
    """Return the holders of an id that decide what the id means to a reader of `subject`.

    Versions of `subject` are preferred, and then versions that are not soft-deleted.
    """
    holders = [each for each in holders if each.subject == subject] or holders
    return [each for each in holders if not each.deleted] or holders


def resolve(state: RegistryState, holder: Version, subject: str) -> Version:
    """Return the version that the id of `holder` means to a client that reads `subject`.

    That is `holder` itself unless the id is contested. Raises `RegistryError` if the id is
    contested and the preferred holders still have different schemas.
    """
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
    """Return the id for a new version.

    Content that already has an id keeps it, unless that id also stands for another schema. Any
    other content gets the next free id.
    """
    name = context_of(new.subject)
    context = state.contexts[name]
    free = state.max_id(name) + 1
    found = context.ids.get(new.content, free)
    holders = state.holders(found, name) if found in context.contested else []
    is_clear = all(_meaning(state, each) == _meaning(state, new) for each in holders)
    return found if is_clear else free


def guid_for(state: RegistryState, new: Version) -> str:
    """Return the GUID of an equal stored schema, or else a GUID that no other schema has had.

    Versions with equal content can still be different schemas. Their references may resolve to
    different versions in another context, or after a permanent deletion.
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
        # The GUID is taken. The hash omits the schema's type, and the same text may be valid in two
        # formats, so hash again with the type as a salt.
        salt += new.schema_type.encode()
    return guid


def _meaning(state: RegistryState, version: Version) -> object:
    """Return a value that is equal for versions whose schemas differ at most in layout."""
    try:
        source = state.source(version)
        return formats.parse(source).normalized, {each.digest for _, each in source.references}
    except InvalidSchema:
        return version.content
