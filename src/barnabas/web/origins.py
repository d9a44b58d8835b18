"""The rules for which web pages may call a service. Each returns the text of its refusal, or None.

Any page can make a browser send a request to `localhost`, and the browser adds a login that it knows.
So a login does not protect a service from pages. Browsers mark such requests with the headers Origin
and Sec-Fetch-Site, which a page can't forge.
"""

import re
from collections.abc import Callable, Collection, Mapping
from typing import Final

Headers = Mapping[bytes, bytes]
"""A request's headers, by their names in lower case."""
PageRule = Callable[[str, str, Headers], str | None]
"""It gets a request's method, path and headers."""
_LOCAL: Final = re.compile(rb"https?://(([a-z\d-]+\.)*localhost|127\.0\.0\.1|\[::1])(:\d+)?")


def only_reading(text: str) -> PageRule:
    """Every page may send a GET, whose response the browser then hides from it."""
    return lambda method, _, headers: text if method != "GET" and b"origin" in headers else None


def only_listed(origins: Collection[str], text: str) -> PageRule:
    """Only the pages of `origins` may send anything. `*` stands for all."""

    def rule(_method: str, _path: str, headers: Headers) -> str | None:
        origin = headers.get(b"origin")
        if origin is None and headers.get(b"sec-fetch-site", b"none") == b"none":
            return None
        is_listed = origin is not None and origin.decode("latin-1") in origins
        return None if is_listed or "*" in origins else text

    return rule


def only_own(prefix: str, text: str) -> PageRule:
    """Only the service's own page, and scripts, may use the paths that start with `prefix`.

    Both send `X-Requested-With: barnabas`. Another site's page can set that header only after a
    CORS preflight request, which the service never grants.
    """

    def rule(_method: str, path: str, headers: Headers) -> str | None:
        is_own = headers.get(b"x-requested-with") == b"barnabas" and _is_same_origin(headers)
        return None if is_own or not path.startswith(prefix) else text

    return rule


def own_or_listed(origins: Collection[str], text: str) -> PageRule:
    """Pages of the service's own origin or of `origins` may send anything, and others may link.

    Behind a proxy, an application's page and the service can be one origin. `{origin}` in `text`
    stands for the refused page's.
    """

    def rule(_method: str, _path: str, headers: Headers) -> str | None:
        if _is_same_origin(headers):
            return None
        if (origin := headers.get(b"origin")) is not None:
            page = origin.decode("latin-1")
            return None if page in origins else text.format(origin=page or "ORIGIN")
        is_typed = headers.get(b"sec-fetch-site") == b"none"
        is_link = headers.get(b"sec-fetch-dest") == b"document"
        return None if is_typed or is_link else text.format(origin="ORIGIN")

    return rule


def is_local_read(method: str, headers: Headers) -> bool:
    """Whether a page on localhost, at any port, sends a GET or asks whether it may."""
    if method == "OPTIONS":
        method = headers.get(b"access-control-request-method", b"").decode("latin-1")
    return method == "GET" and _LOCAL.fullmatch(headers.get(b"origin", b"")) is not None


def or_local_reads(others: PageRule) -> PageRule:
    """Pages on localhost may read, and `others` decides about all other requests."""
    return lambda method, path, headers: (
        None if is_local_read(method, headers) else others(method, path, headers)
    )


def _is_same_origin(headers: Headers) -> bool:
    """Whether a request comes from the service's own origin, or from no browser at all."""
    if site := headers.get(b"sec-fetch-site"):
        return site == b"same-origin"
    origin = headers.get(b"origin")
    return origin is None or origin.partition(b"://")[2] == headers.get(b"host")
