"""Encodes the records of a decision as one batch, and computes the image that results.

The work is a generator that pauses (see `metadata.steps`), so a large decision need not block the
event loop.
"""

from collections.abc import Sequence
from typing import Final

from barnabas.placement.steps import STEP, Steps
from barnabas.records.batch import read_header
from barnabas.records.builder import build_batch, encode_record, recode_batch
from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.features import METADATA_VERSION, MV_LATEST
from barnabas.server.metadata.framing import decode_record, encode_records
from barnabas.server.metadata.image import MetadataImage, Provenance
from barnabas.server.metadata.record_types import FeatureLevelRecord
from barnabas.server.metadata.snapshot import BATCH_LIMIT
from barnabas.server.metadata.transactions import TransactionBuffer
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

BATCH_OVERHEAD: Final = 64
RECORD_OVERHEAD: Final = 24


def prepare_batch(
    records: Sequence[Message],
    image: MetadataImage,
    transaction: TransactionBuffer,
    *,
    offset: int,
    epoch: int,
    now_ms: int,
) -> Steps[tuple[bytearray, MetadataImage, MetadataDelta]]:
    """Build a batch that begins at `offset`. Returns it with the new image and the delta to that.

    Raises KafkaError POLICY_VIOLATION if the batch would be too large.
    """
    version = image.features.metadata_version
    if version is None:
        version = _first_level(records)
    values: list[bytes] = []
    for at in range(0, len(records), STEP):
        values += encode_records(records[at : at + STEP], version)
        yield
    if sum(map(len, values)) + RECORD_OVERHEAD * len(values) + BATCH_OVERHEAD > BATCH_LIMIT:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION, "The change is larger than a metadata batch may be."
        )
    delta, payload = MetadataDelta(image), bytearray()
    for at in range(0, len(values), STEP):
        some = values[at : at + STEP]
        # Apply the records as decoded from their bytes, so that this image cannot differ from one
        # that is replayed from the log.
        delta.replay_all(transaction.feed(map(decode_record, some), offset + at))
        for number, value in enumerate(some, at):
            payload += encode_record(number, 0, None, value, ())
        yield
    last = len(values) - 1
    one = build_batch([(None, None, now_ms, ())], base_offset=offset, leader_epoch=epoch)
    header = read_header(one)._replace(last_offset_delta=last, records_count=len(values))
    batch = recode_batch(header, bytes(payload), header.codec, None)
    yield
    return batch, delta.apply(Provenance(offset + last, epoch, now_ms)), delta


def _first_level(records: Sequence[Message]) -> int:
    for record in records:
        if isinstance(record, FeatureLevelRecord) and record.name == METADATA_VERSION:
            return record.feature_level
    return MV_LATEST
