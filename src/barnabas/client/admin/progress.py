"""Tracks whether each item of an admin call has succeeded, has failed or is pending. No I/O."""

from collections.abc import Collection, Container, Hashable, Iterable, Mapping
from typing import Final, Generic, TypeVar

from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.errors import AuthenticationFailed, ClientError
from barnabas.wire.errors import ErrorCode, KafkaError

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")
Failure = KafkaError | ClientError

UNKNOWN_RETRIES: Final = 4
"""The maximum number of retries for an unknown topic.

A new topic takes a short time to reach every broker. A misspelled one, however, should not cost the
entire timeout, as it does in Kafka's client.
"""

CONTROL: Final = frozenset({ErrorCode.NOT_CONTROLLER})
"""The errors after which a request to the controller is retried."""
COORDINATOR: Final = frozenset(
    {
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
    }
)
"""The errors after which a request to a coordinator is retried, following a new lookup."""
LEADER: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    }
)
"""The errors after which a request to a partition's leader is retried, with fresh metadata."""
UNKNOWN_TOPIC: Final = frozenset({ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID})


class CallProgress(Generic[K, V]):
    """The results, failures and pending items of one admin call.

    `retried` holds the error codes to retry. Connection errors and timeouts are always retried, as
    in Kafka's client. An unknown topic is also always retried for an item in `recent`, which holds
    the topics that were just created.
    """

    def __init__(
        self, items: Iterable[K], retried: Collection[ErrorCode], recent: Container[object] = ()
    ) -> None:
        self._recent = recent
        self._left: dict[K, Failure | None] = dict.fromkeys(items)
        self._retried = retried
        self._unknown: dict[K, int] = {}
        self.results: dict[K, V] = {}
        self.failures: dict[K, Failure] = {}

    @property
    def left(self) -> list[K]:
        """The items that are still pending, in their original order."""
        return list(self._left)

    @property
    def last_error(self) -> Failure | None:
        """The error for which an item is being retried, if there is one."""
        return next((each for each in self._left.values() if each is not None), None)

    def answered(self, asked: Iterable[K], answers: Mapping[K, V | Failure]) -> None:
        """Record a response. An item missing from it fails, as in Kafka's client."""
        for item in asked:
            if item not in answers:
                self._end(item, ClientError(f"the response omits {item_text(item)}"))
                continue
            answer = answers[item]
            if isinstance(answer, KafkaError | ClientError):
                self.failed((item,), answer)
            elif item in self._left:
                del self._left[item]
                self.results[item] = answer

    def failed(self, items: Iterable[K], error: Failure) -> None:
        """Record an error for these items. They stay pending if it is retriable."""
        for item in items:
            if item not in self._left:
                continue
            if self._may_repeat(item, error):
                self._left[item] = error
            else:
                self._end(item, error)

    def give_up(self, late: ClientError) -> None:
        """Fail each pending item, because the time or the retries have run out.

        An item gets its last error, or `late` if it has had none.
        """
        for item, error in list(self._left.items()):
            self._end(item, error or late)

    def outcome(self) -> dict[K, V]:
        """The result of each item. Raises `AdminError` when some failed."""
        if self.failures:
            raise AdminError(self.failures, self.results)
        return self.results

    def _may_repeat(self, item: K, error: Failure) -> bool:
        if isinstance(error, AuthenticationFailed):
            return False
        if isinstance(error, ClientError):
            return True
        if error.code in UNKNOWN_TOPIC and item in self._recent:
            return True
        if error.code not in self._retried:
            return False
        if error.code in UNKNOWN_TOPIC:
            times = self._unknown[item] = self._unknown.get(item, 0) + 1
            return times <= UNKNOWN_RETRIES
        return True

    def _end(self, item: K, error: Failure) -> None:
        if item in self._left:
            del self._left[item]
            self.failures[item] = error
