"""Interprets a JSON Schema: picks its draft, runs its patterns and removes harmless mistakes.

Serializers, the brokers' payload checks and the registry's comparison share these rules, so they
agree on which data is valid.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from decimal import Decimal
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from barnabas.serialization.library import library

_jsonschema = library("jsonschema", "jsonschema")
_dialects = library("referencing.jsonschema", "jsonschema")
_pydantic = library("pydantic_core", "jsonschema")
_DRAFT: Final = re.compile(
    r"https?://json-schema\.org/draft[-/]0?([3467]|2019-09|2020-12)/schema#?"
)
_SINCE_2019: Final = frozenset(
    {"$defs", "$anchor", "prefixItems", "dependentRequired", "dependentSchemas"}
    | {"unevaluatedProperties", "unevaluatedItems", "minContains", "maxContains"}
)
_BY_NAME: Final = frozenset(
    {"properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas"}
)
_APPLICATORS: Final = frozenset(
    {"allOf", "anyOf", "oneOf", "not", "if", "then", "else", "contains", "propertyNames"}
    | {"items", "prefixItems", "additionalItems", "additionalProperties"}
    | {"unevaluatedItems", "unevaluatedProperties"}
)
_ANNOTATIONS: Final = ("examples", "$comment", "deprecated", "contentEncoding", "contentMediaType")
_OF_TYPE: Final = {
    ("object",): (
        "required",
        "properties",
        "additionalProperties",
        "minProperties",
        "maxProperties",
    ),
    ("array",): ("items", "minItems", "maxItems", "uniqueItems"),
    ("string",): ("minLength", "maxLength", "pattern", "format"),
    ("number", "integer"): ("minimum", "maximum", "multipleOf"),
}
_DOUBLE_DIGITS: Final = 15


class Document(NamedTuple):
    """A JSON Schema that is ready for use, with its harmless mistakes removed.

    `resource` holds the schema, and `draft` is jsonschema's validator class for its draft.
    """

    resource: Any
    draft: Any

    def fault(self) -> str | None:
        """Return where and why the schema violates its draft's meta-schema, or None if it is valid."""
        errors = self.draft(self.draft.META_SCHEMA).iter_errors(self.resource.contents)
        if (first := next(errors, None)) is None:
            return None
        error = _jsonschema.exceptions.best_match([first])
        return f"at #/{'/'.join(map(str, error.absolute_path))}: {error.message[:500]}"

    def validator(self, registry: Any) -> Any:
        """Return a validator for data whose numbers are `int` or `Decimal`.

        `registry` has the schemas that this one refers to.
        """
        return _with_our_keywords(self.draft)(self.resource.contents, registry=registry)


def document(schema: Any, root: Document | None = None) -> Document:
    """Build a `Document` from a parsed schema, which is modified in place.

    `root` is the document that refers to this schema, if any. Its draft is used if the schema
    neither declares nor needs another one.
    """
    declared = isinstance(schema, dict) and _DRAFT.fullmatch(str(schema.get("$schema")))
    name = declared[1].replace("-", "") if declared else _guess(schema)
    draft = getattr(_jsonschema, f"Draft{name or 7}Validator") if name or not root else root.draft
    for each in subschemas(schema):
        # Remove `$schema`, which would make jsonschema switch to its stock validator. That one
        # lacks our versions of keywords such as `pattern` and `multipleOf`.
        each.pop("$schema", None)
        if name != "3":
            _drop_harmless_faults(each)
    uri = draft.META_SCHEMA["$schema"]
    if root is not None and root.draft is not draft:
        schema["$schema"] = uri
    return Document(_dialects.specification_with(uri).create_resource(schema), draft)


def subschemas(schema: Any) -> Iterator[dict[str, Any]]:
    """Yield the schema and all schemas that are nested in it under a keyword of any draft."""
    pending = [schema]
    for each in pending:
        if isinstance(each, list):
            pending += each
        elif isinstance(each, dict):
            yield each
            for name, value in each.items():
                if name in _BY_NAME and isinstance(value, dict):
                    pending += value.values()
                elif name in _APPLICATORS:
                    pending.append(value)


def _guess(schema: Any) -> str | None:
    """Return the draft that a schema's keywords need, or None if draft 7 will do.

    This is for schemas that declare no draft, such as those from pydantic.
    """
    found = list(subschemas(schema))
    if any(type(s.get(f"exclusive{end}")) is bool for s in found for end in ("Minimum", "Maximum")):
        return "4"
    if all(map(_SINCE_2019.isdisjoint, found)) or any(
        "dependencies" in each or re.search("#[^/]", str(each.get("$id"))) for each in found
    ):
        return None
    return "201909" if any(isinstance(each.get("items"), list) for each in found) else "202012"


def _drop_harmless_faults(schema: dict[str, Any]) -> None:
    """Remove keywords and duplicates that affect no value but might violate the meta-schema."""
    unused = list(_ANNOTATIONS)
    for kinds, names in _OF_TYPE.items():
        if isinstance(schema.get("type"), str) and schema["type"] not in kinds:
            unused += [name for name in names if not isinstance(schema.get(name), dict)]
    if "#/" in str(schema.get("$id")):
        unused.append("$id")
    if schema.get("required") == []:
        unused.append("required")
    for name in unused:
        schema.pop(name, None)
    for name in ("required", "enum", "type"):
        if isinstance(schema.get(name), list):
            schema[name] = list({repr(each): each for each in schema[name]}.values())


@lru_cache(maxsize=256)
def linear_matcher(pattern: str) -> Callable[[str], bool] | None:
    """Return a function that searches a text for `pattern` in linear time, with pydantic's engine.

    Returns None if the engine can't run the pattern, as with look-around and back-references.
    """
    with suppress(_pydantic.SchemaError):
        fits = _pydantic.SchemaValidator({"type": "str", "pattern": pattern}).isinstance_python
        # In Java and Python, $ also matches before a final line end.
        return lambda text: bool(fits(text) or (text.endswith("\n") and fits(text[:-1])))
    return None


def _matches(pattern: str, text: str) -> bool:
    if (matcher := linear_matcher(pattern)) is not None:
        return matcher(text)
    return re.search(re.sub(r"(?<!\\)\(\?<(?=\w)", "(?P<", pattern), text) is not None


@cache
def _with_our_keywords(draft: Any) -> Any:
    usual = draft.VALIDATORS

    def pattern(_validator: Any, wanted: str, value: Any, _schema: Any) -> Iterator[Exception]:
        if isinstance(value, str) and not _matches(wanted, value):
            yield _jsonschema.ValidationError(f"{value!r} does not match {wanted!r}")

    def by_pattern(validator: Any, patterns: Any, value: Any, _schema: Any) -> Iterator[Exception]:
        for wanted, schema in patterns.items() if isinstance(value, dict) else ():
            for name in (each for each in value if _matches(wanted, each)):
                yield from validator.descend(value[name], schema, path=name)

    def additional(validator: Any, rest: Any, value: Any, schema: Any) -> Any:
        if isinstance(value, dict) and (patterns := schema.get("patternProperties")):
            value = {k: v for k, v in value.items() if not any(_matches(p, k) for p in patterns)}
            schema = {"properties": schema.get("properties", {})}
        return usual["additionalProperties"](validator, rest, value, schema)

    def multiple(validator: Any, step: Any, value: Any, schema: Any) -> Any:
        """Check `multipleOf`, but ignore the rounding error in the last digits of a double.

        For example, 0.1 + 0.2 counts as a multiple of 0.1.
        """
        if isinstance(value, Decimal) and value % step and Decimal(repr(float(value))) == value:
            value = (
                type(value)(f"{value:.{_DOUBLE_DIGITS}g}") if abs(value / step) < 10**12 else value
            )
        return usual["multipleOf"](validator, step, value, schema)

    ours = {"pattern": pattern, "patternProperties": by_pattern, "multipleOf": multiple}
    ours["additionalProperties"] = additional
    return _jsonschema.validators.extend(draft, {k: v for k, v in ours.items() if k in usual})
