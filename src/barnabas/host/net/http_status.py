"""What every HTTP server of a service reports about itself, so that the same alerts cover all."""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from barnabas.host.credentials.tls_renewal import ServedCertificate

SCOPE_KEY: Final = "barnabas.http_status"
"""The key under which an ASGI application finds its server's `HttpStatus` in a request's scope."""


class HttpStatus:
    """The responses of one service, by the first digit of their status, and its certificate."""

    def __init__(self) -> None:
        self.responses = dict.fromkeys((2, 3, 4, 5), 0)
        self.certificate: ServedCertificate | None = None

    def count(self, path: str, status: int) -> None:
        """Count a response. Scrapes and probes are left out, so they can't dilute the errors."""
        if path not in ("/metrics", "/health") and status // 100 in self.responses:
            self.responses[status // 100] += 1
