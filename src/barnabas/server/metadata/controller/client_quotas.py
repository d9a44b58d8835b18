"""AlterClientQuotas (KIP-546)."""

from collections.abc import Mapping
from typing import Final

from barnabas.server.metadata.controller.decision import Decision, check_record_count
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.record_types import ClientQuotaRecord
from barnabas.server.metadata.records.client_quota_record import EntityData as RecordEntity
from barnabas.server.quotas.addresses import canonical_address
from barnabas.server.quotas.keys import CLIENT_ID, CLIENT_KEYS, IP, IP_KEYS, USER, QuotaEntity
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_client_quotas_request import (
    AlterClientQuotasRequest,
    EntryData,
    OpData,
)
from barnabas.wire.messages.alter_client_quotas_response import (
    AlterClientQuotasResponse,
    EntityData,
)
from barnabas.wire.messages.alter_client_quotas_response import EntryData as Result

#: A value at most this far above a whole number counts as that number.
WHOLE: Final = 1e-6
NONE: Final = KafkaError(ErrorCode.NONE)


def alter_client_quotas(
    image: MetadataImage, request: AlterClientQuotasRequest
) -> Decision[AlterClientQuotasResponse]:
    """Set and remove quotas in one batch. Each entity succeeds or fails independently.

    An entity that is named twice gets one result, which is an error, but its first change still
    applies. Raises KafkaError POLICY_VIOLATION if the whole request is too large.
    """
    records: list[ClientQuotaRecord] = []
    results: dict[QuotaEntity, KafkaError] = {}
    for entry in request.entries:
        entity = entity_of(entry)
        try:
            if entity in results:
                raise _invalid("The entity is in the request twice; only the first one counts.")
            records += _changes(image.client_quotas.entities.get(entity, {}), entity, entry.ops)
            results[entity] = NONE
        except KafkaError as error:
            # Drop the traceback, which would keep this frame alive.
            results[entity] = error.with_traceback(None)
    check_record_count(records)
    response = AlterClientQuotasResponse(
        entries=[
            Result(error.code, error.message, [EntityData(t, n) for t, n in entity])
            for entity, error in results.items()
        ]
    )
    return Decision(() if request.validate_only else records, response)


def entity_of(entry: EntryData | Result) -> QuotaEntity:
    """The entity of an entry. If a type is given twice, the last name counts."""
    names = {each.entity_type: each.entity_name for each in entry.entity}
    return tuple(sorted(names.items(), key=lambda pair: pair[0]))


def refuse(request: AlterClientQuotasRequest, error: KafkaError) -> AlterClientQuotasResponse:
    """Build the response for a request that fails as a whole."""
    return AlterClientQuotasResponse(
        entries=[
            Result(
                error.code,
                error.message,
                [EntityData(e.entity_type, e.entity_name) for e in entry.entity],
            )
            for entry in request.entries
        ]
    )


def _changes(
    current: Mapping[str, float], entity: QuotaEntity, ops: list[OpData]
) -> list[ClientQuotaRecord]:
    values: dict[str, float | None] = {}
    for op in ops:
        if op.key in values:
            raise _invalid(f"The key {op.key} is given twice.")
        values[op.key] = None if op.remove else op.value
    valid_keys = _check_entity(entity)
    changed: list[ClientQuotaRecord] = []
    for key, value in values.items():
        if value is not None:
            _check_value(valid_keys, key, value)
        if value != current.get(key):
            changed.append(
                ClientQuotaRecord(
                    entity=[RecordEntity(entity_type=t, entity_name=n) for t, n in entity],
                    key=key,
                    value=0.0 if value is None else value,
                    remove=value is None,
                )
            )
    return changed


def _check_entity(entity: QuotaEntity) -> Mapping[str, float | None]:
    """Validate an entity, and return the quota keys that it may have, with their maximum values."""
    names = dict(entity)
    if not names:
        raise _invalid("The entity is empty.")
    for kind, name in names.items():
        if kind not in (USER, CLIENT_ID, IP):
            raise _invalid(f"There are no quotas for entities of type {kind!r}.")
        if name == "":
            raise _invalid(f"The name of a {kind} is empty.")
    if IP not in names:
        return CLIENT_KEYS
    if len(names) > 1:
        raise _invalid("Quotas of addresses cannot be combined with users or client ids.")
    address = names[IP]
    if address is not None and canonical_address(address) is None:
        raise _invalid(f"{address} is not an IP address.")
    return IP_KEYS


def _check_value(valid_keys: Mapping[str, float | None], key: str, value: float) -> None:
    if key not in valid_keys:
        raise _invalid(f"The entity has no quota {key!r}.")
    if not value > 0:
        raise _invalid(f"The quota {key} must be greater than 0.")
    largest = valid_keys[key]
    if largest is None:
        return
    if value > largest:
        raise _invalid(f"The value of {key} is larger than {largest:.0f}.")
    if value % 1 > WHOLE:
        raise _invalid(f"The quota {key} must be a whole number.")


def _invalid(text: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, text)
