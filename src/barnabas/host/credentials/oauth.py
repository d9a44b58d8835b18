"""OAuth over HTTP: fetches access tokens for clients, and validates tokens for nodes."""

import asyncio
import inspect
import json
import threading
from annotationlib import Format
from base64 import b64encode, urlsafe_b64decode
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import quote_plus, urlencode, urlsplit

from barnabas.host.credentials.keystores import client_context
from barnabas.host.net.http import HttpFailed, HttpRequest, exchange
from barnabas.security.errors import LoginFailed
from barnabas.security.named_files import url_path
from barnabas.security.settings import SaslSettings, TlsSettings
from barnabas.serialization.text import TextError, decode_text

TIMEOUT_MS: Final = 8_000
MAX_BYTES: Final = 1024 * 1024
#: A token is renewed after this fraction of its lifetime.
RENEW_AFTER: Final = 0.8
#: If the provider can't be reached for a renewal, the next attempt is made after this delay.
RETRY_MS: Final = 10_000
MAX_CACHED: Final = 64
_ALGORITHMS: Final = [
    *(f"{kind}{bits}" for kind in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
]
_CAUSES: Final = {
    "InvalidIssuerError": "its issuer is not the node's sasl.oauthbearer.expected.issuer",
    "InvalidAudienceError": "its audience is not in the node's sasl.oauthbearer.expected.audience",
    "ExpiredSignatureError": "it has expired",
    "InvalidSignatureError": "its signature is wrong",
}


@dataclass(frozen=True, slots=True)
class Token:
    """An access token with its renewal and expiry times (ms since the epoch)."""

    value: str = field(repr=False)
    renew_ms: int
    end_ms: int
    extensions: tuple[tuple[str, str], ...] = field(default=(), repr=False)


_tokens: dict[SaslSettings, Token] = {}
_tokens_lock: Final = threading.Lock()


def access_token(settings: SaslSettings, now_ms: int) -> Token:
    """Return a valid token, which all connections with these settings share. May block.

    While the provider is unreachable, the previous token is used until it expires. Raises
    `LoginFailed` if the credentials are refused, and `OSError` if a retry may succeed.
    """
    token = _tokens.get(settings)
    if token is None or now_ms >= token.renew_ms:
        try:
            token = _new_token(settings, now_ms)
        except OSError:
            if token is None or now_ms >= token.end_ms:
                raise
            token = replace(token, renew_ms=min(now_ms + RETRY_MS, token.end_ms))
        with _tokens_lock:
            if len(_tokens) >= MAX_CACHED:
                _tokens.clear()
            _tokens[settings] = token
    return token


def _new_token(settings: SaslSettings, now_ms: int) -> Token:
    value, end_ms, extensions = (
        _call(settings) if settings.token_callback else _request_token(settings, now_ms)
    )
    end_ms = end_ms or _expiry_ms(value) or now_ms
    renew_ms = now_ms + int((end_ms - now_ms) * RENEW_AFTER)
    return Token(value, renew_ms, end_ms, tuple(extensions.items()))


def forget_token(settings: SaslSettings) -> None:
    """Drop the cached token after a broker has refused it, so the next login fetches a new one."""
    _tokens.pop(settings, None)


def _call(settings: SaslSettings) -> tuple[str, int, Mapping[str, str]]:
    """Get a token from the user's callback. Returns the token, its expiry in ms and extensions.

    The callback is confluent-kafka's `oauth_cb(config) -> (token, expiry[, principal,
    extensions])`. It may also take no argument, or return just the token. The expiry may be in
    seconds or milliseconds.
    """
    callback: Any = settings.token_callback
    try:
        result = (
            callback(settings.callback_config)
            if inspect.signature(callback, annotation_format=Format.STRING).parameters
            else callback()
        )
        result = asyncio.run(result) if inspect.iscoroutine(result) else result
    except Exception as error:
        raise LoginFailed(f"oauth_cb raised {type(error).__name__}: {error}") from error
    parts: Any = (result, 0) if isinstance(result, str) else result
    if not (
        isinstance(parts, Sequence)
        and len(parts) >= 2
        and isinstance(parts[0], str)
        and isinstance(parts[1], int | float)
    ):
        raise LoginFailed(
            "oauth_cb must return a token, or (token, expiry in seconds since the epoch)"
        )
    end_ms = int(parts[1] if parts[1] > 1e11 else parts[1] * 1000)
    return parts[0], end_ms, (parts[3] if len(parts) > 3 else None) or {}


def _request_token(settings: SaslSettings, now_ms: int) -> tuple[str, int, Mapping[str, str]]:
    """Get a token from the token URL. Returns the token, its expiry in ms and no extensions.

    An HTTP endpoint is sent the client credentials grant (RFC 6749, 4.4). For a `file:` URL, the
    file's content is the token.
    """
    url = settings.token_url or ""
    if url_path(url) is not None:
        try:
            return decode_text(_fetch(url, settings.token_tls)[1]).strip(), now_ms, {}
        except TextError as error:
            raise LoginFailed(f"the token in {url} can't be read: {error}") from None
    pair = (settings.username or "", settings.password or "")
    login = b64encode(
        ":".join(map(quote_plus if settings.urlencode else str, pair)).encode()
    ).decode()
    form = {
        "grant_type": "client_credentials",
        **({"scope": settings.scope} if settings.scope else {}),
    }
    headers = {
        "Authorization": f"Basic {login}",
        "Content-Type": "application/x-www-form-urlencoded",
        "Accept": "application/json",
    }
    status, body = _fetch(url, settings.token_tls, headers, urlencode(form).encode())
    if status >= 500 or status == 429:
        raise OSError(f"the token endpoint answered with HTTP status {status}")
    answer = _json_object(body)
    value, seconds = answer.get("access_token") or answer.get("id_token"), answer.get("expires_in")
    if status != 200 or not isinstance(value, str):
        raise LoginFailed(
            f"the token endpoint gave no token (HTTP status {status}): check its URL, the client's id and secret, and the scope"
        )
    return (
        value,
        _expiry_ms(value) or (now_ms + 1000 * seconds if isinstance(seconds, int) else 0),
        {},
    )


def _expiry_ms(token: str) -> int:
    """The `exp` claim of a JWT, in milliseconds. Returns 0 for any other kind of token."""
    try:
        return int(_json_object(urlsafe_b64decode(token.split(".")[1] + "=="))["exp"] * 1000)
    except LookupError, TypeError, ValueError, OverflowError:
        return 0


def _json_object(data: bytes) -> dict[str, Any]:
    try:
        found = json.loads(data)
    except ValueError, RecursionError:
        return {}
    return found if isinstance(found, dict) else {}


def _fetch(
    url: str, tls: TlsSettings, headers: Mapping[str, str] | None = None, body: bytes | None = None
) -> tuple[int, bytes]:
    """Request an HTTP URL or read a `file:` URL. Returns status and body, or raises `OSError`."""
    if (path := url_path(url)) is not None:
        with open(path, "rb") as file:
            return 200, file.read(MAX_BYTES)
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise OSError("an OAuth URL must begin with https://, http:// or file:")
    secure = parts.scheme == "https"
    request = HttpRequest(
        secure,
        parts.hostname,
        parts.port or (443 if secure else 80),
        "GET" if body is None else "POST",
        (parts.path or "/") + (f"?{parts.query}" if parts.query else ""),
        headers or {},
        body,
    )
    context = client_context(tls) if secure else None
    try:
        answer = exchange(request, timeout_ms=TIMEOUT_MS, max_bytes=MAX_BYTES, context=context)
    except HttpFailed as error:
        what = "key" if body is None else "token"
        place = f"{request.host}:{request.port}"
        raise OSError(f"the {what} endpoint at {place} did not answer: {error}") from None
    return answer.status, answer.body


class JwtValidator:
    """Checks tokens against the public keys of a JWKS URL. Unsigned tokens never pass."""

    def __init__(
        self,
        url: str,
        *,
        tls: TlsSettings,
        issuer: str | None,
        audience: Sequence[str],
        subject_claim: str,
        skew_s: int,
    ) -> None:
        self._url = url
        self._tls = tls
        self._issuer = issuer
        self._audience = list(audience) or None
        self._subject_claim = subject_claim
        self._skew_s = skew_s
        self._keys: dict[str | None, Any] = {}
        #: True if a token matched none of the known keys. The provider may have a new key, so a
        #: `refresh` is due.
        self.stale = False

    def refresh(self) -> None:
        """Fetch the public keys. Blocks. On failure it raises `OSError` and keeps the old keys."""
        import jwt

        status, body = _fetch(self._url, self._tls)
        try:
            found = jwt.PyJWKSet.from_dict(_json_object(body)).keys
        except jwt.PyJWTError, AttributeError, TypeError, ValueError:
            found = []
        keys = {k.key_id: k.key for k in found if k.key_type != "oct" and k.public_key_use != "enc"}
        if not keys:
            raise OSError(f"there is no public signing key in the answer (HTTP status {status})")
        self._keys, self.stale = keys, False

    def lacks_key(self, token: str) -> bool:
        """Whether a `refresh` could help: the token is well formed, and its key is not known."""
        import jwt

        try:
            return self._key_of(token) is None
        except jwt.PyJWTError, TypeError, ValueError, RecursionError:
            return False

    def _key_of(self, token: str) -> Any:
        import jwt

        key_id = jwt.get_unverified_header(token).get("kid")
        if key_id is None and len(self._keys) == 1:
            (key_id,) = self._keys
        return self._keys.get(key_id)

    def validate(self, token: str) -> tuple[str, int]:
        """Validate a token, and return its subject and expiry (ms since the epoch).

        Raises `LoginFailed` if the token is not valid.
        """
        import jwt

        try:
            key = self._key_of(token)
            if key is None:
                self.stale = True
                raise LoginFailed(
                    "the token is signed with an unknown key"
                    if self._keys
                    else "the node could not fetch the keys that tokens are checked with"
                )
            algorithm = jwt.get_unverified_header(token).get("alg")
            if algorithm not in _ALGORITHMS:
                raise jwt.InvalidAlgorithmError
            claims = jwt.decode(
                token,
                jwt.Key.load(key, algorithm),
                options={"require": ["exp", "iat", self._subject_claim]},
                audience=self._audience,
                issuer=self._issuer,
                leeway=self._skew_s,
            )
            subject, end_ms = claims[self._subject_claim], int(float(claims["exp"]) * 1000)
        except (jwt.PyJWTError, TypeError, ValueError, OverflowError, RecursionError) as error:
            kind = type(error).__name__
            # The provider may have reused a key id for a new key.
            self.stale |= isinstance(error, jwt.InvalidSignatureError)
            raise LoginFailed(f"the token is not valid: {_CAUSES.get(kind, kind)}") from None
        if not isinstance(subject, str) or not subject:
            raise LoginFailed(f"the token's claim {self._subject_claim} is not a name")
        return subject, end_ms
