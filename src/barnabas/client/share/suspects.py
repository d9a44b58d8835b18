"""Runs a suspect, a record that may have crashed earlier workers, while no other job runs.

A worker is a share consumer, and a job is a record that it handles. A further crash can be blamed
on a suspect only if the suspect ran alone. A Barnabas broker marks a record as a suspect after four
workers in a row were lost while they held it. On Apache Kafka, a record is treated as a suspect at
its last attempt.

The worker must first finish its other jobs. If that takes too long, it releases the suspect. For a
while it then also declines (releases) any suspect that arrives while it is busy. One long job
therefore cannot keep the rest of the worker idle.
"""

from collections import deque
from typing import Final

from barnabas.client.share.holdings import Holdings
from barnabas.client.share.records import ShareEvent
from barnabas.client.share.verdicts import uncounted

PATIENCE_MS: Final = 5_000
"""How long a suspect first waits for the other jobs to end.

The wait doubles each time that it runs out, so that a suspect runs eventually.
"""
DECLINING_FACTOR: Final = 4
"""After a wait has run out, suspects are declined for this many times the length of that wait."""


class Suspects:
    """The suspects that this worker holds. While `is_active`, no other records are offered."""

    def __init__(self, holdings: Holdings) -> None:
        self._holdings = holdings
        self.waiting: deque[ShareEvent] = deque()
        self.running: ShareEvent | None = None
        self._patience_ms = PATIENCE_MS
        self._deadline_ms: int | None = None
        self._declining_until_ms = 0

    @property
    def is_active(self) -> bool:
        """Whether a suspect is running, or is waiting for the worker's other jobs to end."""
        return self.running is not None or bool(self.waiting)

    def next(self, now_ms: int, *, busy: bool, wanted: bool) -> ShareEvent | None:
        """Return the suspect to start now, or None.

        `busy` says that the application is working on records. `wanted` says that it has requested
        more, and that the broker has stored all its acknowledgements.
        """
        if self.running is not None:
            if not wanted or (busy and self._holdings.holds(self.running)):
                return None
            self.running = None
        self.waiting = deque(filter(self._holdings.holds, self.waiting))
        lease = self._holdings.holds(self.waiting[0]) if self.waiting else None
        if lease is None:
            self._deadline_ms = None
            return None
        if self._deadline_ms is None:
            self._deadline_ms = now_ms + self._patience_ms
        missed = now_ms >= self._deadline_ms
        # On Apache Kafka, start the suspect after the wait even if other jobs still run. Declining
        # it would use up the record's last delivery.
        if wanted and (not busy or (missed and not lease.session.extended)):
            self._patience_ms, self._deadline_ms = PATIENCE_MS, None
            self.running = self.waiting.popleft()
        elif lease.session.extended and (missed or (busy and now_ms < self._declining_until_ms)):
            if missed:
                self._declining_until_ms = now_ms + DECLINING_FACTOR * self._patience_ms
                self._patience_ms *= 2
            self._deadline_ms = None
            self._holdings.hand_back([self.waiting.popleft()], now_ms, uncounted(PATIENCE_MS))
        return self.running
