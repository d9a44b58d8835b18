"""SCRAM logins with a delegation token.

The token's id is the user name, and its secret, in Base64, is the password.
"""

from base64 import b64encode
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from barnabas.security.scram import MIN_ITERATIONS, Mechanism, ScramCredential, TokenLogin
from barnabas.server.metadata.image.tokens import token_secret

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext

#: How many derived credentials are cached. Deriving one takes about two milliseconds.
CACHED_CREDENTIALS: Final = 4_096


class TokenLogins:
    """Looks up tokens for the SCRAM logins of one listener."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._credential = lru_cache(CACHED_CREDENTIALS)(_derive)

    def find(self, mechanism: Mechanism, token_id: str, salt: bytes) -> TokenLogin | None:
        """The credential, owner and expiry of a token, even an expired one.

        Returns None if the token is unknown, or if tokens are disabled.
        """
        key = self._node.config.get_str_or_none("delegation.token.secret.key")
        token = self._node.image.delegation_tokens.tokens.get(token_id)
        if not key or token is None or not token.owner.startswith("User:"):
            return None
        credential = self._credential(mechanism, token_secret(key, token_id), salt)
        return TokenLogin(credential, token.owner.removeprefix("User:"), token.end_ms)


def _derive(mechanism: Mechanism, secret: bytes, salt: bytes) -> ScramCredential:
    salted = mechanism.salted(b64encode(secret).decode(), salt, MIN_ITERATIONS)
    return mechanism.credential(salted, salt, MIN_ITERATIONS)
