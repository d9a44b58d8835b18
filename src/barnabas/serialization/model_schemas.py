"""Chooses the JSON Schema for the records of a pydantic model.

pydantic generates one schema for what a model reads (validation) and one for what it writes
(serialization). Other tools register the validation schema, so it is used here too, unless the
records that the model writes would not fit it.

Either schema can still reject a record that the model writes, for instance if a field serializer
has no return type. Such a record is written with a *fallback* schema. The fallback allows a
superset of the values, so it can be registered as the subject's next version.
"""

import json
from contextlib import suppress
from typing import Any, NamedTuple

from pydantic.json_schema import GenerateJsonSchema
from pydantic_core import PydanticOmit


class ModelSchemas(NamedTuple):
    """The usual schema of a model and its fallback, both as JSON text.

    `fallback` is None if `usual` has no constraint that is known to be unreliable.
    """

    usual: str
    fallback: str | None


def schemas_of(model: Any) -> ModelSchemas:
    """Return the schemas of a pydantic model. Raises pydantic's errors if it has no JSON Schema."""
    usual, mode = model.model_json_schema(), "validation"
    fallback = usual
    # These errors mean that a field serializer returns a type that has no JSON Schema.
    with suppress(TypeError, RuntimeError):
        written = model.model_json_schema(mode="serialization")
        if not _Outlines(usual, written).fit(usual, written):
            usual, fallback, mode = written, written, "serialization"
        fallback = model.model_json_schema(mode=mode, schema_generator=_Fallback)
    return ModelSchemas(json.dumps(usual), None if fallback == usual else json.dumps(fallback))


class _Fallback(GenerateJsonSchema):
    """Generates a fallback schema, without the constraints that a model's JSON may violate.

    pydantic states some constraints that hold for a Python value but not for its JSON.
    """

    def generate_inner(self, schema: Any) -> dict[str, Any]:
        found = super().generate_inner(schema)
        serializer = schema.get("serialization", {})
        module = getattr(serializer.get("function"), "__module__", "pydantic") or ""
        if not module.startswith("pydantic") and (
            "return_schema" not in serializer or not found.keys() <= {"type", "format"}
        ):
            return {"anyOf": [found, {}]}
        if schema["type"] == "bytes" or str(found.get("format")).startswith("base64"):
            return {k: v for k, v in found.items() if k not in ("minLength", "maxLength")}
        # As keys of a JSON object, an enum's numbers become strings and no longer match the enum.
        if "$ref" in found.get("propertyNames", ()):
            return {k: v for k, v in found.items() if k != "propertyNames"}
        if "oneOf" in found and "discriminator" not in found:
            return {"anyOf" if k == "oneOf" else k: v for k, v in found.items()}
        return found

    def union_schema(self, schema: Any) -> dict[str, Any]:
        try:
            for each in schema["choices"]:
                self.generate_inner(each[0] if isinstance(each, tuple) else each)
        except PydanticOmit:
            return {}
        return super().union_schema(schema)


class _Outlines:
    """Checks roughly whether data of a model's serialization schema fits its validation schema.

    It compares only JSON types and required names, which a field serializer or an alias can change.
    """

    def __init__(self, read: dict[str, Any], written: dict[str, Any]) -> None:
        self._read, self._written = read, written
        self._known: dict[tuple[int, int], bool] = {}

    def fit(self, read: object, written: object) -> bool:
        pair = (id(read), id(written))
        if pair not in self._known:
            self._known[pair] = True
            options = _branches(read, self._read)
            self._known[pair] = all(
                any(self._fit_branch(option, each) for option in options)
                for each in _branches(written, self._written)
            )
        return self._known[pair]

    def _fit_branch(self, read: dict[str, Any], written: dict[str, Any]) -> bool:
        kinds = read.get("type"), written.get("type")
        if all(kinds) and kinds[0] != kinds[1] and kinds != ("number", "integer"):
            return False
        named = written.get("properties", {})
        if named and not named.keys() >= set(read.get("required", ())):
            return False
        rest = read.get("additionalProperties")
        pairs = [(read.get("properties", {}).get(name, rest), each) for name, each in named.items()]
        pairs += [(read.get(name), written.get(name)) for name in ("items", "additionalProperties")]
        pairs += zip(read.get("prefixItems", ()), written.get("prefixItems", ()), strict=False)
        return all(self.fit(*each) for each in pairs if isinstance(each[1], dict))


def _branches(schema: object, root: dict[str, Any]) -> list[dict[str, Any]]:
    if not isinstance(schema, dict):
        return [] if schema is False else [{}]
    if "$ref" in schema:
        return _branches(root.get("$defs", {}).get(schema["$ref"].rpartition("/")[2]), root)
    options = schema.get("anyOf") or schema.get("oneOf")
    return [each for option in options for each in _branches(option, root)] if options else [schema]
