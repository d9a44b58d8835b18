"""What the mixins of `Admin` have in common."""

from collections.abc import Iterable

from barnabas.client.admin.calls import Calls
from barnabas.client.errors import error_code
from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode, KafkaError

_NOT_REQUESTED = -(1 << 31)


class Area:
    """The base class of `Admin`'s mixins. A mixin's public coroutines become methods of `Admin`."""

    def _calls(self) -> Calls:
        """Return the `Calls` that sends requests. Raises `RuntimeError` if not started."""
        raise NotImplementedError


def failure(code: int, message: str | None = None) -> KafkaError | None:
    """Return the `KafkaError` for an error code, or None if the code means success."""
    return None if code == ErrorCode.NONE else KafkaError(error_code(code), message or None)


def check(code: int, message: str | None = None) -> None:
    """Raise the `KafkaError` for an error code, unless the code means success."""
    error = failure(code, message)
    if error is not None:
        raise error


def allowed(bits: int) -> frozenset[Operation] | None:
    """Decode a bit field of authorized operations (KIP-430). None if they were not requested."""
    if bits == _NOT_REQUESTED:
        return None
    return frozenset(each for each in Operation if bits >> each & 1)


def strings(values: Iterable[str]) -> list[str]:
    """Return `values` as a list. Raises `TypeError` for a single string, which is a mistake."""
    if isinstance(values, str):
        raise TypeError(f"{values!r} is a single string: give a list")
    return list(values)
