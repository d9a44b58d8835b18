"""The balancer's state in the metadata log, and how users' requests change it.

The *ledger* is a tagged field, which Apache Kafka and earlier releases skip. It is written in the
same batch as the reassignments that it describes, so a new controller knows which moves are the
balancer's. A move counts only while the partition's replicas match it, because a controller
without a balancer may have changed them since.

Brokers throttle exactly the moves in the ledger. No config is set for that, so none can be left
behind, and users' own throttles are never touched.
"""

import json
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
from barnabas.server.metadata.controller.placement import is_cordoned, usable_brokers
from barnabas.server.metadata.controller.reassignments import alter_reassignments, cancel_move
from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.record_types import NoOpRecord, PartitionChangeRecord
from barnabas.server.metadata.tags import LEDGER, get_tag, put_tag
from barnabas.wire.message import Message
from barnabas.wire.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
)
from barnabas.wire.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponse,
)
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.private_tags import BALANCER_YIELD

#: The partition number of a pin that stands for a whole topic.
WHOLE_TOPIC: Final = -1
#: A user who places more than this by hand has taken over, and the evening out is dropped. The
#: limit keeps the ledger within a tagged field.
MAX_PINS: Final = 250


class Move(NamedTuple):
    """A reassignment that replaces one replica, or only reorders them."""

    topic: str
    partition: int
    before: Sequence[int]
    after: Sequence[int]
    reason: str

    @property
    def key(self) -> TopicPartition:
        return self.topic, self.partition

    @property
    def target(self) -> int | None:
        """The broker that gets a replica."""
        return next((each for each in self.after if each not in self.before), None)

    def is_running(self, image: MetadataImage) -> bool:
        """Whether the partition is being reassigned just as this move says."""
        found = image.topics.partition(*self.key)
        return (
            found is not None
            and found.adding_replicas == (self.target,)
            and found.replicas == (*self.after, *(b for b in self.before if b not in self.after))
        )


class Ledger(NamedTuple):
    """What the balancer must not forget when the controller changes."""

    on_by_default: bool = False
    """Set by a new cluster's first controller (`bootstrap.with_balancer`)."""
    brokers: Sequence[int] = ()
    """The brokers that have joined and are not lost. It is empty until the balancer first runs."""
    lost: Sequence[int] = ()
    """The brokers whose replicas the balancer has begun to replace."""
    due: str = ""
    """The event after which the cluster has yet to be evened out, if any."""
    pins: Sequence[TopicPartition] = ()
    """What users have placed since that event. The evening out leaves it alone."""
    moves: Sequence[Move] = ()

    def records(self, image: MetadataImage) -> list[Message]:
        """The record that stores this ledger, unless the image already has it."""
        payload = json.dumps(self._asdict(), separators=(",", ":")).encode()
        if _decode(payload) == ledger_of(image):
            return []
        record = NoOpRecord()
        put_tag(record, LEDGER, payload)
        return [record]

    def with_joins(self, image: MetadataImage) -> Ledger:
        """Add the brokers that can take replicas for the first time, or again after being lost."""
        if not (joined := sorted(open_brokers(image).difference(self.brokers))):
            return self
        return self._replace(
            brokers=sorted([*self.brokers, *joined]),
            lost=[each for each in self.lost if each not in joined],
            due=f"{named(joined)} joined" if image.topics.by_id else "",
            pins=(),
        )

    def with_pins(self, image: MetadataImage, keys: Iterable[TopicPartition]) -> Ledger:
        """Note a placement by hand. A join that `image` already shows came before it."""
        ledger = self.with_joins(image) if self.brokers else self
        pins = sorted({*ledger.pins, *keys}) if ledger.due else []
        return ledger.settled() if len(pins) > MAX_PINS else ledger._replace(pins=pins)

    def settled(self) -> Ledger:
        """Note that nothing is to be evened out until the next event."""
        return self._replace(due="", pins=())


def ledger_of(image: MetadataImage) -> Ledger:
    """Decode an image's ledger."""
    return _decode(image.ledger)


@lru_cache(maxsize=4)
def _decode(payload: bytes) -> Ledger:
    found = json.loads(payload or b"{}")
    return Ledger(
        found.get("on_by_default", False),
        tuple(found.get("brokers", ())),
        tuple(found.get("lost", ())),
        found.get("due", ""),
        tuple(map(tuple, found.get("pins", ()))),
        tuple(Move(*each[: len(Move._fields)]) for each in found.get("moves", ())),
    )


def running_moves(image: MetadataImage) -> dict[TopicPartition, Move]:
    """The reassignments in progress that are the balancer's."""
    return {each.key: each for each in ledger_of(image).moves if each.is_running(image)}


def open_brokers(image: MetadataImage) -> set[int]:
    """The brokers that are running and not cordoned."""
    usable = usable_brokers(image.cluster)
    return {each.id for each in usable if not each.fenced and not is_cordoned(image, each.id)}


def named(brokers: Collection[int]) -> str:
    """Format ids as "broker 1" or "brokers 1, 2"."""
    return f"broker{'s' * (len(brokers) > 1)} {', '.join(map(str, sorted(brokers)))}"


def undo(image: MetadataImage, settings: ControllerSettings, move: Move) -> Message | None:
    """The record that cancels a running move. None while that would need an unclean election."""
    topic = image.topics.by_name[move.topic]
    partition = topic.partitions[move.partition]
    if set(partition.isr).isdisjoint(move.before):
        return None
    return cancel_move(image, settings, topic, move.partition, partition, order=move.before)


def alter_for_user(
    image: MetadataImage, settings: ControllerSettings, request: AlterPartitionReassignmentsRequest
) -> Decision[AlterPartitionReassignmentsResponse]:
    """Like `alter_reassignments`, but first cancel the balancer's moves.

    A user's target is then applied to the replicas as they were, and does not compete for disks or
    bandwidth. A move that the request itself cancels is left to it, so that it does not fail.
    """
    asked = {(t.name, p.partition_index): p.replicas for t in request.topics for p in t.partitions}
    moves, records = running_moves(image), []
    for key, move in list(moves.items()):
        if asked.get(key, ()) is not None and (record := undo(image, settings, move)):
            records.append(record)
            del moves[key]
    delta = MetadataDelta(image)
    delta.replay_all(records)
    decision = alter_reassignments(delta.apply(image.provenance), settings, request)
    placed = {
        (topic.name, each.partition_index)
        for topic in decision.response.responses
        for each in topic.partitions
        if not each.error_code
    }
    yields = get_tag(request, BALANCER_YIELD)
    if not placed and yields is None:
        return decision
    for record in decision.records:
        assert isinstance(record, PartitionChangeRecord)
        key = image.topics.by_id[record.topic_id].name, record.partition_id
        # A cancellation restores the order of the replicas too, which only the ledger has.
        restored = undo(image, settings, moves[key]) if key in moves else None
        records.append(restored or record)
    ledger = ledger_of(image).with_pins(image, placed)
    ledger = ledger._replace(moves=[each for key, each in moves.items() if key not in placed])
    if yields and any(yields):
        ledger = ledger.settled()
    return decision._replace(records=[*records, *ledger.records(image)])
