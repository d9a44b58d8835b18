"""Delegation tokens (KIP-48, KIP-900)."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from barnabas.server.metadata.features import MV_DELEGATION_TOKENS
from barnabas.server.metadata.image.changes import MapDelta
from barnabas.server.metadata.record_types import DelegationTokenRecord, RemoveDelegationTokenRecord


class DelegationToken(NamedTuple):
    """A delegation token. Its secret is not stored: every node derives it with `token_secret`.

    Timestamps are in milliseconds.
    """

    owner: str
    requester: str
    renewers: tuple[str, ...]
    issue_timestamp: int
    max_timestamp: int
    expiration_timestamp: int

    @property
    def end_ms(self) -> int:
        """The time at which the token stops being valid, unless it is renewed."""
        return min(self.max_timestamp, self.expiration_timestamp)

    def record(self, token_id: str) -> DelegationTokenRecord:
        """Convert this token to its record."""
        return DelegationTokenRecord(
            owner=self.owner,
            requester=self.requester,
            renewers=list(self.renewers),
            issue_timestamp=self.issue_timestamp,
            max_timestamp=self.max_timestamp,
            expiration_timestamp=self.expiration_timestamp,
            token_id=token_id,
        )


def token_secret(key: str, token_id: str) -> bytes:
    """Derive a token's secret: the HMAC of its id under `delegation.token.secret.key`."""
    # Imported here because it loads OpenSSL, which a node without security does not need.
    import hmac

    return hmac.digest(key.encode(), token_id.encode(), "sha512")


class DelegationTokensImage(NamedTuple):
    """Tokens by token id."""

    tokens: Mapping[str, DelegationToken]

    @classmethod
    def empty(cls) -> DelegationTokensImage:
        """An image without tokens."""
        return cls({})

    def records(self, metadata_version: int) -> Iterator[DelegationTokenRecord]:
        """Yield the records that recreate these tokens, if `metadata_version` supports tokens."""
        if metadata_version < MV_DELEGATION_TOKENS:
            return
        for token_id, token in self.tokens.items():
            yield token.record(token_id)


class DelegationTokensDelta:
    """Collects the changes that token records make to a `DelegationTokensImage`."""

    __slots__ = ("tokens",)

    def __init__(self, image: DelegationTokensImage) -> None:
        self.tokens: MapDelta[str, DelegationToken] = MapDelta(image.tokens)

    def put(self, record: DelegationTokenRecord) -> None:
        """Store a new or renewed token."""
        token = DelegationToken(
            record.owner,
            record.requester,
            tuple(record.renewers),
            record.issue_timestamp,
            record.max_timestamp,
            record.expiration_timestamp,
        )
        self.tokens.put(record.token_id, token)

    def remove(self, record: RemoveDelegationTokenRecord) -> None:
        """Remove an expired or revoked token."""
        self.tokens.remove(record.token_id)

    def apply(self) -> DelegationTokensImage:
        """Build the image with these changes."""
        return DelegationTokensImage(self.tokens.apply())
