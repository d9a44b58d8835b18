"""Chooses the HTTP headers that become a record's headers. Credentials never do.

Readers of a topic are not the sender, and proxies add logins of their own. So a wildcard also leaves
out what only looks like a credential.
"""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final

from barnabas.gateway.errors import Refusal
from barnabas.records.record import Headers

_CREDENTIALS: Final = frozenset(("authorization", "proxy-authorization", "cookie"))
_LIKE_CREDENTIAL: Final = re.compile(
    r"auth(?!or\b)|cookie|token|secret|passw|credential|session|jwt|oidc|assertion"
    r"|(api|access|private)key|(?<!idempotency)[-_]key|verify|bypass"
    # Proxies repeat the URL, whose query may have a token.
    r"|referer|(original|forwarded|rewrite)-(ur[il]|path|query)"
)
_OF_TRANSPORT: Final = re.compile(
    r"host|connection|keep-alive|upgrade|http2-settings|te|trailer|expect|accept(-encoding)?"
    r"|transfer-encoding|content-(length|encoding)"
)
_MAX_PATTERNS: Final = 32


def kept_headers(headers: Iterable[tuple[bytes, bytes]], wanted: str) -> Headers:
    """Return the headers that `wanted` lists, as in `x-github-event,ce-*`. Raises `Refusal`."""
    patterns = wanted.lower().replace(",", " ").split()
    if named := _CREDENTIALS.intersection(patterns):
        raise Refusal(400, f"The header {min(named)} is a credential, and is never stored.")
    if len(patterns) > _MAX_PATTERNS or max(map(len, patterns), default=0) > 100:
        raise Refusal(400, f"keep_headers takes up to {_MAX_PATTERNS} names, or *.")
    given = ((name.decode("latin-1"), value) for name, value in headers)
    return tuple(
        (name, value)
        for name, value in given
        if name in patterns
        or (_is_harmless(name, value) and any(fnmatchcase(name, each) for each in patterns))
    )


def _is_harmless(name: str, value: bytes) -> bool:
    is_login = value[:7].lower().startswith((b"basic ", b"bearer "))
    return not (is_login or _LIKE_CREDENTIAL.search(name) or _OF_TRANSPORT.fullmatch(name))
