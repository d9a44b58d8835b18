"""Administration of delegation tokens (KIP-48)."""

from base64 import b64encode
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from barnabas.client.admin.base import Area, check, strings
from barnabas.client.admin.calls import Attempt
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.create_delegation_token_request import (
    CreatableRenewers,
    CreateDelegationTokenRequest,
)
from barnabas.wire.messages.create_delegation_token_response import CreateDelegationTokenResponse
from barnabas.wire.messages.describe_delegation_token_request import (
    DescribeDelegationTokenOwner,
    DescribeDelegationTokenRequest,
)
from barnabas.wire.messages.describe_delegation_token_response import (
    DescribedDelegationToken,
    DescribeDelegationTokenResponse,
)
from barnabas.wire.messages.expire_delegation_token_request import ExpireDelegationTokenRequest
from barnabas.wire.messages.expire_delegation_token_response import ExpireDelegationTokenResponse
from barnabas.wire.messages.renew_delegation_token_request import RenewDelegationTokenRequest
from barnabas.wire.messages.renew_delegation_token_response import RenewDelegationTokenResponse

#: Explanations by error code. The responses to token requests have no error message.
_EXPLANATIONS: Final[dict[int, str]] = {
    ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED: "Set delegation.token.secret.key on every node.",
    ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED: (
        "Log in with SASL or a client certificate, and not with a token."
    ),
    ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED: (
        "A token for another user needs the right create_tokens on that user."
    ),
    ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH: "Only its owner and renewers may change a token.",
    ErrorCode.POLICY_VIOLATION: "The cluster has too many tokens, or the names are too long.",
}


@dataclass(frozen=True, slots=True)
class DelegationToken:
    """A token with which a client logs in as the token's owner.

    Principals have the form `User:alice`, and times are ms since the epoch. `requester` is empty if
    the broker is older than Kafka 3.3.
    """

    token_id: str
    hmac: bytes = field(repr=False)
    owner: str
    requester: str
    renewers: tuple[str, ...]
    issue_timestamp: int
    expiry_timestamp: int
    max_timestamp: int

    @property
    def jaas_config(self) -> str:
        """The `sasl.jaas.config` that logs in with this token, with either SCRAM mechanism."""
        return (
            "org.apache.kafka.common.security.scram.ScramLoginModule required "
            f'username="{self.token_id}" password="{b64encode(self.hmac).decode()}" '
            'tokenauth="true";'
        )


class DelegationTokens(Area):
    """Calls that create, renew, expire and describe delegation tokens."""

    async def create_delegation_token(
        self,
        *,
        owner: str | None = None,
        renewers: Iterable[str] = (),
        max_lifetime_ms: int = -1,
        timeout_ms: int | None = None,
    ) -> DelegationToken:
        """Create a token that logs in as its owner until it expires.

        Args:
            owner: A principal such as `User:alice`. None means the user of this client.
            renewers: Principals that may renew and expire the token, besides its owner.
            max_lifetime_ms: The limit for renewals. -1 means `delegation.token.max.lifetime.ms`.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example DELEGATION_TOKEN_AUTH_DISABLED.
            ValueError: A principal has no type.

        Example:
            token = await admin.create_delegation_token(renewers=["User:scheduler"])
        """
        names = tuple(strings(renewers))
        request = CreateDelegationTokenRequest(
            renewers=[CreatableRenewers(*_type_and_name(each)) for each in names],
            max_lifetime_ms=max_lifetime_ms,
        )
        if owner is not None:
            request.owner_principal_type, request.owner_principal_name = _type_and_name(owner)

        async def ask(attempt: Attempt) -> DelegationToken:
            answer = await attempt.ask(request, CreateDelegationTokenResponse)
            _check(answer.error_code)
            times = answer.issue_timestamp_ms, answer.expiry_timestamp_ms, answer.max_timestamp_ms
            return DelegationToken(answer.token_id, answer.hmac, *_users(answer), names, *times)

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def renew_delegation_token(
        self, hmac: bytes, *, period_ms: int = -1, timeout_ms: int | None = None
    ) -> int:
        """Extend a token, up to its maximum lifetime. Returns its new expiry time.

        Args:
            hmac: The token's secret.
            period_ms: How long it lasts from now. -1 means `delegation.token.expiry.time.ms`.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example DELEGATION_TOKEN_EXPIRED or DELEGATION_TOKEN_OWNER_MISMATCH.

        Example:
            expiry_ms = await admin.renew_delegation_token(token.hmac)
        """

        async def ask(attempt: Attempt) -> int:
            request = RenewDelegationTokenRequest(hmac, period_ms)
            answer = await attempt.ask(request, RenewDelegationTokenResponse)
            _check(answer.error_code)
            return answer.expiry_timestamp_ms

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def expire_delegation_token(
        self, hmac: bytes, *, period_ms: int = -1, timeout_ms: int | None = None
    ) -> int:
        """End a token, and return its expiry time. Connections that have logged in stay open.

        Args:
            hmac: The token's secret.
            period_ms: How long it lasts from now. -1 removes it at once.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example DELEGATION_TOKEN_NOT_FOUND.

        Example:
            await admin.expire_delegation_token(token.hmac)
        """

        async def ask(attempt: Attempt) -> int:
            request = ExpireDelegationTokenRequest(hmac, period_ms)
            answer = await attempt.ask(request, ExpireDelegationTokenResponse)
            _check(answer.error_code)
            return answer.expiry_timestamp_ms

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def describe_delegation_tokens(
        self, owners: Iterable[str] | None = None, *, timeout_ms: int | None = None
    ) -> list[DelegationToken]:
        """Return the tokens that this client may see, with their secrets.

        Args:
            owners: Only tokens that these principals own, requested or may renew. None means all.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example DELEGATION_TOKEN_AUTH_DISABLED.
            ValueError: A principal has no type.

        Example:
            tokens = await admin.describe_delegation_tokens(["User:alice"])
        """
        request = DescribeDelegationTokenRequest(None)
        if owners is not None:
            request.owners = [
                DescribeDelegationTokenOwner(*_type_and_name(each)) for each in strings(owners)
            ]

        async def ask(attempt: Attempt) -> list[DelegationToken]:
            answer = await attempt.ask(request, DescribeDelegationTokenResponse)
            _check(answer.error_code)
            return list(map(_token, answer.tokens))

        return await self._calls().one(ask, timeout_ms=timeout_ms)


def _check(code: int) -> None:
    check(code, _EXPLANATIONS.get(code))


def _type_and_name(principal: str) -> tuple[str, str]:
    kind, _, name = principal.partition(":")
    if not (kind and name):
        raise ValueError(
            f"{principal!r} is no principal; write a type and a name, as in User:alice"
        )
    return kind, name


def _users(token: CreateDelegationTokenResponse | DescribedDelegationToken) -> tuple[str, str]:
    """Return the principals of the token's owner and requester."""
    name = token.token_requester_principal_name
    requester = name and f"{token.token_requester_principal_type}:{name}"
    return f"{token.principal_type}:{token.principal_name}", requester


def _token(each: DescribedDelegationToken) -> DelegationToken:
    renewers = tuple(f"{one.principal_type}:{one.principal_name}" for one in each.renewers)
    times = each.issue_timestamp, each.expiry_timestamp, each.max_timestamp
    return DelegationToken(each.token_id, each.hmac, *_users(each), renewers, *times)
