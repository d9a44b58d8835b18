"""The gateway's settings."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from barnabas.operations.apply.webhooks import Webhook


@dataclass(frozen=True)
class GatewayConfig:
    """`admin`, `consumer` and `producer` are the settings of the gateway's Kafka clients."""

    admin: Mapping[str, object]
    consumer: Mapping[str, object]
    producer: Mapping[str, object]
    host: str = "localhost"
    port: int = 8082
    schema_registry: str | None = None
    logs_topic: str = "logs"
    origins: Sequence[str] = ()
    """The web pages that may use the gateway, as `https://host:port`."""
    cluster_logins: bool = False
    """Whether each caller logs in as one of the cluster's users."""
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The logins for a cluster that has no users of its own."""
    metrics_passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    tls_file: str | None = None
    tls_key_file: str | None = None
    webhooks: Sequence[Webhook] = ()
    local_readers: bool = False
    """Whether the pages of localhost, at any port, may read without being listed."""
    webhooks_file: str | None = None
    """The file that `webhooks` came from, if it can be read again."""
