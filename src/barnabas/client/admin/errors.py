"""`AdminError`, the single exception that reports every failed item of an admin call."""

from collections.abc import Mapping
from typing import Any

from barnabas.client.errors import ClientError
from barnabas.security.errors import is_refused_login
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError

_SHOWN = 20
_UUID_BYTES = 16


class AdminError(Exception):
    """Some or all items of a call failed. An item is a topic, partition, group and so on.

    Attributes:
        failures: The error of each failed item.
        results: The result of each other item.
    """

    def __init__(
        self, failures: Mapping[Any, KafkaError | ClientError], results: Mapping[Any, Any]
    ) -> None:
        super().__init__(failures, results)
        self.failures = dict(failures)
        self.results = dict(results)

    @property
    def _refuses_login(self) -> bool:
        return any(map(is_refused_login, self.failures.values()))

    def __str__(self) -> str:
        lines = [f"{item_text(item)}: {error}" for item, error in self.failures.items()]
        more = len(lines) - _SHOWN
        return "; ".join(lines[:_SHOWN]) + (f"; and {more} more" if more > 0 else "")


def item_text(item: object) -> str:
    """Format an item for a message: a partition as `orders-3`, a topic id in its text form."""
    if isinstance(item, bytes):
        return uuids.to_text(item) if len(item) == _UUID_BYTES else repr(item)
    if isinstance(item, tuple) and len(item) == 2 and isinstance(item[1], int):
        return f"{item[0]}-{item[1]}"
    if isinstance(item, frozenset):  # the entity of a quota
        return ", ".join(sorted(f"{kind} {name or '<default>'}" for kind, name in item))
    return str(item)
