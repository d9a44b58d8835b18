"""Prepares Avro schemas for fastavro, as leniently as Java reads them.

Registries hold schemas that fastavro's parser rejects, such as those with a default of the wrong
type, a decimal without a precision, or a type that is defined twice. Here an invalid default is
ignored, and an invalid logical type is read as its underlying type. Valid defaults are converted
from JSON to values of their types.
"""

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
_STATED: Final = ("logicalType", "connect.name", "connect.internal.type")


def type_of(schema: Any) -> str:
    """Return a schema's type, such as "union" or "int", or the name if it refers to a named type."""
    if isinstance(schema, list):
        return "union"
    return str(schema["type"] if isinstance(schema, dict) else schema)


class AvroSchema:
    """An Avro schema together with the schemas that it refers to.

    `root` is the schema with all named types replaced by their full names. `wrapped` is the form
    that fastavro reads and writes with: a record whose only field, `value`, has this schema.

    A type keeps the logical type that its text states under the key `stated`, even if fastavro does
    not know it. So do the names that Connect's converters write.
    """

    def __init__(self, text: str, referenced: Iterable[str] = ()) -> None:
        """Parse `text`, given the texts of the schemas that it refers to. Raises `ValueError`."""
        self.types: dict[str, dict[str, Any]] = {}
        """The definition of each named type, by full name. Elsewhere only that name is stored."""
        self.source = (*referenced, text)
        self.has_floats = False
        self.has_special_defaults = False
        """Whether a default is a record in a union or has a logical type. fastavro's versions
        differ in how they read those.
        """
        try:
            for each in self.source[:-1]:
                self._normalized(json.loads(each), "")
            self.root = self._normalized(json.loads(text), "")
            # Wrap the schema in a record, because fastavro parses any other schema again on every
            # call. The wrapper adds no bytes to the encoding.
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
        """Return the definition if `schema` is the name of a type, and otherwise `schema` itself."""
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
            logical = _logical(schema) | _stated(schema) if kind in PRIMITIVES else {}
            return {"type": kind, **logical} if logical else self._normalized(kind, space)
        name = full_name(schema, space)
        if name not in self.types:
            kept = {key: schema[key] for key in ("aliases", "size", "symbols") if key in schema}
            made = self.types[name] = {"type": kind, "name": name, **kept, **_logical(schema)}
            made |= _stated(schema)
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
        """Return a schema for fastavro's parser, with each named type defined at its first use.

        Defaults and enum symbols are left out, so that the parser can't reject them.
        """
        if isinstance(schema, list):
            return [self._inlined(each, seen) for each in schema]
        if isinstance(schema, dict):
            inner = {k: self._inlined(schema[k], seen) for k in ("items", "values") if k in schema}
            made = {key: each for key, each in schema.items() if key != "stated"} | inner
            return made if len(made) > 1 else made["type"]
        if schema in PRIMITIVES or schema in seen:
            return schema
        if schema not in self.types:
            raise ValueError(
                f"the Avro schema uses {schema}, which it neither defines nor references"
            )
        seen.add(schema)
        made = {"namespace": "", **self.types[schema]}
        made.pop("stated", None)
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
        """Add the defaults and symbols that `_inlined` left out to fastavro's parsed types.

        fastavro converts a default itself. Ours is in `types`, under the key `value` of its field.
        """
        for name in parsed.keys() & self.types.keys():
            ours, theirs = self.types[name], parsed[name]
            theirs.update({key: ours[key] for key in ("symbols", "default") if key in ours})
            for field, twin in zip(ours.get("fields", ()), theirs.get("fields", ()), strict=True):
                with suppress(ValueError, KeyError, ArithmeticError):
                    field["value"] = self._default(field["default"], field["type"])
                    twin["default"] = field["default"]

    def _default(self, given: Any, schema: Any) -> Any:
        """Convert a default from JSON to the value that fastavro would return for such data.

        Raises `ValueError` or `KeyError` if the default does not fit `schema`.
        """
        schema = self.resolved(schema)
        kind = type_of(schema)
        if kind == "union":
            for branch in schema:
                with suppress(ValueError, KeyError):
                    value = self._default(given, branch)
                    is_record = type_of(self.resolved(branch)) in RECORDS
                    self.has_special_defaults |= is_record
                    return (branch, value) if is_record else value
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
            self.has_special_defaults = True
            read = fastavro.read.LOGICAL_READERS[f"{kind}-{schema['logicalType']}"]
            return read(given, schema, None)
        return float(given) if kind in ("float", "double") else given


def full_name(schema: Any, space: str = "") -> str:
    """Return the name of a named type with its namespace, or "" for any other schema."""
    if not isinstance(schema, dict) or "name" not in schema:
        return ""
    name, space = str(schema["name"]), schema.get("namespace", space)
    return f"{space}.{name}" if space and "." not in name else name


def _stated(schema: dict[str, Any]) -> dict[str, Any]:
    if not (found := {key: str(schema[key]) for key in _STATED if key in schema}):
        return {}
    parameters = schema.get("connect.parameters")
    scale = parameters.get("scale", 0) if isinstance(parameters, dict) else 0
    return {"stated": found | {"scale": str(schema.get("scale", scale))}}


def _logical(schema: dict[str, Any]) -> dict[str, Any]:
    """Return the attributes of a schema's logical type, or {} if it has no valid one.

    The specification says to ignore an invalid logical type.
    """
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
