"""The error for a listener that cannot be opened."""

from collections.abc import Iterator
from contextlib import contextmanager


class CannotListen(OSError):
    """A listener cannot be opened. `filename` has its address, which `bind` does not report."""


@contextmanager
def opening(address: str) -> Iterator[None]:
    """Turn any `OSError` in the block into a `CannotListen` that names `address`."""
    try:
        yield
    except OSError as error:
        raise CannotListen(error.errno, error.strerror, address) from error
