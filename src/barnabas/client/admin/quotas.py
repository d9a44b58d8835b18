"""Administration of client quotas (KIP-546)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final

from barnabas.client.admin.base import Area, check, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import Failure
from barnabas.client.admin.routes import controller
from barnabas.wire.messages.alter_client_quotas_request import (
    AlterClientQuotasRequest,
    EntityData,
    EntryData,
    OpData,
)
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from barnabas.wire.messages.describe_client_quotas_request import (
    ComponentData,
    DescribeClientQuotasRequest,
)
from barnabas.wire.messages.describe_client_quotas_response import DescribeClientQuotasResponse

Entity = Mapping[str, str | None]
"""The user, client id or address that a quota applies to, as a mapping from type to name.

The types are "user", "client-id" and "ip". The name None is the default entity of its type.
"""
_NAMED, _DEFAULT, _ANY = 0, 1, 2


class AnyName(Enum):
    """The type of `ANY_NAME`, which in a quota filter matches every name, including the default."""

    ANY_NAME = "any"


ANY_NAME: Final = AnyName.ANY_NAME


@dataclass(frozen=True, slots=True)
class EntityQuotas:
    """The quotas of a user, client id or IP address, by key, such as `producer_byte_rate`."""

    entity: Entity
    values: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class QuotaAlteration:
    """New quotas for one entity, by key. A value of None removes that quota."""

    entity: Entity
    values: Mapping[str, float | None]


class Quotas(Area):
    """Calls that describe and change client quotas."""

    async def describe_client_quotas(
        self,
        entity: Mapping[str, str | AnyName | None] | None = None,
        *,
        strict: bool = False,
        timeout_ms: int | None = None,
    ) -> list[EntityQuotas]:
        """Return the quotas of the entities that match a filter.

        Args:
            entity: Names by type ("user", "client-id", "ip"). The name None matches the default
                entity, and `ANY_NAME` matches all.
            strict: Leave out entities that also have a type that the filter does not name, such as
                a user with a client id when the filter has only "user".
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The broker refused.

        Example:
            quotas = await admin.describe_client_quotas({"user": ANY_NAME})
        """
        components = [_component(kind, name) for kind, name in (entity or {}).items()]

        async def ask(attempt: Attempt) -> list[EntityQuotas]:
            request = DescribeClientQuotasRequest(components, strict)
            answer = await attempt.ask(request, DescribeClientQuotasResponse)
            check(answer.error_code, answer.error_message)
            return [
                EntityQuotas(
                    {each.entity_type: each.entity_name for each in entry.entity},
                    {each.key: each.value for each in entry.values},
                )
                for entry in answer.entries or ()
            ]

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def alter_client_quotas(
        self,
        alterations: Iterable[QuotaAlteration],
        *,
        validate_only: bool = False,
        timeout_ms: int | None = None,
    ) -> None:
        """Set and remove quotas. The changes of one entity apply together or not at all.

        Args:
            alterations: One for each entity.
            validate_only: Check the request and change nothing.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The changes of some entities failed. Its `failures` are keyed by entity, as
                a frozenset of (type, name) pairs.
            ValueError: An entity is given twice.

        Example:
            limit = QuotaAlteration({"user": "alice"}, {"producer_byte_rate": 1_000_000})
            await admin.alter_client_quotas([limit])
        """
        wanted: dict[frozenset[tuple[str, str | None]], QuotaAlteration] = {}
        for each in alterations:
            key = frozenset(each.entity.items())
            if key in wanted:
                raise ValueError(f"the quotas of {dict(each.entity)} are altered twice")
            wanted[key] = each

        async def ask(
            attempt: Attempt, left: list[frozenset[tuple[str, str | None]]]
        ) -> dict[frozenset[tuple[str, str | None]], Failure | None]:
            request = AlterClientQuotasRequest([_entry(wanted[key]) for key in left], validate_only)
            answer = await attempt.ask(request, AlterClientQuotasResponse)
            return {
                frozenset((part.entity_type, part.entity_name) for part in each.entity): failure(
                    each.error_code, each.error_message
                )
                for each in answer.entries
            }

        await self._calls().each(wanted, ask, route=controller, timeout_ms=timeout_ms)


def _component(kind: str, name: str | AnyName | None) -> ComponentData:
    if isinstance(name, AnyName):
        return ComponentData(kind, _ANY, None)
    return ComponentData(kind, _DEFAULT if name is None else _NAMED, name)


def _entry(alteration: QuotaAlteration) -> EntryData:
    return EntryData(
        [EntityData(kind, name) for kind, name in alteration.entity.items()],
        [
            OpData(key, remove=True) if value is None else OpData(key, value)
            for key, value in alteration.values.items()
        ],
    )
