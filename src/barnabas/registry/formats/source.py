"""What a parser takes, and what it returns."""

from __future__ import annotations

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
        """Every direct and indirect reference, each after those that it needs.

        Where a name stands for several schemas, the first one counts.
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
    """A schema that parses."""

    text: str
    """Printed again, so that layout and comments don't count."""
    normalized: str
    """Also with a fixed order wherever the order has no meaning."""
    is_validated = False

    def validate(self) -> None:  # noqa: B027
        """Raises `InvalidSchema` for faults that only stored schemas may have."""

    def self_contained(self) -> str:
        """Avro with its references written out; Protobuf as a base64 FileDescriptorProto."""
        return self.text

    @abstractmethod
    def means(self, stored: Self, *, loose: bool) -> bool:
        """Whether a library may print `stored` as this schema. See `identity.find` for `loose`."""

    @abstractmethod
    def problems_reading(self, writer: Self, lenient: bool) -> list[Problem]:
        """Why this schema can't read all that `writer` can write."""


class Budget:
    """Bounds a comparison. Unions can make its work quadratic."""

    def __init__(self) -> None:
        self._left = MAX_COMPARISONS

    def spend(self, steps: int = 1) -> None:
        """Count steps. Raises `InvalidSchema` after the last."""
        self._left -= steps
        if self._left < 0:
            raise InvalidSchema(f"the comparison needs more than {MAX_COMPARISONS} steps")
