"""The JSON records of the topic `<application.id>-streams-manifest`. Pure.

Partition 0 holds the `Manifest`, which describes the deployed topology. Partition 1 holds an
`InputPosition` for each input partition: a copy of its committed offset, written with every commit.
The partitions are separate so that reading the manifest never waits for an open transaction.

A store's *closed bound* is the event time up to which its contents are final or have expired. Tasks
commit these bounds in the metadata of their offsets.
"""

from typing import Final

from msgspec import Struct, field

VERSION: Final = 1
MANIFEST_PARTITION: Final = 0
POSITIONS_PARTITION: Final = 1
REPARTITION: Final = "repartition"


class Part(Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Describes a store or a repartition topic, and what feeds it. Code appears only as hashes."""

    name: str
    topic: str
    """The changelog or the repartition topic. Empty for a store without logging."""
    role: str
    """The kind of step that fills the part, such as "count" or "table", or else `REPARTITION`."""
    generated: bool = False
    """Whether the name was generated. It then has a number that changes when a step is added."""
    shape: str = ""
    windows: str = ""
    key_serde: str = ""
    value_serde: str = ""
    inputs: tuple[str, ...] = ()
    """The input topics and /patterns/ whose records reach this part."""
    outputs: tuple[str, ...] = ()
    """The output topics that this part's results reach."""
    task_inputs: tuple[str, ...] = ()
    """The topics that a store's tasks read.

    The store's closed bounds are committed with the offsets of these topics.
    """
    feeds: tuple[str, ...] = ()
    """For a repartition topic, the stores that it fills."""
    repartitioned: bool = False
    """Whether all the store's records come through repartition topics that partition by murmur2."""
    holds_rows: bool = False
    """Whether the store is a table or is derived from one.

    Processing an input record a second time does not change such a store.
    """
    functions: tuple[str, ...] | None = None
    """`role:hash` for each step upstream of the part, and finally for the part's own step.

    None if the manifest was written before these hashes existed. The code then cannot be compared.
    """
    fields: tuple[str, ...] | None = None
    """`name:hash` for each field of the classes that those steps use. None up to release 0.3.0."""
    persistent: bool | None = None
    retired_at: int | None = None
    """For a part that was removed from the topology, the sum of its inputs' offsets at that time.
    """

    @property
    def is_store(self) -> bool:
        """Whether this part is a store, and not a repartition topic."""
        return self.role != REPARTITION


class TopicRecord(Struct, frozen=True, omit_defaults=True):
    """An input or internal topic, as it was at the last deployment."""

    id: str
    partitions: int
    """The number of partitions that the application uses."""
    starts: tuple[int, ...] = ()
    """The offset at which the application began to read each partition.

    A partition that is not listed is read from its beginning.
    """
    configs: dict[str, str] = field(default_factory=dict)
    expired_before_ms: int = -1
    """The broker's retention may have deleted changelog records with an earlier timestamp."""


class Manifest(Struct, frozen=True):
    """The deployed topology. It also lists removed parts, for as long as their topics exist."""

    version: int = VERSION
    epoch: int = 0
    """Increases when another tool resets the application. Positions of older epochs are ignored."""
    home: str = ""
    """The id of the manifest topic to which this was written.

    If the topic's id is different now, the topic has been restored or mirrored.
    """
    restored: bool = False
    """Whether the topics came from a backup, and the group's offsets may still be ahead of them.

    While this is True, each offset is checked against its `InputPosition`.
    """
    sources: tuple[str, ...] = ()
    tables: tuple[str, ...] | None = None
    """The inputs that a reset must rewind to their beginning. None up to release 0.3.0."""
    parts: tuple[Part, ...] = ()
    topics: dict[str, TopicRecord] = field(default_factory=dict)
    earlier: tuple[str, ...] = ()
    """A digest of the stores of each recent deployment, to recognise a return to an earlier one."""
    filters: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """For each output topic and store, the table filters that have always been upstream of it.

    Any other filter was added by a later deployment, and may have to send tombstones for the rows
    that earlier deployments let through.
    """

    def start(self, topic: str, partition: int) -> int:
        """Return the offset at which the application began to read a partition."""
        starts = self.topics[topic].starts if topic in self.topics else ()
        return starts[partition] if partition < len(starts) else 0


class InputPosition(Struct, frozen=True, array_like=True):
    """A copy of an input partition's committed offset: the state contains all records before it.

    `epoch` and `home` are those of the manifest at the time of the commit.
    """

    topic: str
    partition: int
    topic_id: str
    offset: int
    metadata: str
    """The metadata that was committed with the offset, which has the watermark and closed bounds.

    It is empty if a deployment has chosen the offset. That overrides an offset that a tool has set.
    """
    epoch: int
    home: str
