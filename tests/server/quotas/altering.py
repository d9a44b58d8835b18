"""Changes a node's quotas."""

from barnabas.wire.messages.alter_client_quotas_request import (
    AlterClientQuotasRequest,
    EntityData,
    EntryData,
    OpData,
)
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from tests.server.calm import Session


async def alter(
    s: Session,
    entity: dict[str, str | None],
    values: dict[str, float | None],
    version: int = 1,
    port: int = 9092,
) -> int:
    """Set quotas (None removes); the error code."""
    ops = [OpData(k, v or 0.0, v is None) for k, v in values.items()]
    entry = EntryData([EntityData(kind, name) for kind, name in entity.items()], ops)
    request = AlterClientQuotasRequest([entry])
    answer = await s.ask(request, AlterClientQuotasResponse, version, port=port)
    [only] = answer.entries
    assert {e.entity_type: e.entity_name for e in only.entity} == entity
    return only.error_code
