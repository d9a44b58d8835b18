"""The HTTP client for the servers of one OpenSearch or Elasticsearch cluster.

It uses urllib3, on which both official clients are built. Elastic's client refuses OpenSearch and
other major versions, and the sink needs only requests that all of them understand.
"""

import gzip
import ssl
from base64 import b64encode
from typing import Any, Final, NamedTuple

import msgspec

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.opensearch.settings import (
    API_KEY,
    URL,
    Address,
    Options,
    addresses,
)
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import ConfigError, ConnectError, RetriableError, Unavailable, require
from barnabas.host.credentials.keystores import client_context
from barnabas.security.errors import SecurityConfigError
from barnabas.security.settings import tls_settings

_LONGEST_READ_S: Final = 120.0
_MAX_REASON: Final = 800
"""The most characters that are kept of an error's reason.

In the text of a version conflict, the version numbers follow the document's id. The limit must not
cut them off, even if the id has the maximum length.
"""


class Refusal(NamedTuple):
    """The error of a request, or of one action in it."""

    status: int
    type: str
    reason: str

    @classmethod
    def of(cls, status: int, error: object) -> Refusal:
        """Parse the `error` field of a response. The reason includes that of the innermost cause."""
        if not isinstance(error, dict):
            return cls(status, "", " ".join(str(error or "").split())[:_MAX_REASON])
        cause = error
        while isinstance(cause.get("caused_by"), dict):
            cause = cause["caused_by"]
        reasons = dict.fromkeys(str(each.get("reason"))[:_MAX_REASON] for each in (error, cause))
        return cls(status, str(error.get("type")), ": ".join(reasons))

    @property
    def passes(self) -> bool:
        """Whether the error is transient: overload, a restart, or a blocked or closed index."""
        blocked = self.type in ("cluster_block_exception", "index_closed_exception")
        return blocked or self.status in (408, 429) or self.status >= 500

    def __str__(self) -> str:
        return f"{f'{self.status} {self.type}'.strip()}: {self.reason}"


class Response(NamedTuple):
    """A server's response. `body` is None unless it is JSON, and `refusal` is None on success."""

    body: Any
    refusal: Refusal | None
    data: bytes = b""

    @property
    def status(self) -> int:
        """The HTTP status, with every success reported as 200."""
        return self.refusal.status if self.refusal else 200


def tls_context(config: Config, options: Options) -> ssl.SSLContext:
    """Build the TLS context from the sink's settings. Raises `ConfigError` if they are unusable."""
    prefix = options.tls_prefix
    given = {key[len(prefix) :]: config[key] for key in config if key.startswith(f"{prefix}ssl.")}
    given["enable.ssl.certificate.verification"] = str(options.verify).lower()
    try:
        return client_context(tls_settings({k: v for k, v in given.items() if v is not None}))
    except SecurityConfigError as error:
        raise ConfigError(URL, f"the settings {prefix}ssl.* can't be used: {error}") from None


def _basic(user: str, password: str | None) -> str:
    return "Basic " + b64encode(f"{user}:{password or ''}".encode()).decode()


class Client:
    """Sends requests to one server of the cluster, and moves to the next when that one fails."""

    def __init__(self, config: Config, options: Options, context: Context) -> None:
        self._urllib3 = require("urllib3", "opensearch")
        self._config, self._options, self._log = config, options, context.log
        self._addresses = addresses(config[URL])
        self._at = context.task_id % len(self._addresses)
        self._read_s: float | None = config["read.timeout.ms"] / 1000 or None
        self._logged_in = False
        self.unanswered = 0
        """How many requests got no response from a server that may still apply them."""
        settings: dict[str, Any] = {"retries": False}
        if self._address.url.startswith("https:"):
            tls = settings["ssl_context"] = tls_context(config, options)
            if not tls.check_hostname:
                settings["assert_hostname"] = False
        elif any(key.startswith(f"{options.tls_prefix}ssl.") for key in config.raw):
            context.log.warning("The TLS settings have no effect: %s has no https.", URL)
        if host := config["proxy.host"]:
            if user := config["proxy.username"]:
                login = _basic(user, config["proxy.password"])
                settings["proxy_headers"] = {"Proxy-Authorization": login}
            url = f"{host if '://' in host else f'http://{host}'}:{config['proxy.port']}"
            self._pool = self._urllib3.ProxyManager(url, **settings)
        else:
            self._pool = self._urllib3.PoolManager(**settings)

    @property
    def _address(self) -> Address:
        return self._addresses[self._at]

    def close(self) -> None:
        """Disconnect."""
        self._pool.clear()

    def wait_longest(self) -> None:
        """Use the longest read timeout from now on, for requests that are not safe to abandon."""
        self._read_s = self._read_s and max(self._read_s, _LONGEST_READ_S)

    def request(self, method: str, path: str, body: object = None) -> Response:
        """Send a request. `body` is sent as JSON, unless it is the bytes of a bulk request.

        Raises `RetriableError` if every server fails or is busy, and `ConnectError` if TLS or the
        login is wrong.
        """
        headers = {"Accept": "application/json", "Content-Type": "application/x-ndjson"}
        if body is not None and not isinstance(body, bytes):
            headers["Content-Type"], body = "application/json", dumps(body).encode()
        if key := self._config[API_KEY]:
            headers["Authorization"] = f"ApiKey {key.strip()}"
        if isinstance(body, bytes) and self._config["connection.compression"]:
            headers["Content-Encoding"], body = "gzip", gzip.compress(body, 1)
        for _ in self._addresses[1:]:
            try:
                return self._send(method, path, body, headers)
            except RetriableError as error:
                self._log.warning("Trying the next server, because %s", error)
                self._at = (self._at + 1) % len(self._addresses)
        return self._send(method, path, body, headers)

    def _send(self, method: str, path: str, body: object, headers: dict[str, str]) -> Response:
        config, (url, login) = self._config, self._address
        if config["connection.username"]:
            login = config["connection.username"], config["connection.password"]
        connect_s = config["connection.timeout.ms"] / 1000 or None
        try:
            got = self._pool.request(
                method,
                url + path,
                body=body,
                headers=headers | {"Authorization": _basic(*login)} if login else headers,
                timeout=self._urllib3.Timeout(connect=connect_s, read=self._read_s),
                redirect=False,
            )
        except self._urllib3.exceptions.HTTPError as error:
            self.unanswered += not isinstance(error, self._urllib3.exceptions.ConnectTimeoutError)
            raise self._failure(error) from None
        try:
            found = msgspec.json.decode(got.data)
        except ValueError:
            found = None
        if got.status == 401:
            # If the login has worked before, the password may have been changed. `Unavailable`
            # restarts the task, which reads the secret again.
            names = API_KEY if config[API_KEY] else "connection.username and connection.password"
            raise (Unavailable if self._logged_in else ConnectError)(
                f"{url} refuses the login. Check {names}."
            )
        self._logged_in = True
        if got.status < 300:
            return Response(found, None, got.data)
        text = got.data[:_MAX_REASON].decode(errors="replace") or got.reason
        refusal = Refusal.of(got.status, found.get("error", text) if type(found) is dict else text)
        if refusal.passes:
            self.unanswered += got.status >= 500  # a proxy may have given up waiting
            raise RetriableError(f"{url} answers {refusal}")
        return Response(found, refusal)

    def _failure(self, error: Exception) -> ConnectError:
        url, kinds = self._address.url, self._urllib3.exceptions
        cause = next((each for each in error.args if isinstance(each, OSError)), error)
        if isinstance(cause, ssl.SSLCertVerificationError):
            return ConnectError(
                f"{url} has a certificate that is not trusted: {cause.verify_message}. Put its CA "
                f"into {self._options.tls_prefix}ssl.truststore.location, and use a host name that "
                "the certificate has."
            )
        if isinstance(error, kinds.ReadTimeoutError) and self._read_s:
            # Double the timeout. Otherwise a request that always needs longer would be retried for
            # ever.
            waited = self._read_s
            self._read_s = max(waited, min(2 * waited, _LONGEST_READ_S))
            return RetriableError(f"{url} did not answer within {waited:g} s")
        hint = ""
        if isinstance(error, kinds.SSLError):
            hint = " Check that it speaks TLS, and whether it wants a client certificate."
        elif isinstance(error, kinds.ProtocolError) and url.startswith("http:"):
            hint = "" if self._logged_in else f" If it speaks TLS, begin {URL} with https."
        return RetriableError(f"{url} can't be reached: {error.__cause__ or cause}.{hint}")
