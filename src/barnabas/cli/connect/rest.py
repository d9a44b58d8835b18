"""The commands' client of Connect's REST API, and where they find a cluster's worker."""

import base64
import json
import os
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlsplit

import click

from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties, read_text

DEFAULT_URL: Final = "http://localhost:8083"


class Rest:
    """A client for the REST API of the worker that a command talks to."""

    def __init__(
        self,
        url: str,
        user: str | None,
        ca_file: str | None,
        cluster: Mapping[str, object] | None = None,
        prefix: str = "--",
    ) -> None:
        """The CA of the client settings `cluster` is trusted too. `prefix` begins the options' names."""
        self._cluster, self._prefix = cluster or {}, prefix
        self._url = url if "://" in url else f"http://{url}"
        self._ca_file = ca_file
        self._headers = {}
        try:
            parts = urlsplit(self._url)
            if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0:
                raise ValueError
        except ValueError:
            raise Failure(f"{prefix}url takes http://HOST:PORT.", Exit.USAGE) from None
        if user:
            if ":" not in user:
                user += ":" + click.prompt("Password", hide_input=True, err=True)
            self._headers["Authorization"] = "Basic " + base64.b64encode(user.encode()).decode()

    def __call__(self, method: str, *segments: object, query: str = "", body: object = None) -> Any:
        """Send a request and return the decoded JSON of the response. Raises `Failure`."""
        import ssl

        from barnabas.connect.rest import client
        from barnabas.host.credentials.keystores import trusted_pem
        from barnabas.security.settings import tls_settings

        data = None if body is None else json.dumps(body).encode()
        target = client.path_of(*segments) + (f"?{query}" if query else "")
        try:
            context = ssl.create_default_context(cafile=self._ca_file) if self._ca_file else None
            if context is None and (pem := trusted_pem(tls_settings(self._cluster))):
                context = ssl.create_default_context()
                context.load_verify_locations(cadata=pem)
            return client.decoded(
                client.send(self._url, method, target, data, self._headers, context)
            )
        except OSError as error:
            raise Failure(f"--ca-file can't be used: {error}.", Exit.USAGE) from None
        except client.Unreachable as error:
            hint = f"Start one with `barnabas connect start`, or name one with {self._prefix}url."
            if self._cluster and self._url != DEFAULT_URL:
                hint = f"The worker may still be starting. To name another, give {self._prefix}url."
            raise Failure(f"Cannot connect: {error}.", Exit.CANNOT_CONNECT, hint) from None
        except client.RestError as error:
            login = f"Give {self._prefix}user USER:PASSWORD, or set BARNABAS_CONNECT_USER."
            code, advice = {
                400: (Exit.USAGE, None),
                401: (Exit.FAILED, login),
                404: (Exit.NOT_FOUND, "See what there is with: barnabas connect list"),
            }.get(error.status, (Exit.FAILED, None))
            raise Failure(str(error), code, advice) from None


def rest_beside(
    admin_file: str | None, user: str | None, ca_file: str | None = None, prefix: str = "--"
) -> Rest | None:
    """The worker that `connect.properties` beside an administrator's client settings names.

    `cluster init` writes that file. One without `connect.url` is something else, and is ignored.
    """
    path = os.path.join(os.path.dirname(admin_file or ""), "connect.properties")
    if not (admin_file and os.path.isfile(path) and os.access(path, os.R_OK)):
        return None
    if "connect.url" not in read_text(path):
        return None
    found = load_properties(path, Exit.USAGE)
    if not (url := found.get("connect.url", "").strip()):
        return None
    cluster = load_properties(admin_file, Exit.USAGE)
    return Rest(url, user or found.get("connect.user"), ca_file, cluster, prefix)
