"""A sink task's place in its consumer group: rebalances, and whether it may still write.

A task that has lost its partitions must write nothing more, because their new owner may already
have written newer records. It has lost them in these cases:

- The supervisor has abandoned it, and may have started its successor.
- The consumer reports them as lost, or a revocation has outlasted `revoke.timeout.ms`.
- The coordinator does not list it. After a freeze or a network fault, the consumer does not know
  that yet, so the task asks if its last confirmation is older than a heartbeat interval.
"""

import threading
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas import AdminError, RebalanceListener
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.errors import ClientError
from barnabas.connect.errors import Unavailable
from barnabas.host.clock import monotonic_ms
from barnabas.sync import Admin, Consumer
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

_QUICK_MS: Final = 1000


class Rebalance(NamedTuple):
    """A call of the listener. `what` is "assigned", "revoked" or "lost". Set `done` to end it."""

    what: str
    partitions: list[TopicPartition]
    done: threading.Event


class Membership(RebalanceListener):
    """Queues rebalances for the task's thread, and blocks the consumer until each one is handled."""

    consumer: Consumer[bytes, bytes]

    def __init__(
        self, settings: Mapping[str, str], opened: set[TopicPartition], admin: Callable[[], Admin]
    ) -> None:
        """`settings` are the consumer's. The task keeps its sink's partitions in `opened`."""
        self.rebalances: deque[Rebalance] = deque()
        self.closed = False
        self.member_id = ""
        self._group, self._opened, self._admin = settings["group.id"], opened, admin
        self._heartbeat_ms = int(
            settings.get("heartbeat.interval.ms", ConsumerConfig().heartbeat_interval_ms)
        )
        self._confirmed_ms = monotonic_ms()

    def _hand_over(self, what: str, partitions: list[TopicPartition]) -> None:
        done = threading.Event()
        self.rebalances.append(Rebalance(what, partitions, done))
        while not self.closed and not done.wait(0.1):
            pass

    def on_assigned(self, partitions: list[TopicPartition]) -> None:
        """See `RebalanceListener`."""
        self._hand_over("assigned", partitions)

    def on_revoked(self, partitions: list[TopicPartition]) -> None:
        """See `RebalanceListener`."""
        self._hand_over("revoked", partitions)

    def on_lost(self, partitions: list[TopicPartition]) -> None:
        """See `RebalanceListener`."""
        self._hand_over("lost", partitions)

    def joined(self) -> None:
        """Note the member id with which the consumer has got an assignment."""
        with suppress(KafkaError):  # another rebalance has overtaken this one
            self.member_id = self.consumer.group_metadata().member_id

    def is_settled(self) -> bool:
        """Whether no rebalance waits for the task, and no partition is being taken away."""
        return self._opened.issubset(self.consumer.assignment()) and not self.rebalances

    def is_known_soon(self) -> bool:
        """Whether `check` can decide without a long wait, which a sink that holds locks must avoid."""
        try:
            self._is_listed(self._heartbeat_ms, max(self._heartbeat_ms, _QUICK_MS))
        except AdminError, ClientError, TimeoutError:
            return False
        return True

    def check(self, *, early: bool = False) -> None:
        """Raise `Unavailable` if the task has lost its partitions.

        With `early`, the coordinator is asked sooner than necessary. The next check then need not
        wait for it, which matters to a sink that holds locks by then.
        """
        if (
            self.closed
            or not self._opened <= self.consumer._owned()
            or any(
                what != "revoked" and self._opened.intersection(partitions)
                for what, partitions, _ in self.rebalances.copy()
            )
            or not self._is_listed(self._heartbeat_ms // (2 if early else 1))
        ):
            raise Unavailable("the task has lost its partitions while it waited to write")

    def _is_listed(self, within_ms: int, timeout_ms: int | None = None) -> bool:
        if (now := monotonic_ms()) - self._confirmed_ms >= within_ms:
            groups = self._admin().describe_consumer_groups([self._group], timeout_ms=timeout_ms)
            members = groups[self._group].members
            if all(each.member_id != self.member_id for each in members):
                return False
            self._confirmed_ms = now
        return True
