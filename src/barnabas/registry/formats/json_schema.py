"""Parses JSON Schemas of drafts 4 to 2020-12.

A `$ref` is resolved only within the schema and its registered references. Nothing is downloaded.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from decimal import localcontext
from typing import Any, Final, Self
from urllib.parse import urljoin

import referencing

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import json_text
from barnabas.registry.formats.json_compatibility import Comparison, Policy
from barnabas.registry.formats.json_nodes import Graph, Subschema
from barnabas.registry.formats.source import Budget, Parsed, Problem, SchemaSource
from barnabas.serialization import json_drafts

_DIGITS: Final = 1000


class JsonSchema(Parsed):
    """A parsed JSON Schema.

    `document` is the schema as a JSON value, with fractions as `Decimal`. `registry` is a
    `referencing.Registry` that holds the referenced schemas and can't fetch any others.
    """

    def __init__(self, source: SchemaSource) -> None:
        self.document = json_text.load(source.text)
        if not isinstance(self.document, dict | bool):
            raise InvalidSchema("a JSON Schema is an object, true or false")
        self.text = json_text.dump(self.document)
        self.normalized = json_text.dump(self.document, sort=True)
        with _as_invalid_schema():
            self._own = json_drafts.document(json_text.load(source.text))
            bases = {"", self._own.resource.id() or ""}
            named = [
                (name, json_drafts.document(json_text.load(each.text), self._own).resource)
                for name, each in source.dependencies()
            ]
            bases |= {each.id() or name for name, each in named}
            # The name of a referenced schema is the `$ref` as it was written, which is relative to
            # the base URI of the referring schema. So register each referenced schema under its
            # name joined to every possible base URI.
            relative = [
                (urljoin(base, name), each) for base in sorted(bases) for name, each in named
            ]
            for name, each in named:
                plain = name.removeprefix("./")
                relative += [(plain, each), (f"./{plain}", each)]
            self.registry: Any = referencing.Registry().with_resources([*relative, *named])
            resolver = self.registry.resolver_with_root(self._own.resource)
            self._root = Subschema(self._own.resource.contents, resolver, self._own.draft)
        self._references = [(name, each.digest) for name, each in source.references]

    def means(self, stored: Self, *, loose: bool) -> bool:
        """Whether this schema and `stored` differ only in how a library prints them.

        Libraries differ in how they print numbers, and some sort keywords. The order of keywords is
        ignored only with `loose`.
        """
        mine, theirs = (json_text.as_doubles(each.document) for each in (self, stored))
        is_alike = json_text.dump(mine, sort=loose) == json_text.dump(theirs, sort=loose)
        return is_alike and (loose or self.document == stored.document)

    def validate(self) -> None:
        """Check that the schema fits its draft's meta-schema, and that each `$ref` resolves."""
        with _as_invalid_schema():
            if fault := self._own.fault():
                raise InvalidSchema(fault)
            for ref in Graph(self._root).unresolved:
                raise InvalidSchema(
                    f"the $ref {ref!r} is not in the schema or its references; nothing is fetched"
                )

    def validator(self) -> Any:
        """Return a `jsonschema` validator that checks data against this schema."""
        return self._own.validator(self.registry)

    def problems_reading(self, writer: Self, lenient: bool) -> list[Problem]:
        """Return the problems that arise if this schema allows fewer values than `writer`."""
        if (self.normalized, self._references) == (writer.normalized, writer._references):
            return []
        with _as_invalid_schema(), localcontext(prec=_DIGITS):
            mine, theirs = Graph(self._root, writer._root).merge_equal()
            found = Comparison(Policy.STRICT, Budget()).problems(mine, [theirs], "#")
            if found and lenient:
                return Comparison(Policy.LENIENT, Budget()).problems(mine, [theirs], "#")
            return found


@contextmanager
def _as_invalid_schema() -> Iterator[None]:
    """Convert the errors that a malformed keyword causes into `InvalidSchema`.

    A stored schema may never have been checked against a meta-schema, so a keyword's value may have
    any type.
    """
    try:
        yield
    except (TypeError, AttributeError, ValueError, LookupError, ArithmeticError) as error:
        raise InvalidSchema(f"a keyword has a value of the wrong type: {error}") from None
