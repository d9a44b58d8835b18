"""The client's side of SASL GSSAPI (RFC 4752), over the system's Kerberos library."""

from typing import Any, Final

from barnabas.extras import install_hint
from barnabas.security.errors import LoginFailed
from barnabas.security.settings import SaslSettings

#: The client's last message (RFC 4752). It selects no security layer, so the buffer size is 0.
_NO_LAYER: Final = b"\x01\x00\x00\x00"


class KerberosClient:
    """One Kerberos login to the service principal of a broker's host.

    `step` may block while it contacts the key distribution centre (KDC).
    """

    def __init__(self, settings: SaslSettings, host: str) -> None:
        self._settings = settings
        self._host = host
        self._context: Any = None
        self.done = False

    def step(self, challenge: bytes) -> bytes:
        """Process the broker's `challenge` and return the next token. Raises `LoginFailed`."""
        try:
            import gssapi
        except ImportError:
            raise LoginFailed(
                f"sasl.mechanism=GSSAPI (the default) needs an extra: {install_hint('kerberos')}"
            ) from None
        try:
            if self._context is None:
                self._context = self._begin(gssapi)
            if not self._context.complete:
                return bytes(self._context.step(challenge or None) or b"")
            self._context.unwrap(challenge)
            self.done = True
            return bytes(self._context.wrap(_NO_LAYER, False).message)
        except gssapi.exceptions.GSSError as error:
            raise LoginFailed(
                f"Kerberos: {error}; run kinit, or set sasl.kerberos.keytab"
            ) from None

    def _begin(self, gssapi: Any) -> Any:
        settings = self._settings
        principal, keytab = settings.kerberos_principal, settings.kerberos_keytab
        credentials = gssapi.Credentials(
            name=gssapi.Name(principal, gssapi.NameType.kerberos_principal) if principal else None,
            usage="initiate",
            store={"client_keytab": keytab, "ccache": f"MEMORY:{principal}"} if keytab else None,
        )
        service = gssapi.Name(
            f"{settings.kerberos_service}@{self._host}", gssapi.NameType.hostbased_service
        )
        return gssapi.SecurityContext(name=service, creds=credentials, usage="initiate")
