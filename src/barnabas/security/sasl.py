"""The server's side of SASL PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628).

Each login is one `ServerExchange` object; `scram.py` has the one for SCRAM. The caller passes each
of the client's messages to `step`, and sends back the result. The login has succeeded when `done`
is true. It has failed when `step` raises `LoginFailed`. In both cases the exchange is over.

  mechanism     state                     client's message      result
  PLAIN         new                       correct password      done
                                          anything else         `LoginFailed`
  OAUTHBEARER   new                       valid token           done
                                          invalid token         rejected; sends an error status
                                          malformed             `LoginFailed`
                rejected (`_failure`)     anything              `LoginFailed`

OAUTHBEARER has the state "rejected" because RFC 7628 requires the server to send an error status,
and to fail the login only after the client has acknowledged it.

These rules hold for every mechanism:

- `user` is unverified until `done` is true. Before that, it must not be used to grant anything.
- A client can't act for another user. An authorisation id must be empty or name the same user.
- An unknown user and a wrong password get the same error, so that clients can't find out which
  users exist.
"""

import hashlib
import hmac
import re
from collections.abc import Callable, Mapping
from typing import Final, Protocol

from barnabas.security.errors import LoginFailed
from barnabas.security.scram import BAD_CREDENTIALS

PLAIN: Final = "PLAIN"
OAUTHBEARER: Final = "OAUTHBEARER"
GSSAPI: Final = "GSSAPI"

_BEARER: Final = re.compile(rb"n,(?:a=([^,]*))?,\x01((?:[A-Za-z]+=[^\x01]*\x01)+)\x01")
_AUTH: Final = re.compile(rb"(?i:auth=bearer) +([-._~+/A-Za-z0-9]+=*)")


class ServerExchange(Protocol):
    """The server's side of one SASL login.

    Until `done` is true, `user` is only the name that the client claims.
    """

    user: str
    done: bool
    #: When the credential expires, in ms since the epoch. None if it never does.
    expires_ms: int | None

    def step(self, token: bytes) -> bytes:
        """Process the client's next message, and return the response. Raises `LoginFailed`."""


class PlainServer:
    """The `ServerExchange` for PLAIN. `passwords` maps each user name to its password."""

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self._passwords = passwords
        self.user = ""
        self.done = False
        self.expires_ms: int | None = None

    def step(self, token: bytes) -> bytes:
        """Check the client's only message, which has an authorisation id, a user and a password."""
        parts = token.split(b"\0")
        if len(parts) != 3 or not parts[1] or not parts[2]:
            raise LoginFailed("a PLAIN message needs a user name and a password")
        self.user = parts[1].decode(errors="replace")
        known = self._passwords.get(self.user)
        # Digests have a fixed length, so the comparison does not leak the password's length.
        digests = (hashlib.sha256(each).digest() for each in (parts[2], (known or "").encode()))
        if not hmac.compare_digest(*digests) or known is None:
            raise LoginFailed(BAD_CREDENTIALS)
        if parts[0] not in (b"", parts[1]):
            raise LoginFailed("the authorization id differs from the user name")
        self.done = True
        return b""


def parse_bearer(message: bytes) -> tuple[str, str] | None:
    """Parse a client's OAUTHBEARER message into (authorisation id, token). None if malformed.

    The authorisation id may be empty.
    """
    found = _BEARER.fullmatch(message)
    pairs = found[2].split(b"\x01") if found else []
    bearer = next(filter(None, map(_AUTH.fullmatch, pairs)), None)
    if found is None or bearer is None:
        return None
    return (found[1] or b"").decode(errors="replace"), bearer[1].decode()


class OAuthBearerServer:
    """The `ServerExchange` for OAUTHBEARER.

    `validate(token)` returns the token's subject and expiry (ms), or raises `LoginFailed`.
    """

    def __init__(self, validate: Callable[[str], tuple[str, int]]) -> None:
        self._validate = validate
        #: Why the token was refused. The exception itself would form a cycle with its traceback.
        self._refusal: str | None = None
        self.user = ""
        self.done = False
        self.expires_ms: int | None = None

    def step(self, token: bytes) -> bytes:
        """Check the client's token.

        For an invalid token this returns an error status, and the next call raises `LoginFailed`.
        """
        if self._refusal is not None:
            raise LoginFailed(self._refusal)
        found = parse_bearer(token)
        if found is None:
            raise LoginFailed("an OAUTHBEARER message is malformed")
        authorized, bearer = found
        try:
            self.user, self.expires_ms = self._validate(bearer)
        except LoginFailed as failure:
            self._refusal = str(failure)
            return b'{"status":"invalid_token"}'
        if authorized and authorized != self.user:
            raise LoginFailed("the authorization id differs from the token's subject")
        self.done = True
        return b""
