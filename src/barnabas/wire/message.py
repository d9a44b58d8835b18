"""The base class of the generated messages, and the field descriptions that the codec reads."""

from typing import Any, ClassVar, Final, NamedTuple

NEVER: Final = 32767
"""A version above all real ones.

As the start of a range it means "in no version", and as the end it means "in all later versions".
"""

ALWAYS: Final = (0, NEVER)
NO_VERSIONS: Final = (NEVER, -1)

EMPTY: Final[Any] = ()
"""A marker default. A field with this default starts as a new empty list or a new struct."""


class Field(NamedTuple):
    """One field of a struct, as described in Kafka's message definitions.

    `kind` is one of: bool, int8, int16, uint16, int32, uint32, int64, float64, uuid, string, bytes,
    buffer, records, struct, array. A buffer is bytes that are not copied when decoded.

    For an array, `element` is the kind of its elements. `struct` is the class of a struct field, or
    of an array's elements. All version ranges are inclusive.
    """

    name: str
    kind: str
    versions: tuple[int, int] = ALWAYS
    nullable: tuple[int, int] = NO_VERSIONS
    default: Any = None
    ignorable: bool = False
    tag: int = -1
    tagged: tuple[int, int] = NO_VERSIONS
    flexible: bool = True
    element: str = ""
    struct: type[Message] | None = None


def names_of(fields: tuple[Field, ...]) -> tuple[str, ...]:
    """The `__slots__` of a struct with these fields."""
    return tuple(field.name for field in fields)


class Message:
    """A message, or a struct inside one. It has plain attributes, and is compared by value.

    `unknown_tags` holds the raw bytes of tagged fields that this release doesn't know, so that they
    are written back unchanged.
    """

    __slots__ = ("unknown_tags",)

    NAME: ClassVar[str] = ""
    API_KEY: ClassVar[int] = -1
    VERSIONS: ClassVar[tuple[int, int]] = ALWAYS
    FLEXIBLE: ClassVar[int] = NEVER
    FIELDS: ClassVar[tuple[Field, ...]] = ()

    unknown_tags: bytes

    def __init_subclass__(cls) -> None:
        cls.NAME = vars(cls).get("NAME", cls.__name__)

    def __init__(self) -> None:
        self.unknown_tags = b""

    @classmethod
    def first_version(cls, name: str) -> int:
        """The first version that has the field `name`. Raises `KeyError` if there is no such field."""
        return {field.name: field for field in cls.FIELDS}[name].versions[0]

    def __eq__(self, other: object) -> bool:
        if type(self) is not type(other):
            return NotImplemented
        return self.unknown_tags == getattr(other, "unknown_tags", None) and all(
            getattr(self, field.name) == getattr(other, field.name) for field in self.FIELDS
        )

    def __repr__(self) -> str:
        parts = [f"{field.name}={getattr(self, field.name)!r}" for field in self.FIELDS]
        if self.unknown_tags:
            parts.append(f"unknown_tags={self.unknown_tags!r}")
        return f"{type(self).__name__}({', '.join(parts)})"


class Encoded(Message):
    """A message whose `body` is already encoded, and which the codec passes through unchanged.

    It is for a sender or receiver that does its own encoding or decoding.
    """

    __slots__ = ("body",)

    def __init__(self, body: bytes | memoryview) -> None:
        super().__init__()
        self.body = body
