"""Finds the quota limit that applies to a client, which is that of the most specific entity."""

from collections.abc import Iterator, Mapping
from math import inf
from typing import Final, NamedTuple

from barnabas.server.quotas.keys import CLIENT_ID, USER, QuotaEntity

#: Size of the lookup cache, which is cleared when full.
REMEMBERED: Final = 10_000
#: Client ids are truncated to this length, so ids with the same prefix share a limit.
MAX_CLIENT_ID_LENGTH: Final = 256


class Limit(NamedTuple):
    """A client's limit.

    `sharers` is a (user, client id) key, in which either part may be empty. The usage of all
    clients with the same key is added up.
    """

    value: float
    sharers: tuple[str, str]


class Limits:
    """The limits of one key, such as `producer_byte_rate`."""

    __slots__ = ("_found", "_values")

    def __init__(self) -> None:
        self._values: Mapping[QuotaEntity, float] = {}
        self._found: dict[tuple[str, str], Limit | None] = {}

    def __bool__(self) -> bool:
        return bool(self._values)

    def set(self, values: Mapping[QuotaEntity, float]) -> None:
        """Replace all limits."""
        self._values = values
        self._found = {}

    def of(self, user: str, client_id: str) -> Limit | None:
        """The limit that applies to a client, or None if it is unlimited."""
        client = (user, client_id)
        try:
            return self._found[client]
        except KeyError:
            pass
        if len(client_id) > MAX_CLIENT_ID_LENGTH:
            return self._lookup(user, client_id)
        if len(self._found) >= REMEMBERED:
            self._found = {}
        found = self._found[client] = self._lookup(user, client_id)
        return found

    def _lookup(self, user: str, client_id: str) -> Limit | None:
        found = next(self._candidates(user, client_id), None)
        if found is not None and not 0 < found.value < inf:
            # A value that is not positive and finite means no limit. It may be an exemption from a
            # default, or a value that Kafka stored.
            return None
        return found

    def _candidates(self, user: str, client_id: str) -> Iterator[Limit]:
        """The limits that match a client, in order of precedence.

        A limit on a user is shared by all clients of that user, and a limit on a client id by all
        clients with that id. A limit on both is shared by the clients that match in both. Limits on
        client ids do not apply to a client without an id.
        """
        prefix = client_id[:MAX_CLIENT_ID_LENGTH]
        both, alone = (user, prefix), (user, "")
        order: list[tuple[QuotaEntity, tuple[str, str]]] = []
        for name in (user, None):
            if client_id:
                order.append((((CLIENT_ID, client_id), (USER, name)), both))
                order.append((((CLIENT_ID, None), (USER, name)), both))
            order.append((((USER, name),), alone))
        if client_id:
            order.append((((CLIENT_ID, client_id),), ("", prefix)))
            order.append((((CLIENT_ID, None),), ("", prefix)))
        for entity, sharers in order:
            value = self._values.get(entity)
            if value is not None:
                yield Limit(value, sharers)
