"""The names of the client settings that say how to reach a schema registry."""

from typing import Final

from barnabas.security.settings import CLIENT_NAMES

PREFIX: Final = "schema.registry."
URL: Final = f"{PREFIX}url"
LOGIN_NAMES: Final = frozenset(
    f"{prefix}{name}"
    for prefix in ("", PREFIX)
    for name in (
        "basic.auth.credentials.source",
        "basic.auth.user.info",
        "bearer.auth.credentials.source",
        "bearer.auth.token",
    )
)
_TLS: Final = (*CLIENT_NAMES, "ssl.keystore.type", "ssl.truststore.type")
REGISTRY_NAMES: Final = frozenset(
    {URL, *LOGIN_NAMES, *(PREFIX + name for name in _TLS if name.startswith("ssl."))}
)
