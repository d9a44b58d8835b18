"""Creating, renewing and expiring delegation tokens (KIP-48, KIP-373, KIP-900).

A token's secret is the HMAC of its id under `delegation.token.secret.key`. It is never stored: every
node that has the key derives it.
"""

import hmac
from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.placement.steps import STEP, Steps
from barnabas.server.metadata.controller.decision import MAX_RECORDS_PER_USER_OPERATION, Decision
from barnabas.server.metadata.features import MV_DELEGATION_TOKENS
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.tokens import DelegationToken, token_secret
from barnabas.server.metadata.record_types import RemoveDelegationTokenRecord
from barnabas.wire.errors import ErrorCode, KafkaError

#: Any user may create tokens, so their number and size are limited.
MAX_TOKENS: Final = 20_000
MAX_PRINCIPALS_LENGTH: Final = 2_048
_LAST_MS: Final = 2**63 - 1


class TokenSettings(NamedTuple):
    """The `delegation.token.*` configs. Tokens are disabled if `key` is empty."""

    key: str
    max_lifetime_ms: int
    renew_period_ms: int


def new_token(
    settings: TokenSettings,
    owner: str,
    requester: str,
    renewers: Sequence[str],
    lifetime_ms: int,
    now_ms: int,
) -> DelegationToken:
    """Build a token that is issued now. A `lifetime_ms` of 0 or less means the longest allowed."""
    last_ms = min(now_ms + _at_most(lifetime_ms, settings.max_lifetime_ms), _LAST_MS)
    expiry_ms = min(now_ms + settings.renew_period_ms, last_ms)
    return DelegationToken(owner, requester, tuple(renewers), now_ms, last_ms, expiry_ms)


def create_token(
    image: MetadataImage, settings: TokenSettings, token_id: str, token: DelegationToken
) -> Decision[None]:
    """Store a new token. Raises `KafkaError`."""
    _check_enabled(image, settings)
    principals = (token.owner, token.requester, *token.renewers)
    if not all(each.startswith("User:") for each in principals):
        raise KafkaError(ErrorCode.INVALID_PRINCIPAL_TYPE)
    too_long = sum(map(len, principals)) > MAX_PRINCIPALS_LENGTH
    if too_long or len(image.delegation_tokens.tokens) >= MAX_TOKENS:
        raise KafkaError(ErrorCode.POLICY_VIOLATION)
    return Decision([token.record(token_id)], None)


def renew_token(
    image: MetadataImage,
    settings: TokenSettings,
    secret: bytes,
    principal: str,
    period_ms: int,
    now_ms: int,
) -> Steps[Decision[int]]:
    """Make a token expire `period_ms` from now, within the configured limits. Raises `KafkaError`.

    The response is the new time of expiry.
    """
    token_id, token = yield from _find(image, settings, secret)
    _check_unexpired(token, now_ms)
    _check_renewer(token, principal)
    return _with_expiry(token_id, token, now_ms + _at_most(period_ms, settings.renew_period_ms))


def expire_token(
    image: MetadataImage,
    settings: TokenSettings,
    secret: bytes,
    principal: str,
    period_ms: int,
    now_ms: int,
) -> Steps[Decision[int]]:
    """Make a token expire after `period_ms`, or remove it if that is negative. Raises `KafkaError`."""
    token_id, token = yield from _find(image, settings, secret)
    _check_renewer(token, principal)
    if period_ms < 0:
        return Decision([RemoveDelegationTokenRecord(token_id)], now_ms)
    _check_unexpired(token, now_ms)
    return _with_expiry(token_id, token, now_ms + period_ms)


def remove_expired(image: MetadataImage, now_ms: int) -> Decision[bool]:
    """Remove as many expired tokens as fit in a batch. The response says whether there were any."""
    tokens = image.delegation_tokens.tokens
    expired = [token_id for token_id, token in tokens.items() if token.end_ms < now_ms]
    records = list(map(RemoveDelegationTokenRecord, expired[:MAX_RECORDS_PER_USER_OPERATION]))
    return Decision(records, bool(records))


def _at_most(requested_ms: int, limit_ms: int) -> int:
    return min(requested_ms, limit_ms) if requested_ms > 0 else limit_ms


def _check_enabled(image: MetadataImage, settings: TokenSettings) -> None:
    if not settings.key:
        raise KafkaError(ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED)
    if image.features.version < MV_DELEGATION_TOKENS:
        raise KafkaError(ErrorCode.UNSUPPORTED_VERSION)


def _find(
    image: MetadataImage, settings: TokenSettings, secret: bytes
) -> Steps[tuple[str, DelegationToken]]:
    _check_enabled(image, settings)
    for count, (token_id, token) in enumerate(image.delegation_tokens.tokens.items(), 1):
        if hmac.compare_digest(token_secret(settings.key, token_id), secret):
            return token_id, token
        if not count % STEP:
            yield
    raise KafkaError(ErrorCode.DELEGATION_TOKEN_NOT_FOUND)


def _check_unexpired(token: DelegationToken, now_ms: int) -> None:
    if token.end_ms < now_ms:
        raise KafkaError(ErrorCode.DELEGATION_TOKEN_EXPIRED)


def _check_renewer(token: DelegationToken, principal: str) -> None:
    if principal != token.owner and principal not in token.renewers:
        raise KafkaError(ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH)


def _with_expiry(token_id: str, token: DelegationToken, expiry_ms: int) -> Decision[int]:
    expiry_ms = min(expiry_ms, token.max_timestamp)
    return Decision([token._replace(expiration_timestamp=expiry_ms).record(token_id)], expiry_ms)
