"""The input and output types that the parsers of all schema formats share."""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Final, NamedTuple, Self

from barnabas.registry.errors import InvalidSchema

MAX_COMPARISONS: Final = 200_000
LENIENT_ALLOWS: Final = "The config compatibilityPolicy=LENIENT allows this"


class SchemaSource:
    """A schema's text, with the schemas that it refers to by name."""

    def __init__(
        self, schema_type: str, text: str, references: tuple[tuple[str, SchemaSource], ...] = ()
    ) -> None:
        self.schema_type, self.text, self.references = schema_type, text, references
        named = [(name, each.digest) for name, each in references]
        self.digest: bytes = hashlib.sha256(f"{schema_type!r}{named}{text}".encode()).digest()

    def dependencies(self) -> Iterator[tuple[str, SchemaSource]]:
        """Yield the name and source of every direct and indirect reference, dependencies first.

        If several schemas are referred to by the same name, only the first is yielded.
        """
        seen: set[str] = set()

        def walk(source: SchemaSource) -> Iterator[tuple[str, SchemaSource]]:
            for name, each in source.references:
                if name not in seen:
                    seen.add(name)
                    yield from walk(each)
                    yield name, each

        return walk(self)


class Problem(NamedTuple):
    """One reason why a reader can't read a writer's data."""

    rule: str
    path: str
    detail: str

    def __str__(self) -> str:
        return f"{self.rule} at {self.path}: {self.detail}"


class Parsed(ABC):
    """A parsed schema. Each format has a subclass."""

    text: str
    """The schema printed in a standard layout, so that whitespace and comments make no difference.
    """
    normalized: str
    """Like `text`, but also sorted wherever the order has no meaning."""
    is_validated = False

    def validate(self) -> None:  # noqa: B027
        """Run the strict checks for new schemas. Raises `InvalidSchema`.

        A schema that is already stored stays usable even if it would fail them.
        """

    def self_contained(self) -> str:
        """Return the schema in the form that the API's `format` parameter requests.

        That is Avro with its references written out, or Protobuf as a FileDescriptorProto in
        base64.
        """
        return self.text

    @abstractmethod
    def means(self, stored: Self, *, loose: bool) -> bool:
        """Whether this schema and the argument `stored` differ only in how a library prints them.

        Client libraries parse a schema and print it again before they send it, so a request's text
        may differ from the registered one. With `loose`, further differences are ignored, such as
        the order of fields and keywords. `find` in `registry/identity.py` lists them.
        """

    @abstractmethod
    def problems_reading(self, writer: Self, lenient: bool) -> list[Problem]:
        """Return the reasons why this schema can't read all data written with `writer`."""


class Budget:
    """Limits the number of steps in one comparison, because unions can make its work quadratic."""

    def __init__(self) -> None:
        self._left = MAX_COMPARISONS

    def spend(self, steps: int = 1) -> None:
        """Count `steps`. Raises `InvalidSchema` once the total exceeds `MAX_COMPARISONS`."""
        self._left -= steps
        if self._left < 0:
            raise InvalidSchema(f"the comparison needs more than {MAX_COMPARISONS} steps")
