"""The first records of a cluster, and what a controller appends when it becomes active."""

from collections.abc import Mapping, Sequence

from barnabas.server.metadata.controller.decision import MIN_INSYNC_REPLICAS
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.features import (
    ELR_VERSION,
    METADATA_VERSION,
    MV_LATEST,
    MV_TRANSACTIONS,
    initial_levels,
)
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import BROKER
from barnabas.server.metadata.record_types import (
    AbortTransactionRecord,
    BeginTransactionRecord,
    ConfigRecord,
    EndTransactionRecord,
    FeatureLevelRecord,
)
from barnabas.server.metadata.snapshot import read_snapshot, write_snapshot
from barnabas.server.metadata.tags import LEDGER, put_tag
from barnabas.wire.message import Message
from barnabas.wire.primitives import Buffer

BOOTSTRAP_TRANSACTION = "Bootstrap records"
FAILOVER = "Controller failover"


def bootstrap_records(levels: Mapping[str, int] | None = None) -> list[Message]:
    """The FeatureLevelRecords of a new cluster, with metadata.version first.

    Features at level 0 are left out.
    """
    chosen = initial_levels() if levels is None else levels
    records: list[Message] = [
        FeatureLevelRecord(
            name=METADATA_VERSION, feature_level=chosen.get(METADATA_VERSION, MV_LATEST)
        )
    ]
    records += (
        FeatureLevelRecord(name=name, feature_level=level)
        for name, level in sorted(chosen.items())
        if name != METADATA_VERSION and level > 0
    )
    return records


def encode_bootstrap(records: Sequence[Message], now_ms: int) -> bytes:
    """Encode `bootstrap.checkpoint`, which formatting writes to every log directory."""
    batches = write_snapshot(
        records,
        epoch=0,
        metadata_version=_metadata_version(records),
        last_contained_timestamp_ms=0,
        now_ms=now_ms,
    )
    return b"".join(batches)


def decode_bootstrap(data: Buffer) -> list[Message]:
    """Decode the records in `bootstrap.checkpoint`. Raises MetadataError."""
    records: list[Message] = []
    read_snapshot(data, records.append)
    return records


def activation_records(
    image: MetadataImage,
    bootstrap: Sequence[Message],
    *,
    default_min_isr: int,
    open_transaction: bool,
) -> list[list[Message]]:
    """The batches that a new controller must append before it becomes active (KIP-868).

    On an empty log these are the bootstrap records, in one metadata transaction if metadata.version
    supports transactions. Otherwise the result is an abort if the former controller left a
    transaction open, and else nothing. Raises MetadataError if an open transaction cannot be
    aborted at this metadata.version.
    """
    if image.features.metadata_version is None:
        return _first_activation(bootstrap, default_min_isr, open_transaction)
    if not open_transaction:
        return []
    if image.features.metadata_version < MV_TRANSACTIONS:
        raise MetadataError("a transaction is open at a metadata.version without transactions")
    return [[AbortTransactionRecord(reason=FAILOVER)]]


def with_cluster_min_isr(bootstrap: Sequence[Message], default_min_isr: int) -> list[Message]:
    """Add a cluster-wide min.insync.replicas to the bootstrap records, if they need and lack one.

    They need it if they enable eligible leader replicas (KIP-966).
    """
    records = list(bootstrap)
    needed = any(
        isinstance(r, FeatureLevelRecord) and r.name == ELR_VERSION and r.feature_level > 0
        for r in bootstrap
    )
    present = any(
        isinstance(r, ConfigRecord)
        and (r.resource_type, r.resource_name, r.name) == (BROKER, "", MIN_INSYNC_REPLICAS)
        for r in bootstrap
    )
    if needed and not present:
        records.append(
            ConfigRecord(
                resource_type=BROKER,
                resource_name="",
                name=MIN_INSYNC_REPLICAS,
                value=str(default_min_isr),
            )
        )
    return records


def with_balancer(bootstrap: Sequence[Message]) -> list[Message]:
    """Mark a new cluster's first records, so that its balancer is on by default."""
    records = list(bootstrap)
    for at, each in enumerate(records):
        if isinstance(each, FeatureLevelRecord) and each.name == METADATA_VERSION:
            records[at] = FeatureLevelRecord(name=each.name, feature_level=each.feature_level)
            put_tag(records[at], LEDGER, b'{"on_by_default":true}')
    return records


def _first_activation(
    bootstrap: Sequence[Message], default_min_isr: int, open_transaction: bool
) -> list[list[Message]]:
    records = with_cluster_min_isr(bootstrap, default_min_isr)
    if _metadata_version(bootstrap) < MV_TRANSACTIONS:
        if open_transaction:
            raise MetadataError("a transaction is open at a metadata.version without transactions")
        return [records]
    prefix: list[Message] = [AbortTransactionRecord(reason=FAILOVER)] if open_transaction else []
    begin = BeginTransactionRecord(name=BOOTSTRAP_TRANSACTION)
    return [[*prefix, begin, *records, EndTransactionRecord()]]


def _metadata_version(records: Sequence[Message]) -> int:
    for record in records:
        if isinstance(record, FeatureLevelRecord) and record.name == METADATA_VERSION:
            return record.feature_level
    return MV_LATEST
