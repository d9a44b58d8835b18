"""Checks whether a schema id belongs to the subject that a topic requires."""

from barnabas.registry.records import Version
from barnabas.registry.state import RegistryState
from barnabas.registry.validation.batches import described, id_or_guid


def holders(state: RegistryState, schema_id: bytes, context: str) -> list[Version]:
    """Return the versions that have an id or a GUID, including soft-deleted ones."""
    found = id_or_guid(schema_id)
    return state.holders(found, context) if isinstance(found, int) else state.by_guid(found)


def refusal(state: RegistryState, schema_id: bytes, subject: str, context: str) -> str | None:
    """Return why records with this id are refused, or None if a live version of `subject` has it.

    `subject` is a stored name, with its context prefix. The id is looked up in `context`.
    """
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
