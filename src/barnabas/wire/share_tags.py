"""Tagged fields that make a share group a job queue. Apache Kafka and other clients skip them.

A *worker* is a share consumer that uses these extensions. A *suspect* is a record that may be
crashing workers, because several have died while they held it. A worker processes a suspect with no
other record in progress, to find out whether the suspect is the cause.

Share groups use the tag numbers 16,100 to 16,199, two of which are in `private_tags`. Readers
ignore a payload that is too short.
"""

import re
from collections.abc import Iterable
from enum import IntEnum
from hashlib import sha256
from struct import Struct
from typing import Final, NamedTuple

from barnabas.wire.private_tags import encode_tag, find_tag

#: On a ShareFetch request, with no payload: the client is a worker, and will run suspects alone. In
#: the response, the payload is `QUEUE_FACTS`. A worker also puts it on ShareGroupHeartbeat, and gets
#: it back if every broker gives workers their defaults (`server/share/settings.py`).
WORKER: Final = 16_102
#: The group's delivery limit, and whether it keeps a record that reaches it: in the queue, or as a
#: dead-letter record that contains the original.
QUEUE_FACTS: Final = Struct(">h?")
#: On `AcquiredRecords`, this tag says that the record is a suspect. On an `AcknowledgementBatch`
#: that renews the record, it says that the record is now running alone. If the worker is then lost,
#: that counts as a failed attempt of the record. The tag has no payload.
SUSPECT: Final = 16_103
#: On an `AcknowledgementBatch` that releases records which have not failed. It holds the delay
#: before their next delivery, in the format `DELAY`.
POSTPONE: Final = 16_104
DELAY: Final = Struct(">I")
MAX_DELAY_MS: Final = 24 * 86_400_000
#: On an `AcknowledgementBatch` that releases records, with no payload. It asks to delay their
#: redelivery even if the group has no delay configured.
BACK_OFF: Final = 16_105
BACK_OFF_MS: Final = 2_000
BACK_OFF_MULTIPLIER: Final = 3
#: On an `AcknowledgementBatch`, or on a `StateBatch` whose dead-letter record is not yet written.
#: It holds an error's class, message and traceback in UTF-8, separated by NUL. The text may be
#: truncated at any byte.
ERROR: Final = 16_106
MAX_ERROR_BYTES: Final = 8_192
#: On a `StateBatch`. It holds how many deliveries don't count towards the delivery limit, how many
#: of those in a row ended with a lost worker, and the bit length of a requested delay. These are
#: `excused`, `crashes` and `delay_bits` in `server/coordinators/share/ranges.py`.
ATTEMPTS: Final = 16_107
#: On a partition in DescribeShareGroupOffsets, and in share state (write, snapshot, update and
#: summary). It holds a list of `GivenUp` entries.
GIVEN_UP: Final = 16_108
GIVEN_UP_KEPT: Final = 100
#: On a partition in a worker's ShareFetch response, if records are ready for delivery but none were
#: returned. It holds the reason, a `HeldBack` in one byte.
HELD_BACK: Final = 16_109
#: On a partition in a worker's ShareFetch response. It holds the acquired records that are given up
#: if they fail now, as a list of `OFFSET_RANGE` (first and last offset).
LAST_ATTEMPTS: Final = 16_110
OFFSET_RANGE: Final = Struct(">qq")
#: On an AlterShareGroupOffsets request, with no payload. Only partitions without a start offset get
#: one, and the group may have members.
ONLY_NEW: Final = 16_111
#: On a group in a broker's DescribeShareGroupOffsets, with no payload. In the response, it holds the
#: ids of all topics in which the group may have state, 16 bytes each.
TOPIC_IDS: Final = 16_112
#: On a group in DescribeShareGroupOffsets, with no payload. The request goes to the leader of the
#: partitions that it names, and each of them gets its `JobCounts` in the format `JOB_COUNTS`.
JOBS: Final = 16_113
JOB_COUNTS: Final = Struct(">6q2?")
RETRY_PREFIX: Final = "barnabas-retry."
#: The partition that workers and dead letters give for a retried job, whose topic is its original
#: one. Its offset is that in the retry topic, so it must not be taken for one of a real partition.
RETRIED: Final = -1
#: The prefix of the consumer groups whose offsets record which dead-letter records have been
#: re-driven (sent again). Barnabas keeps these offsets as long as their topic exists. If they
#: expired, old dead-letter records would be sent again.
REDRIVE_GROUP_PREFIX: Final = "barnabas-dlq."
CAUSES: Final = ("rejected", "failed", "crashed", "deleted")
_GIVEN_UP: Final = Struct(">qqqB?")


class HeldBack(IntEnum):
    """Why a partition gives a worker no records, although some are ready for delivery."""

    NOT_READY = 0
    """A brief condition. For example, the partition's state is being loaded or stored."""
    DELAYS = 1
    LOCKS = 2
    DEAD_LETTERS = 3
    SUSPECTS = 4
    CROWDED = 5


class GivenUp(NamedTuple):
    """A range of records that a share group won't deliver again, although none was accepted.

    `timestamp` is when the group gave up, in ms. `dead_letter` says whether the records go to a
    dead-letter topic. `cause` is one of:

    - "rejected": a worker rejected the records.
    - "failed": no attempts were left.
    - "crashed": the last attempt lost its worker or its lock.
    - "deleted": the records were deleted from the topic.
    """

    timestamp: int
    first_offset: int
    last_offset: int
    cause: str
    dead_letter: bool


def encode_given_up(entries: Iterable[GivenUp]) -> bytes:
    """Encode the latest `GIVEN_UP_KEPT` distinct entries as a tag. Empty if there are none."""
    payload = b"".join(
        _GIVEN_UP.pack(*each[:3], CAUSES.index(each.cause), each.dead_letter)
        for each in sorted(set(entries))[-GIVEN_UP_KEPT:]
    )
    return payload and encode_tag(GIVEN_UP, payload)


def find_given_up(unknown_tags: bytes) -> list[GivenUp]:
    """Decode the `GIVEN_UP` entries in a message's tags, oldest first."""
    payload = find_tag(unknown_tags, GIVEN_UP)
    if not payload or len(payload) % _GIVEN_UP.size:
        return []
    return [
        GivenUp(at_ms, first, last, CAUSES[cause], dead_letter)
        for at_ms, first, last, cause, dead_letter in _GIVEN_UP.iter_unpack(payload)
        if cause < len(CAUSES)
    ]


def find_numbers(unknown_tags: bytes, tag: int, layout: Struct) -> tuple[int, ...] | None:
    """Unpack the start of a tag's payload with `layout`. None if it is missing or too short."""
    payload = find_tag(unknown_tags, tag)
    return None if payload is None or len(payload) < layout.size else layout.unpack_from(payload)


class JobCounts(NamedTuple):
    """The unfinished jobs of one share partition, as its leader sees them. -1 is an unknown time."""

    ready: int
    running: int
    delayed: int
    unwritten: int
    """Jobs that were given up, and wait for their dead letter."""
    oldest_ms: int
    """The age of the first job that is ready, running or delayed, by its timestamp."""
    waiting_ms: int
    """The longest that a ready job has waited since it was due."""
    is_exact: bool
    """If not, `ready` includes offsets that were not read. They may be delayed jobs, or no jobs."""
    is_held: bool
    """Whether an open transaction holds back further records."""


def retry_topic(group_id: str, topic: str) -> str:
    """The topic through which the dead letters of `topic` go back to this group alone.

    The group's part of the name has no dot, so `retried_topic` can take it off again.
    """
    name = re.sub("[^A-Za-z0-9-]", "-", group_id)[:64]
    if name != group_id:
        name += f"_{sha256(group_id.encode(errors='replace')).hexdigest()[:8]}"
    return f"{RETRY_PREFIX}{topic}.{name}"


def retried_topic(name: str) -> str:
    """The topic whose jobs the retry topic `name` holds. Any other name is returned as it is."""
    is_retry = name.startswith(RETRY_PREFIX)
    return (is_retry and name.removeprefix(RETRY_PREFIX).rpartition(".")[0]) or name
