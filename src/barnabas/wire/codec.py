"""Decodes bytes into messages, and encodes messages as bytes.

A reader or writer function is compiled when a (class, version) is first used, and then cached. That
cache is the only state here. Hot paths keep the function that `reader` or `writer` returns.

Whatever the bytes are, decoding raises only `ProtocolError`. Asking for a version that the message
doesn't have raises `UnsupportedVersion`.
"""

from collections.abc import Callable, Generator
from typing import Any, Protocol, TypeVar, cast

from barnabas.wire.errors import ProtocolError, UnsupportedVersion
from barnabas.wire.layout import memo
from barnabas.wire.limits import MAX_ELEMENTS
from barnabas.wire.message import Encoded, Message
from barnabas.wire.primitives import Buffer
from barnabas.wire.reading import compile_reader
from barnabas.wire.writing import compile_sliced_writer, compile_writer

M = TypeVar("M", bound=Message)
M_co = TypeVar("M_co", bound=Message, covariant=True)


class Reader(Protocol[M_co]):
    """A function that decodes one message at `pos`, and returns it with the position after it."""

    def __call__(
        self, buf: Buffer, pos: int, budget: int = MAX_ELEMENTS, /
    ) -> tuple[M_co, int]: ...


def _check(cls: type[Message], version: int) -> None:
    low, high = cls.VERSIONS
    if not low <= version <= high:
        raise UnsupportedVersion(f"{cls.__name__} has versions {low} to {high}, not {version}")


@memo
def _reader(cls: type[Message], version: int) -> Callable[..., tuple[Any, int]]:
    _check(cls, version)
    if issubclass(cls, Encoded):
        return lambda data, pos, _: (cls(memoryview(data)[pos:]), len(data))
    return compile_reader(cls, version)


@memo
def _sliced_reader(cls: type[Message], version: int) -> Callable[..., Any]:
    _check(cls, version)
    return compile_reader(cls, version, sliced=True)


@memo
def _sliced_writer(cls: type[Message], version: int) -> Callable[..., Any]:
    _check(cls, version)
    return compile_sliced_writer(cls, version)


@memo
def _writer(cls: type[Message], version: int) -> Callable[[Any, bytearray], None]:
    _check(cls, version)
    if issubclass(cls, Encoded):
        return lambda message, out: out.extend(message.body)
    return compile_writer(cls, version)


def reader(cls: type[M], version: int) -> Reader[M]:
    """The reader of `cls` in `version`. Raises `UnsupportedVersion`."""
    return cast("Reader[M]", _reader(cls, version))


def writer(cls: type[M], version: int) -> Callable[[M, bytearray], None]:
    """The function that appends a message of `cls` in `version` to a bytearray.

    Raises `UnsupportedVersion` if the message has no such version.

    The returned function raises `UnsupportedVersion` too, if a field is set that the version lacks
    and that is not ignorable. The bytearray then ends with an incomplete message.
    """
    return _writer(cls, version)


def decode(
    cls: type[M],
    version: int,
    data: Buffer,
    pos: int = 0,
    *,
    exact: bool = False,
    budget: int = MAX_ELEMENTS,
) -> M:
    """Decode the message that starts at `pos`.

    Trailing bytes are ignored, as Kafka does for requests and responses. With `exact` they are an
    error, as in Kafka's metadata records. `budget` limits the total number of array elements.
    Fields of the kinds records and buffer are views of `data`, not copies.
    """
    message, after = _reader(cls, version)(data, pos, budget)
    if exact and after != len(data):
        raise ProtocolError(f"{len(data) - after} bytes after {cls.__name__} v{version}")
    return cast("M", message)


def decode_in_slices(
    cls: type[M], version: int, data: Buffer, pos: int = 0, *, budget: int = MAX_ELEMENTS
) -> Generator[None, None, M]:
    """Like `decode`, but a generator that yields after every `limits.SLICE` array elements.

    The caller can do other work between these slices. The generator's return value is the message.
    """
    message, _ = yield from _sliced_reader(cls, version)(data, pos, budget)
    return cast("M", message)


def write_in_slices(message: Message, version: int, out: bytearray) -> Generator[None]:
    """Append `message` to `out`, yielding after every `limits.SLICE` array elements.

    The message must not change until the generator has finished.
    """
    yield from _sliced_writer(type(message), version)(message, out)


def encode(message: Message, version: int) -> bytes:
    """Encode `message` in `version`. Raises `UnsupportedVersion`, as described for `writer`."""
    out = bytearray()
    _writer(type(message), version)(message, out)
    return bytes(out)
