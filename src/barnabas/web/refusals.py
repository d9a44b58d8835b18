"""Logs why requests are refused, since senders often drop the reason. The rate is bounded."""

import re
from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Any, Final

from barnabas.host.clock import monotonic_ms
from barnabas.security.basic_auth import basic_login
from barnabas.telemetry import get_logger
from barnabas.web.connections import CALLER

_PERIOD_MS: Final = 60_000
_LINES: Final = 10
"""The most lines for each status in a period, so that a flood of one status hides no other."""
_NUMBER: Final = re.compile(r"\b\d[\d,]*\b")
"""Refusals that differ only in a size or a count are of one kind."""
_log = get_logger("barnabas.web")


class RefusalLog:
    """Logs each kind of refusal once in a period, and says in a status's next line how many it has left out."""

    def __init__(self) -> None:
        self._until_ms = 0
        self._logged: defaultdict[int, set[tuple[str, str]]] = defaultdict(set)
        self._left_out: Counter[int] = Counter()

    def note(self, scope: Mapping[str, Any], status: int, reason: str) -> None:
        """Log a refusal. `reason` is what the caller is told, which includes the remedy."""
        headers, caller = dict(scope["headers"]), CALLER.get()
        login = basic_login(headers.get(b"authorization", b"").decode("latin-1"))
        # A browser learns from a 401 that it must ask for the password.
        is_prompt = status == 401 and not login and b"text/html" in headers.get(b"accept", b"")
        if is_prompt or (status == 503 and caller is not None and caller.has_left):
            return
        if (now_ms := monotonic_ms()) >= self._until_ms:
            self._until_ms = now_ms + _PERIOD_MS
            self._logged.clear()
        # A name without a password may be a token.
        user = f" as {login[0][:100]!r}" if login and login[1] else ""
        logged, reason = self._logged[status], " ".join(reason[:500].split())
        kind = user, _NUMBER.sub("", reason)
        if kind in logged or len(logged) >= _LINES:
            self._left_out[status] += 1
            return
        logged.add(kind)
        left_out = self._left_out.pop(status, 0)
        _log.warning(
            "%s %r from %s%s is refused with %d: %s%s",
            *(scope["method"], scope["path"][:300], (scope.get("client") or "?")[0], user, status),
            reason if reason.isprintable() else repr(reason),
            f" ({left_out:,} earlier refusals with {status} were not logged)" if left_out else "",
        )
