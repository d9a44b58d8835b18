"""Finds out how moves have ended. The controller only stops listing them, whatever the reason."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.cluster import Cluster
from barnabas.operations.exits import Failure
from barnabas.ports import Clock
from barnabas.wire.backoff import delays_ms
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition

#: How long the broker that describes a topic may lag behind the controller.
LAG_MS: Final = 5_000
CORDONED: Final = "cordoned.log.dirs"
CORDON_TIMEOUT_MS: Final = 1_000


class Move(NamedTuple):
    """A partition's replicas before a move, and those that it should have afterwards."""

    before: frozenset[int]
    target: frozenset[int]


class Miss(Enum):
    """Why a move has not reached its target."""

    CANCELLED = auto()
    DELETED = auto()
    #: Somebody else has given the partition other replicas.
    REPLACED = auto()


def cancelled(what: str) -> Failure:
    """The error of a command that stops because of `what`."""
    hint = "Finished moves stay. To go on, run the command again."
    return Failure(f"Stopped, because it was cancelled: {what}.", hint=hint)


class CordonWatch:
    """Notices that `--cancel` has lifted a cordon, even if no move was in progress at that moment.

    `entry` is what the command has put into the broker's `cordoned.log.dirs`.
    """

    def __init__(self, cluster: Cluster, broker: int, entry: str) -> None:
        self._cluster, self._broker, self._entry = cluster, broker, entry
        self._was_set = False

    async def lifted(self) -> str:
        """A sentence if the cordon was there and is gone. "" also if the broker does not say."""
        if self._broker not in self._cluster.metadata.nodes:
            return ""
        resource = ConfigResource(ResourceType.BROKER, str(self._broker))
        try:
            found = await Admin.over(self._cluster).describe_configs(
                [resource], names=[CORDONED], timeout_ms=CORDON_TIMEOUT_MS
            )
        except AdminError:
            return ""
        value = next((each.value or "" for each in found[resource].values()), "")
        is_set = self._entry in value or value == "*"
        self._was_set |= is_set
        return f"broker {self._broker}'s cordon is lifted" if self._was_set and not is_set else ""


async def missed_targets(
    admin: Admin, clock: Clock, ended: Mapping[TopicPartition, Move]
) -> dict[TopicPartition, Miss]:
    """The moves that have not reached their targets. Topics that this login cannot see pass."""
    deadline_ms, delays = clock.monotonic_ms() + LAG_MS, delays_ms(10, LAG_MS // 10)
    missed: dict[TopicPartition, Miss] = {}
    left = dict(ended)
    while left:
        try:
            topics = await admin.describe_topics({topic for topic, _ in left})
        except AdminError as error:
            topics = dict(error.results)
            for key in left:
                code = getattr(error.failures.get(key[0]), "code", None)
                if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    missed[key] = Miss.DELETED
        now = {
            (t.name, p.partition): frozenset(p.replicas)
            for t in topics.values()
            for p in t.partitions
        }
        left = {k: move for k, move in left.items() if k[0] in topics and now.get(k) != move.target}
        if clock.monotonic_ms() >= deadline_ms:
            break
        if left:
            await clock.sleep(next(delays))
    for key, move in left.items():
        missed[key] = Miss.CANCELLED if now.get(key) == move.before else Miss.REPLACED
    return missed
