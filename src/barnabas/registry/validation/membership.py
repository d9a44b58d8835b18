"""Whether a schema id belongs to the subject that a topic requires."""

from __future__ import annotations

from barnabas.registry.records import Version
from barnabas.registry.state import RegistryState
from barnabas.registry.validation.batches import described, id_or_guid


def holders(state: RegistryState, schema_id: bytes, context: str) -> list[Version]:
    """The versions that have an id or a GUID, soft-deleted ones too."""
    found = id_or_guid(schema_id)
    return state.holders(found, context) if isinstance(found, int) else state.by_guid(found)


def refusal(state: RegistryState, schema_id: bytes, subject: str, context: str) -> str | None:
    """Why an id of `context` does not belong to a stored subject; None if a live version has it."""
    found = holders(state, schema_id, context)
    own = [each for each in found if each.subject == subject]
    if not all(each.deleted for each in own):
        return None
    if own:
        problem = f"was deleted from the subject {subject!r}"
    elif found:
        problem = f"is not registered under the subject {subject!r}"
    else:
        problem = f"is not in the registry; the subject must be {subject!r}"
    return f"has {described(schema_id)}, which {problem}"
