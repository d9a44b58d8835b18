"""Verifies the signatures of webhooks. This module is pure: the caller gives the time.

Every scheme is an HMAC-SHA256 of a prefix and the body. They differ in the prefix, in the headers and
in how the digest is written, so each is one function that reads a request's headers into a `Claim`.
"""

import hmac
import re
from base64 import b64decode, b64encode
from binascii import hexlify
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

TOLERANCE_S: Final = 300
"""How far a signed time may be from ours, as in the libraries of Stripe, Slack and Svix."""
SIGNATURE_HEADER: Final = re.compile("signature|hmac", re.IGNORECASE)
"""Finds the names of headers with which a reader could send a stored event again, as another."""
_Headers = Mapping[bytes, bytes]


class BadSignature(Exception):
    """A request is not from the webhook's sender. The message shows no secret and no digest."""


class Claim(NamedTuple):
    """What a request's headers say. One matching signature is enough, so that secrets can rotate."""

    signatures: list[bytes]
    encode: Callable[[bytes], bytes]
    prefix: bytes = b""
    time: bytes | None = None


def _header(headers: _Headers, *names: str) -> bytes:
    for name in names:
        if value := headers.get(name.lower().encode()):
            return value
    advice = "Give the sender the secret, and check the webhook's scheme."
    raise BadSignature(f"The request has no header {names[0]}. {advice}")


def _after(label: bytes, parts: Iterable[bytes]) -> list[bytes]:
    return [each[len(label) :] for each in map(bytes.strip, parts) if each.startswith(label)]


def _github(headers: _Headers) -> Claim:
    return Claim(_after(b"sha256=", [_header(headers, "X-Hub-Signature-256")]), hexlify)


def _stripe(headers: _Headers) -> Claim:
    parts = _header(headers, "Stripe-Signature").split(b",")
    time = next(iter(_after(b"t=", parts)), b"")
    return Claim(_after(b"v1=", parts), hexlify, time + b".", time)


def _shopify(headers: _Headers) -> Claim:
    return Claim([_header(headers, "X-Shopify-Hmac-SHA256", "Shopify-Hmac-SHA256")], b64encode)


def _slack(headers: _Headers) -> Claim:
    signatures = _after(b"v0=", [_header(headers, "X-Slack-Signature")])
    time = _header(headers, "X-Slack-Request-Timestamp")
    return Claim(signatures, hexlify, b"v0:%b:" % time, time)


def _standard(headers: _Headers) -> Claim:
    # Svix, which many senders use, has the same scheme under its own names.
    signatures, message, time = (
        _header(headers, f"webhook-{each}", f"svix-{each}")
        for each in ("signature", "id", "timestamp")
    )
    return Claim(_after(b"v1,", signatures.split()), b64encode, b"%b.%b." % (message, time), time)


SCHEMES: Final = {
    "github": _github,
    "stripe": _stripe,
    "shopify": _shopify,
    "slack": _slack,
    "standard": _standard,
}


def signing_key(scheme: str, secret: str) -> bytes:
    """The key that a secret stands for. Raises `ValueError`, whose message omits the secret."""
    secret = secret.strip()  # Editors and `echo` add spaces and line ends.
    if scheme != "standard":
        key = secret.encode()
    else:
        text = secret.removeprefix("whsec_").rstrip("=")
        try:
            key = b64decode(text + "=" * (-len(text) % 4), validate=True)
        except ValueError:
            raise ValueError("a secret of this scheme is whsec_ and then base64") from None
    if not key:
        raise ValueError("the secret is empty")
    return key


def verify(scheme: str, keys: Iterable[bytes], headers: _Headers, body: bytes, now_s: int) -> None:
    """Raise `BadSignature` unless one of `keys` has signed the request. Names are in lower case."""
    claim = SCHEMES[scheme](headers)
    digests = [claim.encode(hmac.digest(key, claim.prefix + body, "sha256")) for key in keys]
    if not any(hmac.compare_digest(own, each) for own in digests for each in claim.signatures):
        advice = "Check that the sender has the same secret, and that no proxy changes the body."
        raise BadSignature(f"The signature does not match. {advice}")
    if (signed := claim.time) is not None and not (
        signed.isdigit() and len(signed) < 20 and abs(now_s - int(signed)) <= TOLERANCE_S
    ):
        advice = "Unless the request is a replay, check the gateway's clock."
        raise BadSignature(f"The signed time is not within {TOLERANCE_S} s of now. {advice}")
