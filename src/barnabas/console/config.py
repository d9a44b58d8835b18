"""The console's settings."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True)
class ConsoleConfig:
    """The settings of the console and of the cluster that it shows.

    `admin`, `consumer` and `producer` are the settings of its Kafka clients. The URLs may contain
    `user:password@`.
    """

    admin: Mapping[str, object]
    consumer: Mapping[str, object]
    producer: Mapping[str, object]
    host: str = "localhost"
    port: int = 8080
    login: str | None = field(default=None, repr=False)
    """The login for the page, as `user:password`. Beyond loopback, a login is required."""
    tls_file: str | None = None
    """A PEM file with the certificate and the private key for serving HTTPS."""
    read_only: bool = False
    connect_url: str | None = None
    streams_urls: Sequence[str] = ()
    schema_registry: str | None = None
    sql_timeout_s: float = 30
    sql_memory_mb: int = 1024
    tls_key_file: str | None = None
    """A file with the private key, if `tls_file` has only the certificate."""
    ca_file: str | None = None
    """A PEM file with more CAs to trust for the registry, `connect_url` and `streams_urls`."""
    name: str = "default"
    """The cluster's name in the page's menu."""
    others: Sequence[ConsoleConfig] = ()
    """Further clusters to show. Their `host`, `port`, `login` and TLS files are ignored."""
    cluster_logins: bool = False
    """Whether people log in as the cluster's users, instead of with `login`."""
    metrics_login: str | None = field(default=None, repr=False, kw_only=True)
    """A login that opens only `/metrics`, as `user:password`."""
    streams_folder: str | None = field(default=None, kw_only=True)
    """A folder in which more Streams instances announce their URLs, as under `barnabas dev`."""
    user: str | None = None
    """The person whose login the client settings have. `sessions.py` sets it."""
