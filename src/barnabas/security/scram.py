"""The client's and the server's side of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802).

As in Kafka, there is no channel binding and no SASLprep: a password is simply its UTF-8 bytes.

A login takes four messages. Each side proves that it knows the password's keys without sending
them:

  message        content                            written by           read by
  client-first   user, client's nonce               `ScramClient.first`  `ScramServer._first`
  server-first   combined nonce, salt, iterations   `ScramServer._first` `ScramClient.challenge`
  client-final   combined nonce, client's proof     `ScramClient.final`  `ScramServer._final`
  server-final   server's signature                 `ScramServer._final` `ScramClient.verify`

`ScramServer` expects client-first while `_credential` is None, and client-final after that. It sets
`done` when the proof is correct. A malformed or wrong message raises `LoginFailed` on either side,
which ends the login.

These rules hold:

- The proof and the signature cover the transcript of the exchange, including both nonces. A
  recorded login therefore can't be replayed.
- An unknown user fails only at the last step, with the same error as for a wrong password. It gets
  a made-up salt, which stays the same as long as the server's `secret` does. One server's responses
  therefore don't reveal which users exist.
- The client accepts only `MIN_ITERATIONS` to `MAX_ITERATIONS`. A server therefore can't obtain a
  weakly hashed proof, or keep the client busy hashing.

With the extension `tokenauth=true`, the user name is the id of a delegation token. After the login,
`user` is the token's owner.
"""

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Final, NamedTuple

from barnabas.security.errors import LoginFailed

MIN_ITERATIONS: Final = 4096
MAX_ITERATIONS: Final = 16_384
BAD_CREDENTIALS: Final = "wrong user name or password"

_NAME: Final = r"(?:[^\x00,=]|=2C|=3D)+"
_NONCE: Final = r"[\x21-\x2b\x2d-\x7e]+"
_BASE64: Final = r"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?"
_MORE: Final = r"(?:,[A-Za-z]+=[^,]*)*"
_CLIENT_FIRST: Final = re.compile(rf"(n,(?:a=({_NAME}))?,)(n=({_NAME}),r=({_NONCE})({_MORE}))")
_SERVER_FIRST: Final = re.compile(rf"r=({_NONCE}),s=({_BASE64}),i=([0-9]{{1,10}}){_MORE}")
_CLIENT_FINAL: Final = re.compile(rf"(c=({_BASE64}),r=({_NONCE}){_MORE}),p=({_BASE64})")
_SERVER_FINAL: Final = re.compile(rf"v=({_BASE64}){_MORE}")


class ScramCredential(NamedTuple):
    """The values that the server stores instead of a user's password."""

    salt: bytes
    stored_key: bytes
    server_key: bytes
    iterations: int

    def __repr__(self) -> str:
        # Credentials must not reach a log.
        return f"ScramCredential(iterations={self.iterations})"


class Mechanism(NamedTuple):
    """A SCRAM mechanism: its SASL name, its number in requests and records, its hash."""

    name: str
    number: int
    hash_name: str

    def salted(self, password: str, salt: bytes, iterations: int) -> bytes:
        """Derive the salted password. This takes milliseconds, so keep it off the event loop."""
        return hashlib.pbkdf2_hmac(self.hash_name, password.encode(), salt, iterations)

    def credential(self, salted: bytes, salt: bytes, iterations: int) -> ScramCredential:
        """Derive the credential that the server stores from a salted password."""
        stored_key = self.digest(self.mac(salted, b"Client Key"))
        return ScramCredential(salt, stored_key, self.mac(salted, b"Server Key"), iterations)

    def mac(self, key: bytes, data: bytes) -> bytes:
        """HMAC with the mechanism's hash."""
        return hmac.digest(key, data, self.hash_name)

    def digest(self, data: bytes) -> bytes:
        """Hash `data` with the mechanism's hash function."""
        return hashlib.new(self.hash_name, data).digest()


MECHANISMS: Final = {
    each.name: each
    for each in (Mechanism("SCRAM-SHA-256", 1, "sha256"), Mechanism("SCRAM-SHA-512", 2, "sha512"))
}
BY_NUMBER: Final = {each.number: each for each in MECHANISMS.values()}


class TokenLogin(NamedTuple):
    """A delegation token's credential, its owner, and its expiry in ms since the epoch."""

    credential: ScramCredential
    owner: str
    expires_ms: int


class ScramServer:
    """The `sasl.ServerExchange` for SCRAM.

    `lookup(mechanism number, user)` returns a user's credential.
    `find_token(mechanism, token id, salt)` returns a delegation token's. Both return None if there
    is none.

    An unknown user is given a made-up salt, so that the responses don't reveal which users exist.
    The salt is derived from `secret`, which makes it unpredictable.
    """

    def __init__(
        self,
        mechanism: Mechanism,
        lookup: Callable[[int, str], ScramCredential | None],
        nonce: str,
        secret: bytes,
        find_token: Callable[[Mechanism, str, bytes], TokenLogin | None] = lambda *_: None,
    ) -> None:
        self._find_token = find_token
        #: The delegation token that the client has named, if it exists.
        self.token: TokenLogin | None = None
        self._mechanism = mechanism
        self._lookup = lookup
        self._nonce = nonce
        self._secret = secret
        self._credential: ScramCredential | None = None
        self._header = self._transcript = ""
        self.user = ""
        self.done = False
        self.expires_ms: int | None = None

    def step(self, token: bytes) -> bytes:
        """Process the client's next message, and return the response. Raises `LoginFailed`."""
        if self._credential is None:
            return self._first(_match(_CLIENT_FIRST, token))
        return self._final(_match(_CLIENT_FINAL, token), self._credential)

    def _first(self, first: re.Match[str]) -> bytes:
        self._header, authorized, bare, name, nonce, extensions = first.groups()
        self.user = name.replace("=2C", ",").replace("=3D", "=")
        if authorized not in (None, name):
            raise LoginFailed("the authorization id differs from the user name")
        mac = self._mechanism.mac
        made_up = ScramCredential(
            mac(self._secret, name.encode())[:32], mac(self._secret, b"\0"), b"", MIN_ITERATIONS
        )
        if "tokenauth=true" in extensions.lower().split(","):
            self.token = self._find_token(self._mechanism, self.user, made_up.salt)
            found = self.token.credential if self.token else made_up
        else:
            found = self._lookup(self._mechanism.number, self.user) or made_up
        self._credential = found
        self._client_nonce, self._nonce = nonce, nonce + self._nonce
        answer = f"r={self._nonce},s={b64encode(found.salt).decode()},i={found.iterations}"
        self._transcript = f"{bare},{answer}"
        return answer.encode()

    def _final(self, final: re.Match[str], credential: ScramCredential) -> bytes:
        unproven, header, nonce, proof = final.groups()
        # librdkafka before 2.6.1 repeats its own nonce in front of the server's.
        if nonce not in (self._nonce, self._client_nonce + self._nonce):
            raise LoginFailed("the SCRAM nonce is not that of this exchange")
        if b64decode(header) != self._header.encode():
            raise LoginFailed("the SCRAM header differs from that of the first message")
        mechanism, signed = self._mechanism, f"{self._transcript},{unproven}".encode()
        key = _xor(b64decode(proof), mechanism.mac(credential.stored_key, signed))
        if not hmac.compare_digest(mechanism.digest(key), credential.stored_key):
            raise LoginFailed(BAD_CREDENTIALS)
        if self.token is not None:
            self.user, self.expires_ms = self.token.owner, self.token.expires_ms
        self.done = True
        return b"v=" + b64encode(mechanism.mac(credential.server_key, signed))


class ScramClient:
    """The client's side of one SCRAM login.

    Send `first`, and pass the response to `challenge`. Derive the salted password from its result,
    and send `final(salted)`. Pass the last response to `verify`.
    """

    def __init__(self, mechanism: Mechanism, user: str, nonce: str, *, token: bool = False) -> None:
        self._mechanism = mechanism
        self._nonce = nonce
        name = user.replace("=", "=3D").replace(",", "=2C")
        self._transcript = f"n={name},r={nonce}" + (",tokenauth=true" if token else "")
        self._expected = b""
        self.first = f"n,,{self._transcript}".encode()

    def challenge(self, token: bytes) -> tuple[bytes, int]:
        """Parse the server's first message into (salt, iterations). Raises `LoginFailed`."""
        found = _match(_SERVER_FIRST, token)
        nonce, salt, iterations = found[1], b64decode(found[2]), int(found[3])
        if not nonce.startswith(self._nonce):
            raise LoginFailed("the broker's SCRAM nonce does not continue the client's")
        if not MIN_ITERATIONS <= iterations <= MAX_ITERATIONS:
            raise LoginFailed(
                f"the broker asks for {iterations} SCRAM iterations; "
                f"{MIN_ITERATIONS} to {MAX_ITERATIONS} are accepted"
            )
        self._nonce = nonce
        self._transcript += f",{found[0]},c=biws,r={nonce}"
        return salt, iterations

    def final(self, salted: bytes) -> bytes:
        """Build the client's final message, which proves that it knows the password."""
        mac, signed = self._mechanism.mac, self._transcript.encode()
        key = mac(salted, b"Client Key")
        self._expected = mac(mac(salted, b"Server Key"), signed)
        proof = _xor(key, mac(self._mechanism.digest(key), signed))
        return f"c=biws,r={self._nonce},p=".encode() + b64encode(proof)

    def verify(self, token: bytes) -> None:
        """Check that the server knows the password too. Raises `LoginFailed`."""
        if not hmac.compare_digest(b64decode(_match(_SERVER_FINAL, token)[1]), self._expected):
            raise LoginFailed("the broker could not prove that it knows the password")


def _match(pattern: re.Pattern[str], token: bytes) -> re.Match[str]:
    found = pattern.fullmatch(token.decode(errors="replace")) if len(token) <= 4096 else None
    if found is None:
        raise LoginFailed("a SCRAM message is malformed")
    return found


def _xor(one: bytes, other: bytes) -> bytes:
    if len(one) != len(other):
        raise LoginFailed(BAD_CREDENTIALS)
    return bytes(a ^ b for a, b in zip(one, other, strict=True))
