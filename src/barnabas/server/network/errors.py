"""The error for a listener that cannot be opened."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager


class CannotListen(OSError):
    """A node can't listen somewhere; `filename` says where, since `bind` itself does not."""


@contextmanager
def opening(address: str) -> Iterator[None]:
    """Have errors of the block name the address. Raises `CannotListen` for every `OSError`."""
    try:
        yield
    except OSError as error:
        raise CannotListen(error.errno, error.strerror, address) from error
