"""A version's metadata and rule set, which Confluent calls its data contract.

If a request omits the metadata or the rule set, the new version inherits it from the subject's
latest version. A request removes either of them by sending an empty object.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from barnabas.registry.compatibility import properties
from barnabas.registry.errors import Code, RegistryError
from barnabas.registry.records import JsonObject, Version
from barnabas.registry.state import RegistryState

_VERSION_PROPERTY: Final = "confluent:version"


class _Metadata(msgspec.Struct):
    properties: dict[str, str | bool | int | float | None] | None = None
    tags: dict[str, list[str]] | None = None
    sensitive: list[str] | None = None


class _RuleSet(msgspec.Struct, rename="camel"):
    domain_rules: list[JsonObject] | None = None
    migration_rules: list[JsonObject] | None = None
    encoding_rules: list[JsonObject] | None = None


def checked_metadata(given: JsonObject | None) -> JsonObject | None:
    """Validate a request's metadata, and convert its properties to strings.

    Raises `RegistryError`.
    """
    if given is None:
        return None
    _check_shape("metadata", given, _Metadata)
    texts = {
        name: value if isinstance(value, str) else msgspec.json.encode(value).decode()
        for name, value in (msgspec.convert(given, _Metadata).properties or {}).items()
        if value is not None
    }
    return _merged({**given, "properties": texts}) or {}


def checked_rules(given: JsonObject | None) -> JsonObject | None:
    """Validate a request's rule set, and drop its empty parts. Raises `RegistryError`."""
    if given is None:
        return None
    _check_shape("rule set", given, _RuleSet)
    return _merged(given) or {}


def _check_shape(name: str, given: JsonObject, shape: type[msgspec.Struct]) -> None:
    """Raise `RegistryError` unless `given` has the field types of `shape`.

    The value is returned in later responses, and clients that decode responses into typed objects
    would fail on any other shape.
    """
    try:
        msgspec.convert(given, shape)
    except msgspec.ValidationError as error:
        raise RegistryError(Code.UNPROCESSABLE, f"The {name} is not valid: {error}") from None


def contract(version: Version) -> tuple[JsonObject | None, JsonObject | None]:
    """Return a version's metadata and rule set, without their empty parts."""
    return _merged(version.metadata), _merged(version.rule_set)


def has_contract(stored: Version, wanted: Version) -> bool:
    """Whether two versions have the same metadata and rule set.

    They also match if `wanted` only lacks the property `confluent:version`.
    """
    unnumbered = replace(stored, metadata=_unnumbered(stored))
    return contract(wanted) in (contract(stored), contract(unnumbered))


def _unnumbered(version: Version) -> JsonObject:
    kept = {name: each for name, each in properties(version).items() if name != _VERSION_PROPERTY}
    return {**(version.metadata or {}), "properties": kept}


def with_contract(state: RegistryState, new: Version) -> Version:
    """Return the version `new` with the metadata and rule set that it will be stored with.

    If its metadata or its rule set is None, it inherits that of the subject's latest version. The
    subject's config can add to both: `defaultMetadata` and `defaultRuleSet` have lower precedence
    than the version's values, and `overrideMetadata` and `overrideRuleSet` have higher precedence.
    """
    config, live = state.config(new.subject), state.versions(new.subject)
    metadata, rules = new.metadata, new.rule_set
    if live and metadata is None:
        metadata = _unnumbered(live[-1])
    if live and rules is None:
        rules = live[-1].rule_set
    return replace(
        new,
        metadata=_merged(config.get("defaultMetadata"), metadata, config.get("overrideMetadata")),
        rule_set=_merged(config.get("defaultRuleSet"), rules, config.get("overrideRuleSet")),
    )


def _merged(*layers: object) -> JsonObject | None:
    """Merge layers of metadata or of rule sets. A later layer overrides an earlier one.

    Objects are merged by key, and lists of rules by rule name. Returns None if the result is empty.
    """
    merged: JsonObject = {}
    for layer in layers:
        for name, value in layer.items() if isinstance(layer, dict) else ():
            before = merged.get(name)
            if isinstance(before, dict) and isinstance(value, dict):
                merged[name] = before | value
            elif isinstance(before, list) and isinstance(value, list):
                replaced = [_rule_name(each) for each in value]
                merged[name] = [each for each in before if _rule_name(each) not in replaced] + value
            elif value not in (None, [], {}):
                merged[name] = value
    return merged or None


def _rule_name(rule: object) -> object:
    return rule.get("name") if isinstance(rule, dict) else rule
