"""Compatibility levels: which versions a new schema is compared with, and in which direction."""

from collections.abc import Sequence
from typing import Final

from barnabas.registry import formats
from barnabas.registry.errors import InvalidSchema
from barnabas.registry.records import JsonObject, Version
from barnabas.registry.state import RegistryState

LEVELS: Final = (
    "NONE",
    "BACKWARD",
    "FORWARD",
    "FULL",
    "BACKWARD_TRANSITIVE",
    "FORWARD_TRANSITIVE",
    "FULL_TRANSITIVE",
)
MAX_MESSAGES: Final = 20


def check(state: RegistryState, new: Version, earlier: Sequence[Version]) -> list[str]:
    """Return the reasons why `new` is incompatible with `earlier`, or an empty list if it is not.

    `earlier` has the previous versions, oldest first. The subject's compatibility level decides
    which of them are compared with `new`.
    """
    config = state.config(new.subject)
    level = str(config["compatibilityLevel"])
    if level == "NONE":
        return []
    if group := config.get("compatibilityGroup"):
        wanted = properties(new).get(str(group))
        if wanted is not None:
            earlier = [each for each in earlier if properties(each).get(str(group)) == wanted]
    lenient = config.get("compatibilityPolicy") == "LENIENT"
    schema = formats.parse(state.source(new))
    for old in reversed(earlier if level.endswith("_TRANSITIVE") else earlier[-1:]):
        try:
            before = formats.parse(state.source(old))
        except InvalidSchema as error:
            return [
                f"Version {old.version} can't be compared, because it is invalid: {error.reason}. "
                "Delete it, or set the level to NONE."
            ]
        messages = []
        if not level.startswith("FORWARD"):
            head = f"{level}: the new schema (reader) can't read version {old.version} (writer)"
            messages += [f"{head}: {each}" for each in formats.compare(schema, before, lenient)]
        if not level.startswith("BACKWARD"):
            head = f"{level}: version {old.version} (reader) can't read the new schema (writer)"
            messages += [f"{head}: {each}" for each in formats.compare(before, schema, lenient)]
        if messages:
            return messages[:MAX_MESSAGES]
    return []


def properties(version: Version) -> JsonObject:
    """Return the `properties` object of a version's metadata, or an empty dict."""
    found = (version.metadata or {}).get("properties")
    return found if isinstance(found, dict) else {}
