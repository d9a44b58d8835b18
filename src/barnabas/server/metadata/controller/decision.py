"""The `Decision` type, and the settings that decisions need besides the image."""

from collections.abc import Callable, Mapping, Sequence
from typing import Generic, NamedTuple, Protocol, TypeAlias, TypeVar

from barnabas.placement.steps import Steps
from barnabas.records.control import ControlType
from barnabas.server.metadata.controller.topic_names import FileNames
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import BROKER, TOPIC
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.create_topics_response import CreatableTopicConfigs

T_co = TypeVar("T_co", covariant=True)

MAX_RECORDS_PER_USER_OPERATION = 10_000
"""Kafka's cap on the records of one request; more is a POLICY_VIOLATION."""

MAX_RECORDS_PER_BATCH = 10_000
"""Kafka's cap on the records of one batch of a decision that is not atomic."""

MIN_INSYNC_REPLICAS = "min.insync.replicas"
UNCLEAN_LEADER_ELECTION = "unclean.leader.election.enable"


class Decision(NamedTuple, Generic[T_co]):
    """The result of a controller decision: the records to append, and the response to send.

    If `atomic` is true, the records go into one batch. Otherwise they are appended in order, in
    batches of at most MAX_RECORDS_PER_BATCH, and a failover may leave only some of them in the log.
    Fencing or registering a broker works that way, because it writes a record for each of the
    broker's partitions. The next fencing or registration completes a partial write.

    `control` holds the quorum's control records, which go into a separate batch before the others.
    """

    records: Sequence[Message]
    response: T_co
    atomic: bool = True
    control: Sequence[tuple[ControlType, Message]] = ()


Deciding: TypeAlias = Decision[T_co] | Steps[Decision[T_co]]
"""A decision, or a generator that computes a slow one in steps (see `steps`)."""

Charge: TypeAlias = Callable[[int], None]
"""A callback that charges a number of created or deleted partitions to the client's quota. It
raises KafkaError THROTTLING_QUOTA_EXCEEDED to refuse the change.
"""


def free(partitions: int) -> None:
    """The `Charge` for a caller without a quota. It accepts every change."""
    del partitions


class ConfigSchema(Protocol):
    """The controller's interface to the config definitions. Resource types are Kafka's numbers."""

    def validate(
        self, resource_type: int, resource_name: str, new: Mapping[str, str], old: Mapping[str, str]
    ) -> None:
        """Check all values that a resource would have. Raises KafkaError (INVALID_CONFIG, ...)."""

    def is_list(self, resource_type: int, name: str) -> bool:
        """Whether a config is a list, so that APPEND and SUBTRACT apply."""

    def default(self, resource_type: int, name: str) -> str | None:
        """The value without any dynamic config: server.properties, else Kafka's default."""

    def built_in(self, resource_type: int, name: str) -> str | None:
        """Kafka's default, ignoring server.properties. APPEND and SUBTRACT start from this value."""

    def topic_entries(
        self,
        topic: Mapping[str, str],
        node: Mapping[str, str],
        cluster: Mapping[str, str],
    ) -> list[CreatableTopicConfigs]:
        """A topic's effective configs, sorted by name, for the CreateTopics response."""


class ControllerSettings(NamedTuple):
    """The active controller's own configuration and its sources of randomness.

    `random_below(n)` returns a uniform integer in [0, n). `new_uuid()` returns 16 random bytes.
    `holds_unclean(image)` is True while automatic unclean elections must wait, because a broker that
    was fenced early may still be alive.
    """

    node_id: int
    cluster_id: str
    schema: ConfigSchema
    random_below: Callable[[int], int]
    new_uuid: Callable[[], bytes]
    num_partitions: int = 1
    default_replication_factor: int | None = None
    delete_topic_enable: bool = True
    file_names: FileNames = FileNames()
    holds_unclean: Callable[[MetadataImage], bool] = lambda _: False


def topic_value(
    image: MetadataImage, settings: ControllerSettings, topic: str, name: str
) -> str | None:
    """The effective value of a topic's config.

    The first of these applies: the topic's own value, this node's dynamic value, the cluster's
    dynamic default, and the static configuration.
    """
    for resource_type, resource in ((TOPIC, topic), (BROKER, str(settings.node_id)), (BROKER, "")):
        value = image.configs.of(resource_type, resource).get(name)
        if value is not None:
            return value
    return settings.schema.default(TOPIC, name)


def check_new_partitions(count: int) -> None:
    """Raises KafkaError POLICY_VIOLATION when a request adds too many partitions at once."""
    if count > MAX_RECORDS_PER_USER_OPERATION:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION,
            f"The request asks for {count} partitions, at most {MAX_RECORDS_PER_USER_OPERATION} "
            "can be created at once.",
        )


def check_record_count(records: Sequence[Message]) -> None:
    """Raises KafkaError POLICY_VIOLATION when one request would write too many records."""
    check_record_total(len(records))


def check_record_total(count: int) -> None:
    """Raises KafkaError POLICY_VIOLATION if `count` records are too many for one request."""
    if count > MAX_RECORDS_PER_USER_OPERATION:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION,
            f"The request needs {count} metadata records, more than the "
            f"{MAX_RECORDS_PER_USER_OPERATION} that one request may write.",
        )
