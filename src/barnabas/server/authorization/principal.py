"""Principals: the identity of a connection (KIP-11)."""

from typing import Final, NamedTuple


class Principal(NamedTuple):
    """An authenticated identity, written as `User:alice`.

    `token_authenticated` is true if it logged in with a delegation token.
    """

    type: str
    name: str
    token_authenticated: bool = False

    def __str__(self) -> str:
        return f"{self.type}:{self.name}"


ANONYMOUS: Final = Principal("User", "ANONYMOUS")
"""The principal of unauthenticated connections (PLAINTEXT listeners)."""
