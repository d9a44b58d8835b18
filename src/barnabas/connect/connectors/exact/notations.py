"""Rewrites some of Debezium's types into the notation that the target column reads.

These are bit strings, geometries, hstores and ISO times.
"""

import json
from collections.abc import Callable
from typing import Any

from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.logical import text_of
from barnabas.connect.schema import Schema


def notation(schema: Schema | None, kind: Type) -> Callable[[Any], Any] | None:
    """Return the function that rewrites values of `schema` for a column, if they need one."""
    name, is_parsed = (schema and schema.name) or "", kind.kind == "other" and kind.fit is None
    if kind.carries == "hstore":
        return _hstore
    if schema and name == "io.debezium.data.Bits" and (is_parsed or kind.kind == "integer"):
        length = int(schema.parameters.get("length", 0))
        form = f"0{length if length < 2**24 else 0}b" if is_parsed else "d"
        return lambda data: format(int.from_bytes(data, "little"), form)
    if kind.carries == "bit":
        return lambda value: int(value) if isinstance(value, bool) else value
    if name.startswith("io.debezium.time.Iso") and kind.kind in ("date", "time", "timestamp"):
        return lambda text: text.removesuffix("Z")
    if not name.startswith("io.debezium.data.geometry."):
        return None
    if kind.carries == "point":
        return lambda point: f"({point['x']!r},{point['y']!r})"
    if is_parsed:
        return lambda shape: f"SRID={shape['srid'] or 0};{shape['wkb'].hex().upper()}"
    # MySQL's internal format: the SRID, then well-known binary.
    if kind.kind == "bytes":
        return lambda shape: (shape["srid"] or 0).to_bytes(4, "little") + shape["wkb"]
    return None


def _hstore(value: Any) -> Any:
    """Convert a map, or its JSON text, to hstore's notation.

    Debezium sends one of those two. Any other text is assumed to be in hstore's notation already.
    """

    def quoted(text: Any) -> str:
        escaped = text_of(text).replace("\\", "\\\\").replace('"', '\\"')
        return "NULL" if text is None else f'"{escaped}"'

    if isinstance(value, str) and value.startswith("{"):
        value = json.loads(value)
    if not isinstance(value, dict):
        return value
    return ",".join(f"{quoted(key)}=>{quoted(item)}" for key, item in value.items())
