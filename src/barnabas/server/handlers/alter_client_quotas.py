"""AlterClientQuotas (key 49), versions 0-1; broker and controller listeners (KIP-546).

v1 is flexible.

Errors for each entity: INVALID_REQUEST, CLUSTER_AUTHORIZATION_FAILED, POLICY_VIOLATION.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.client_quotas import alter_client_quotas, entity_of, refuse
from barnabas.server.requests.chunking import decide_in_parts
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_client_quotas_request import AlterClientQuotasRequest, EntryData
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: AlterClientQuotasRequest
) -> AlterClientQuotasResponse:
    """Set and remove quotas of users, client ids and addresses."""
    if not broker.allowed.cluster(request, Operation.ALTER_CONFIGS):
        return refuse(
            message, KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Authorization failed.")
        )

    def part_of(entries: Sequence[EntryData]) -> AlterClientQuotasRequest:
        return AlterClientQuotasRequest(list(entries), message.validate_only)

    responses = await decide_in_parts(
        broker.context,
        message.entries,
        lambda entries, image: alter_client_quotas(image, part_of(entries)),
        name=entity_of,
        weigh=lambda entry: len(entry.ops) or 1,
        refuse=lambda entries, error: refuse(part_of(entries), error),
        count=lambda entries, image: len(alter_client_quotas(image, part_of(entries)).records),
    )
    if len(responses) == 1:
        return responses[0]
    # The controller has handled a large request in chunks. Merge their results, in the order in
    # which the request names the entities.
    slices = broker.slices
    results = await slices.join(each.entries for each in responses)
    found = dict(zip(await slices.map(entity_of, results), results, strict=True))
    requested = await slices.distinct(await slices.map(entity_of, message.entries))
    return AlterClientQuotasResponse(entries=await slices.map(found.__getitem__, requested))
