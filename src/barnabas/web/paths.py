"""The rules by which a service and a proxy in front of it agree on what a path names.

A proxy chooses its location by the path after it has decoded it and resolved `..`, but passes the
path on as it was sent. So a path with such a segment is refused, in every spelling. Other proxies
don't decode `%2F`, so only a plain slash separates segments.
"""

import re
from typing import Final
from urllib.parse import unquote

_PARENT: Final = re.compile(r"[/\\]\.\.(?:[/\\;#]|$)")
"""Proxies on Windows also end a segment at a backslash, Java's at `;`, and nginx at `#`."""


def routed_path(raw_path: bytes, decoded: str) -> str | None:
    """Return the path for guards and routes, or None if it must be refused.

    Its segments are those of `raw_path`, decoded except for their slashes.
    """
    if ".." in decoded and _PARENT.search(decoded):
        return None
    if b"%" not in raw_path:
        return decoded
    return "/".join(unquote(each).replace("/", "%2F") for each in raw_path.split(b"/"))
