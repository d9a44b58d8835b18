"""A console in a process of its own, and calls to its API."""

import base64
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import contextmanager

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
PROGRAM = [sys.executable, "-m", "barnabas"]


class Console:
    def __init__(self, url):
        self.url, self.opener, self.login = url, OPENER, {}

    def request(self, operation, body=None, headers=None):
        """The status and the JSON of a response."""
        headers = {"X-Requested-With": "barnabas", **self.login, **(headers or {})}
        data = json.dumps(body or {}).encode()
        request = urllib.request.Request(f"{self.url}api/{operation}", data, headers)
        try:
            response = self.opener.open(request, timeout=120)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response)

    def __call__(self, operation, **body):
        status, found = self.request(operation, body)
        assert status == 200, found
        return found

    def error(self, operation, **body):
        status, found = self.request(operation, body)
        assert status >= 400, found
        return found["error"]


@contextmanager
def console(bootstrap, *options, **variables):
    """If the console makes a login of its own, the requests have it."""
    command = [*PROGRAM, "console", "-b", bootstrap, "--port", "0", *options]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, env=os.environ | variables
    ) as process:
        try:
            api = Console(process.stdout.readline().split()[1])
            is_given = any(
                str(each).startswith(("--login", "--cluster-logins")) for each in options
            )
            if not is_given and api.request("nothing")[0] == 401:
                login = f"console:{process.stdout.readline().split()[-1]}"
                api.login = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
            yield api
        finally:
            process.terminate()
    assert process.returncode == 0 or sys.platform == "win32"  # Windows kills it.
