"""Evaluates If-Match and If-None-Match (RFC 9110, section 13) against a key's version.

A key exists once it has events, which is what `*` asks. The RFC lets no weak ETag pass If-Match, but
proxies that compress change ours: nginx makes `"3"` into `W/"3"`, and Caddy into `"3-gzip"`. Both
still name the version, so they match. So does `3`, whose quotes a shell has dropped.
"""

import re
from typing import Final, NamedTuple

from barnabas.gateway.errors import Refusal
from barnabas.gateway.messages import Request

ADVICE: Final = 'Send the ETag of the key\'s history as If-Match, or If-Match: "0" for a new key.'
UNREACHED: Final = 10**18
"""A version that no key has."""
_ITEM: Final = re.compile(rb'(?:W/)?"[^"\s]*"|[^,\s]+')
_VERSION: Final = re.compile(rb'(?:W/)?"(\d{1,18})(?:-[a-z]+)?"|(\d{1,18})')
_OTHER_TAG: Final = re.compile(rb'(?:W/)?"[^"]*"')


class Conditions(NamedTuple):
    """The versions that each header names, or None if the request lacks it."""

    match: set[int] | range | None
    none_match: set[int] | range | None

    def failure(self, version: int, if_unchanged: int = 412) -> int | None:
        """The status for a key at this version, or None if the request may go on."""
        if self.match is not None and version not in self.match:
            return 412
        return if_unchanged if version in (self.none_match or ()) else None

    def likely_version(self) -> int:
        """A version that passes, for an append's first attempt. `UNREACHED` if none is known."""
        listed = self.match if isinstance(self.match, set) else (0,)
        return max((each for each in listed if not self.failure(each)), default=UNREACHED)


def conditions_of(request: Request) -> Conditions:
    """Parse both headers. Raises `Refusal`."""
    return Conditions(_versions(request, b"if-match"), _versions(request, b"if-none-match"))


def _versions(request: Request, header: bytes) -> set[int] | range | None:
    items = _ITEM.findall(b",".join(v for name, v in request.scope["headers"] if name == header))
    if items in ([], [b"*"]):
        return range(1, UNREACHED) if items else None
    if not all(_VERSION.fullmatch(each) or _OTHER_TAG.fullmatch(each) for each in items):
        raise Refusal(400, f"A condition is * or a list of ETags in quotes. {ADVICE}")
    return {int(found[1] or found[2]) for found in map(_VERSION.fullmatch, items) if found}
