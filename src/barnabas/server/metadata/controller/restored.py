"""Keeps producer ids and leader epochs from being reused after the metadata has been rolled back.

Metadata that is restored from a backup has forgotten the ids and epochs that were issued after the
backup, but clients and logs still use them. Only the brokers know those values, and some of the
brokers may be down. So the counters skip far ahead. There are three cases:

- A broker has seen newer metadata, and reports its counters (`Floors`). `skip_ahead` then moves
  producer ids to the next *generation*, which is the number in their upper bits. The new generation
  also shows every later broker that the restore has been accepted.
- A broker's files may be an old copy (`OldCopyReport`), so perhaps no node knows the counters.
  `skip_unknown` handles this.
- All brokers have restarted, which could hide a rollback. `skip_at_cold_start` handles this.

The *point of departure* is the offset from which a restored log has different records from the log
that was lost (see `wire/lineage.py`).
"""

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.controller.log_comparison import is_compared
from barnabas.server.metadata.controller.producer_ids import BLOCK_SIZE, LAST_ID
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.metadata.record_types import ProducerIdsRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import (
    GENERATION_BITS,
    ROLLBACK_EPOCHS,
    Seen,
    first_unused_id,
    generation,
)
from barnabas.wire.message import Message

#: How far leader epochs skip beyond the reported one, to cover elections that the reporting broker
#: missed.
EPOCH_MARGIN: Final = ROLLBACK_EPOCHS
#: The least that producer ids skip when nothing shows how many were used.
ID_MARGIN: Final = 1 << 24
#: The most that leader epochs skip. The skip is one epoch for each second that a rollback may have
#: lost.
MAX_EPOCH_SKIP: Final = 1 << 22
#: The limit for a reported leader epoch. It is far below the largest int32, so that elections can
#: continue after the skip.
MAX_FLOOR_EPOCH: Final = 1 << 30
#: A value of `Floors.next_producer_id`, for when a rollback can be neither shown nor ruled out.
#: Then only the epochs of tiered partitions without a live leader skip, which is harmless if there
#: was no rollback.
TIERS_ONLY: Final = -2

_FLOORS: Final = struct.Struct(">qi")


def is_tiered(image: MetadataImage, topic: str) -> bool:
    """Whether a topic has `remote.storage.enable`."""
    return image.configs.of(TOPIC, topic).get("remote.storage.enable", "").strip().lower() == "true"


class Floors(NamedTuple):
    """The next producer id and the highest leader epoch that a broker has seen.

    The controller's counters must be raised above them.
    """

    next_producer_id: int
    leader_epoch: int

    @property
    def restored(self) -> bool:
        """Whether the metadata is known to have been rolled back."""
        return self.next_producer_id != TIERS_ONLY

    def encode(self) -> bytes:
        """Encode this as the payload of a tagged field in a broker's registration request."""
        return _FLOORS.pack(*self)

    @classmethod
    def decode(cls, payload: bytes) -> Floors:
        """Decode the payload of `encode`. Raises KafkaError INVALID_REQUEST if it is out of range."""
        if len(payload) == _FLOORS.size:
            floors = cls(*_FLOORS.unpack(payload))
            if floors.next_producer_id < LAST_ID // 2 and floors.leader_epoch < MAX_FLOOR_EPOCH:
                return floors
        raise KafkaError(ErrorCode.INVALID_REQUEST, "Its producer ids or epochs are out of range.")


class OldCopyReport(NamedTuple):
    """A broker's report that its files may be an old copy.

    `lost_ms` is the age of the copy. `seen_epoch` is the highest leader epoch in its files.
    """

    lost_ms: int
    seen_epoch: int

    def encode(self) -> bytes:
        """Encode this as the payload of a tagged field in a broker's registration request."""
        return max(self.lost_ms, 0).to_bytes(8) + self.seen_epoch.to_bytes(4)

    @classmethod
    def decode(cls, payload: bytes) -> OldCopyReport:
        """The reverse of `encode`."""
        seen_epoch = min(int.from_bytes(payload[8:12]), MAX_FLOOR_EPOCH // 2)
        return cls(int.from_bytes(payload[:8]), seen_epoch)


def _highest_epoch(image: MetadataImage) -> int:
    epochs = (p.leader_epoch for t in image.topics.by_id.values() for p in t.partitions.values())
    return max((each for each in epochs if each < MAX_FLOOR_EPOCH // 2), default=0)


def departure_epochs(image: MetadataImage, former: Seen, floors: Floors | None) -> tuple[int, int]:
    """Return two leader epochs: `OldCopyReport.seen_epoch`, and the one that marks the departure.

    The second separates the lost history from the restored one. It lies between the epochs of the
    lost history and the epoch that `skip_unknown` assigns.
    """
    highest = _highest_epoch(image)
    # The metadata may already hold another broker's skip, which this one would add to. So its
    # epochs stand in only for a missing position, and not for one from before the first topic.
    missing = former.epoch < 0 and former.leader_epoch < 0
    seen = highest if missing else max(former.leader_epoch, 0)
    seen = max(seen, floors.leader_epoch if floors and floors.restored else 0)
    return seen, max(highest, seen + EPOCH_MARGIN // 2)


def skip_unknown(
    image: MetadataImage,
    put_back: OldCopyReport,
    is_alive: Callable[[int], bool],
    below: Callable[[int], int],
) -> Decision[None]:
    """Skip producer ids and leader epochs when no node knows how far they had got.

    All nodes may have been restored from copies, while clients keep the ids and epochs that they
    got after the copies were made. A running consumer finds the point of departure only if the new
    leader epoch is above every epoch that the consumer has seen (KIP-320). All partitions without a
    live leader get the same epoch, so that one number marks all their points of departure.

    The epoch skip grows with the age of the copy, and the id skip is random. A second restore of
    the same copies therefore gets different values.
    """
    version, elr = image.features.version, image.features.elr_enabled
    skip = min(first_unused_id(0, 0, put_back.lost_ms, per_second=1), MAX_EPOCH_SKIP)
    # Each broker requests this skip. Take the maximum, so that their skips do not add up.
    epoch = max(_highest_epoch(image) + 1, put_back.seen_epoch + skip)
    records: list[Message] = []
    for topic in image.topics.by_id.values():
        for index, each in topic.partitions.items():
            if not is_alive(each.leader) and each.leader_epoch < MAX_FLOOR_EPOCH // 2:
                after = each._replace(leader_epoch=epoch, partition_epoch=each.partition_epoch + 1)
                records.append(after.record(topic.id, index, version, elr))
    first = max(image.producer_ids.next_producer_id, 0) + ID_MARGIN + below(16 * ID_MARGIN)
    return Decision([*records, ProducerIdsRecord(-1, -1, first)], None, atomic=False)


def skip_at_cold_start(image: MetadataImage, below: Callable[[int], int]) -> ProducerIdsRecord:
    """Skip a random number of producer ids, after all brokers have restarted.

    A restore of all nodes from volume snapshots looks just like such a restart. If a new producer
    then got the id of a running one, its batches would be dropped as duplicates.
    """
    first = max(image.producer_ids.next_producer_id, 0) + BLOCK_SIZE + below(ID_MARGIN)
    return ProducerIdsRecord(-1, -1, first)


def skip_ahead(
    image: MetadataImage, floors: Floors, is_alive: Callable[[int], bool]
) -> Decision[bool]:
    """Raise producer ids and leader epochs above `floors`.

    The response is True if this starts a new generation of producer ids.

    A restored ISR may name replicas that fell behind after the backup. So if a partition's leader
    is not alive, its ISR is emptied, and the replica with the longest log leads next (see
    `log_comparison`).
    """
    begins = generation(image.producer_ids.next_producer_id) <= generation(floors.next_producer_id)
    tiers_only = floors.next_producer_id == TIERS_ONLY
    begins &= not tiers_only
    version, elr = image.features.version, image.features.elr_enabled
    records: list[Message] = []
    for topic in image.topics.by_id.values():
        for index, before in topic.partitions.items():
            if not begins and before.leader_epoch > floors.leader_epoch:
                continue
            if tiers_only and (is_alive(before.leader) or not is_tiered(image, topic.name)):
                continue
            after = before._replace(
                leader_epoch=max(before.leader_epoch, floors.leader_epoch) + EPOCH_MARGIN,
                partition_epoch=before.partition_epoch + 1,
            )
            if begins and elr and is_compared(image, before) and not is_alive(before.leader):
                after = after._replace(
                    leader=NO_LEADER, isr=(), elr=(), last_known_elr=before.replicas
                )
            records.append(after.record(topic.id, index, version, elr))
    if begins:
        first = (generation(floors.next_producer_id) + 1) << GENERATION_BITS
        # This record comes last, so that an interrupted skip is repeated.
        records.append(ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=first))
    return Decision(records, begins, atomic=False)
