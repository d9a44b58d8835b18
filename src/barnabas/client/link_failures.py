"""Tracks the connections between this node and others that keep failing, for the node's status."""

from typing import Final, NamedTuple

from barnabas.client.node_status import Condition, Trouble
from barnabas.ports import Clock

#: A failure is forgotten if it does not recur within this time, which is longer than the setup of a
#: connection may take.
FORGET_MS: Final = 15_000
#: How long connecting must fail before it is reported. Until then the node may be restarting.
PERSISTS_MS: Final = 2_000
#: The maximum number of subjects, such as peers or nodes, that are tracked per kind of failure.
#: Without a limit, unauthenticated peers could add any number of subjects through refused logins.
MAX_SUBJECTS: Final = 64


class _Failing(NamedTuple):
    first_ms: int
    last_ms: int
    detail: str


class LinkFailures:
    """Keeps the latest failure for each kind of trouble and subject, such as a node."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failing: dict[Trouble, dict[str, _Failing]] = {}

    def failed(self, kind: Trouble, subject: str, detail: str) -> None:
        """Record a failed attempt."""
        now_ms, failing = self._clock.monotonic_ms(), self._failing.setdefault(kind, {})
        before = failing.pop(subject, None)
        first_ms = before.first_ms if before and now_ms - before.last_ms < FORGET_MS else now_ms
        failing[subject] = _Failing(first_ms, now_ms, detail)
        if len(failing) > MAX_SUBJECTS:
            del failing[next(iter(failing))]

    def worked(self, subject: str) -> None:
        """Clear all failures of `subject`, after an attempt has succeeded."""
        for failing in self._failing.values():
            failing.pop(subject, None)

    def conditions(self) -> list[Condition]:
        """Return the recent failures. A failure to connect must also have lasted `PERSISTS_MS`."""
        now_ms = self._clock.monotonic_ms()
        return [
            Condition(kind, subject, each.detail)
            for kind, failing in self._failing.items()
            for subject, each in failing.items()
            if now_ms - each.last_ms < FORGET_MS
            and (kind is not Trouble.CANNOT_CONNECT or each.last_ms - each.first_ms >= PERSISTS_MS)
        ]
