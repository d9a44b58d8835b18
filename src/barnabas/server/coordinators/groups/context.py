"""What groups need to know about the sender of a request."""

from collections.abc import Callable
from typing import NamedTuple


def _anything(topic: str) -> bool:
    del topic
    return True


def _always() -> bool:
    return True


def _never(more: int) -> bool:
    del more
    return False


class RequestContext(NamedTuple):
    """The client behind a request, and the request's version.

    `may_describe(topic)` checks the Describe permission. `connected()` says whether the client is
    still connected. `is_full(more)` says whether the subscriptions of all groups plus `more` bytes
    exceed their memory limit.
    """

    client_id: str
    client_host: str
    api_version: int
    may_describe: Callable[[str], bool] = _anything
    connected: Callable[[], bool] = _always
    is_full: Callable[[int], bool] = _never
