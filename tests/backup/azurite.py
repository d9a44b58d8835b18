"""Azurite on loopback, with an account of its own."""

import base64
import contextlib
import hmac
import http.client
import os
from email.utils import formatdate

from tests.interop import outside
from tests.interop.connectors.installed import running
from tests.interop.kafka import free_port
from tests.support.waiting import eventually

KEY = b"only for this test"


@contextlib.contextmanager
def azurite(folder):
    """The store options of an account with the container `lake`."""
    home = outside.AZURITE.need()
    port, key, log = free_port(), base64.b64encode(KEY).decode(), folder / "azurite.log"
    arguments = [home / "node_modules/.bin/azurite-blob", "--disableTelemetry", "--silent"]
    arguments += ["--inMemoryPersistence", "--blobHost=127.0.0.1", f"--blobPort={port}"]
    with running(arguments, log, cwd=folder, env=os.environ | {"AZURITE_ACCOUNTS": f"test:{key}"}):
        eventually(lambda: "listens" in log.read_text())
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2021-08-06"}
        lines = [
            "PUT",
            *[""] * 11,
            *map(":".join, headers.items()),
            "/test/test/lake",
            "restype:container",
        ]
        signature = base64.b64encode(hmac.digest(KEY, "\n".join(lines).encode(), "sha256"))
        headers["Authorization"] = f"SharedKey test:{signature.decode()}"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("PUT", "/test/lake?restype=container", headers=headers)
            assert connection.getresponse().status == 201
        yield {
            "endpoint": f"http://127.0.0.1:{port}/test",
            "account_name": "test",
            "account_key": key,
        }
