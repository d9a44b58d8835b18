"""Prepares Avro schemas for fastavro, as leniently as Java reads them.

Registries hold schemas that fastavro's parser rejects: defaults of the wrong type, decimals without
a precision, a type defined twice. A bad default counts as none, and a bad logical type as its
underlying type. Good defaults become values of their types, which fastavro does not do.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from barnabas.serialization.library import library

fastavro: Final = library("fastavro", "avro")
PRIMITIVES: Final = frozenset(
    {"null", "boolean", "int", "long", "float", "double", "bytes", "string"}
)
RECORDS: Final = ("record", "error")
_JSON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "null": (type(None),),
    "boolean": (bool,),
    **dict.fromkeys(("int", "long"), (int,)),
    **dict.fromkeys(("float", "double"), (int, float, str)),
    **dict.fromkeys(("string", "bytes", "fixed", "enum"), (str,)),
    **dict.fromkeys(("map", *RECORDS), (dict,)),
    "array": (list,),
}


def type_of(schema: Any) -> str:
    """ "union", "record", "int" and so on; for a reference, the name that it refers to."""
    if isinstance(schema, list):
        return "union"
    return str(schema["type"] if isinstance(schema, dict) else schema)


class AvroSchema:
    """A schema with all that it refers to."""

    def __init__(self, text: str, referenced: Iterable[str] = ()) -> None:
        """Raises `ValueError`."""
        self.types: dict[str, dict[str, Any]] = {}
        """The named types by full name. Everywhere else they stand as that name."""
        self.source = (*referenced, text)
        self.has_floats = False
        self.has_mutable_defaults = False
        try:
            for each in self.source[:-1]:
                self._normalized(json.loads(each), "")
            self.root = self._normalized(json.loads(text), "")
            # fastavro parses anything but a record again on every call. This adds no bytes.
            fields = [{"name": "value", "type": self._inlined(self.root, set())}]
            named: dict[str, Any] = {}
            wrapper = {"type": "record", "name": "barnabas.Value", "fields": fields}
            self.wrapped = fastavro.parse_schema(wrapper, named_schemas=named)
            self._restore(named)
        except (KeyError, TypeError, AttributeError, RecursionError) as error:
            raise ValueError(f"not a valid Avro schema: {error!r}") from None
        except fastavro.schema.SchemaParseException as error:
            raise ValueError(f"not a valid Avro schema: {error}") from None

    def resolved(self, schema: Any) -> Any:
        """The definition of a named type; anything else as it is."""
        return self.types.get(schema, schema) if isinstance(schema, str) else schema

    def _normalized(self, schema: Any, space: str) -> Any:
        if isinstance(schema, list):
            return [self._normalized(each, space) for each in schema]
        if isinstance(schema, str):
            self.has_floats |= schema == "float"
            inside = f"{space}.{schema}"
            known = schema in PRIMITIVES or "." in schema or schema in self.types
            return inside if inside in self.types or (space and not known) else schema
        kind = schema["type"]
        if kind in ("array", "map"):
            inner = "items" if kind == "array" else "values"
            return {"type": kind, inner: self._normalized(schema[inner], space)}
        if kind not in (*RECORDS, "enum", "fixed"):
            logical = _logical(schema)
            return {"type": kind, **logical} if logical else self._normalized(kind, space)
        name = full_name(schema, space)
        if name not in self.types:
            kept = {key: schema[key] for key in ("aliases", "size", "symbols") if key in schema}
            made = self.types[name] = {"type": kind, "name": name, **kept, **_logical(schema)}
            if schema.get("default") in schema.get("symbols", ()):
                made["default"] = schema["default"]
            if kind in RECORDS:
                made["fields"] = [
                    {key: field[key] for key in ("name", "aliases", "default") if key in field}
                    | {"type": self._normalized(field["type"], name.rpartition(".")[0])}
                    for field in schema["fields"]
                ]
        return name

    def _inlined(self, schema: Any, seen: set[str]) -> Any:
        """For fastavro's parser: each type defined at its first use; no defaults, no symbols."""
        if isinstance(schema, list):
            return [self._inlined(each, seen) for each in schema]
        if isinstance(schema, dict):
            inner = {k: self._inlined(schema[k], seen) for k in ("items", "values") if k in schema}
            return schema | inner
        if schema in PRIMITIVES or schema in seen:
            return schema
        if schema not in self.types:
            raise ValueError(
                f"the Avro schema uses {schema}, which it neither defines nor references"
            )
        seen.add(schema)
        made = {"namespace": "", **self.types[schema]}
        if "symbols" in made:
            made["symbols"] = []
            made.pop("default", None)
        if "fields" in made:
            made["fields"] = [
                {key: value for key, value in field.items() if key != "default"}
                | {"type": self._inlined(field["type"], seen)}
                for field in made["fields"]
            ]
        return made

    def _restore(self, parsed: dict[str, Any]) -> None:
        """Put back what `_inlined` left out. Our own fields get their default as `value`."""
        for name in parsed.keys() & self.types.keys():
            ours, theirs = self.types[name], parsed[name]
            theirs.update({key: ours[key] for key in ("symbols", "default") if key in ours})
            for field, twin in zip(ours.get("fields", ()), theirs.get("fields", ()), strict=True):
                with suppress(ValueError, KeyError, ArithmeticError):
                    value = self._default(field["default"], field["type"])
                    field["value"] = twin["default"] = value
                    self.has_mutable_defaults |= isinstance(value, list | dict | tuple)

    def _default(self, given: Any, schema: Any) -> Any:
        """A default as fastavro would read the same value. Raises `ValueError`, `KeyError`."""
        schema = self.resolved(schema)
        kind = type_of(schema)
        if kind == "union":
            for branch in schema:
                with suppress(ValueError, KeyError):
                    value = self._default(given, branch)
                    return (branch, value) if type_of(self.resolved(branch)) in RECORDS else value
        if type(given) not in _JSON_TYPES.get(kind, ()):
            raise ValueError(given)
        if kind in RECORDS:
            return {
                f["name"]: self._default(given.get(f["name"], f.get("default", ...)), f["type"])
                for f in schema["fields"]
            }
        if kind == "array":
            return [self._default(each, schema["items"]) for each in given]
        if kind == "map":
            return {key: self._default(each, schema["values"]) for key, each in given.items()}
        if kind == "enum" and given not in schema["symbols"]:
            raise ValueError(given)
        if kind in ("bytes", "fixed"):
            given = given.encode("latin-1")
        if isinstance(schema, dict) and "logicalType" in schema:
            read = fastavro.read.LOGICAL_READERS[f"{kind}-{schema['logicalType']}"]
            return read(given, schema, None)
        return float(given) if kind in ("float", "double") else given


def full_name(schema: Any, space: str = "") -> str:
    """The name of a named type with its namespace; "" for other schemas."""
    if not isinstance(schema, dict) or "name" not in schema:
        return ""
    name, space = str(schema["name"]), schema.get("namespace", space)
    return f"{space}.{name}" if space and "." not in name else name


def _logical(schema: dict[str, Any]) -> dict[str, Any]:
    """The attributes of a valid logical type. The specification says to ignore an invalid one."""
    logical = schema.get("logicalType")
    if f"{schema['type']}-{logical}" not in fastavro.read.LOGICAL_READERS:
        return {}
    if logical != "decimal":
        return {"logicalType": logical}
    with suppress(KeyError, ValueError, TypeError):
        precision, scale = int(schema["precision"]), int(schema.get("scale", 0))
        fits = "size" not in schema or precision <= (8 * schema["size"] - 1) * 0.30103
        if precision > 0 and 0 <= scale <= precision and fits:
            return {"logicalType": logical, "precision": precision, "scale": scale}
    return {}
