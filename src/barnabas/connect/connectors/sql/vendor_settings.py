"""Handles configs that mix the settings of Confluent's and Debezium's JDBC sinks.

Each Java sink ignores the other's settings, and configs often contain both. This sink understands
both sets. In the Java form it imitates the Java sink that `connector.class` names. It must
then ignore the second sink's settings too, or they would change keys, tables and times.
"""

from collections.abc import Mapping
from typing import Final

from barnabas.connect import forms
from barnabas.connect.errors import ConfigError

_FOR_DEBEZIUM: Final = {
    "pk.mode": "primary.key.mode",
    "pk.fields": "primary.key.fields",
    "fields.whitelist": "field.include.list",
    "db.timezone": "use.time.zone",
    "quote.sql.identifiers": "quote.identifiers",
}
_FOR_CONFLUENT: Final = {
    **{debezium: confluent for confluent, debezium in _FOR_DEBEZIUM.items()},
    "database.time_zone": "db.timezone",
    "collection.name.format": "table.name.format",
    "field.exclude.list": "the transform ReplaceField",
}


def _foreign(raw: Mapping[str, str]) -> dict[str, str]:
    """Return the keys that the Java sink named in `connector.class` would ignore.

    Each key maps to what that sink uses instead, such as `primary.key.mode` for `pk.mode`.
    """
    name = raw["connector.class"].strip()
    if not forms.SqlSink(raw).ignores_other_vendors_settings or not name.startswith("io."):
        return {}
    known = _FOR_DEBEZIUM if name.startswith("io.debezium.") else _FOR_CONFLUENT
    return {key: own for key, own in known.items() if raw.get(key, "").strip()}


def ignored_by_java(raw: Mapping[str, str]) -> dict[str, str]:
    """Return the keys to ignore, each with the reason.

    These are the settings of the Java sink that `connector.class` does not name. There are two
    exceptions, which apply only if the config lacks the named sink's equivalent setting:

    - A list of fields is kept, so that `check_field_lists` can refuse it.
    - Primary key settings are kept if upserts, updates or deletes need a primary key, and no other
      setting gives one. Java's sink could not run that config, so there is no Java output to match.
    """
    keyed = raw.get("insert.mode", "").strip().lower() in ("upsert", "update")
    keyed |= raw.get("delete.enabled", "").strip().lower() == "true"
    foreign = _foreign(raw)
    needs_key = keyed and not ({"pk.mode", "primary.key.mode"} & raw.keys()) - foreign.keys()
    kept = ("field", "pk.", "primary.key.") if needs_key else ("field",)
    return {
        key: f"This Java class ignores it, and takes {own}."
        for key, own in foreign.items()
        if own in raw or not key.startswith(kept)
    }


def check_field_lists(raw: Mapping[str, str]) -> None:
    """Raise `ConfigError` for a list of fields that the Java class would ignore.

    The list may be meant to keep sensitive fields out, so it is not dropped silently.
    """
    for key, own in _foreign(raw).items():
        if key.startswith("field"):
            raise ConfigError(
                key, f"this Java class ignores it. Remove it to write all fields, or use {own}"
            )
