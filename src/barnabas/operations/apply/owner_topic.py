"""The topic that records who owns what. It is an ordinary topic, so Apache Kafka and backups keep it.

Each record is a `_Change` in JSON. A change counts only if it names the number of changes that count
before it. So of two runs that saw the same owners, the first to write wins, and the other decides
again. Compaction could change that order, so the topic keeps every record.
"""

from typing import Final

import msgspec

from barnabas.backup.topic_restore import write_entries
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.operations.apply.claims import Claim, Record
from barnabas.operations.exits import Failure
from barnabas.operations.ownership import read_records
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import OWNERS_TOPIC

_VERSION: Final = 1
_CONFIGS: Final = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "retention.bytes": "-1",
    "max.message.bytes": str(32 << 20),
}


class _Versioned(msgspec.Struct):
    version: int


class _Change(_Versioned):
    revision: int
    removed: list[Claim]
    added: list[Claim]


def encode(record: Record, claims: frozenset[Claim]) -> bytes:
    """The change that takes `record` to `claims`."""
    assert record.revision is not None
    removed, added = sorted(record.claims - claims), sorted(claims - record.claims)
    return msgspec.json.encode(_Change(_VERSION, record.revision, removed, added))


def fold(values: list[bytes]) -> Record:
    """Replay the topic's values. Raises `Failure` at one of a later release."""
    revision, claims = 0, set[Claim]()
    for value in values:
        try:
            if msgspec.json.decode(value, type=_Versioned).version > _VERSION:
                raise Failure(
                    f"A later release has written {OWNERS_TOPIC}.", hint="Upgrade Barnabas."
                )
            change = msgspec.json.decode(value, type=_Change)
        except ValueError:
            continue  # It is not one of ours, and every reader skips it.
        if change.revision == revision:
            claims.difference_update(change.removed)
            claims.update(change.added)
            revision += 1
    return Record(revision, frozenset(claims))


async def read_record(cluster: Cluster, *, is_needed: bool = False) -> Record:
    """Read the claims. Unless `is_needed`, a topic that may not be described counts as missing."""
    try:
        await Admin.over(cluster).describe_topics([OWNERS_TOPIC])
        return fold([value for _, value in await read_records(cluster, OWNERS_TOPIC, 1)])
    except AdminError as error:
        cause = error.failures.get(OWNERS_TOPIC)
        if is_denial(cause) or getattr(cause, "code", None) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return Record(None if is_needed and is_denial(cause) else 0)
        raise
    except KafkaError as error:
        if is_denial(error):
            return Record(None)
        raise


async def propose(cluster: Cluster, record: Record, claims: frozenset[Claim]) -> None:
    """Write a change. Only the next read shows whether it counts."""
    await write_entries(cluster, [(b"owners", encode(record, claims))], OWNERS_TOPIC, _CONFIGS)
