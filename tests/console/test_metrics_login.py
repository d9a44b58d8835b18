"""`--metrics-login`."""

import pytest

from barnabas.testing import Broker
from tests.console.running import console
from tests.metrics.scraping import get

pytestmark = [pytest.mark.processes, pytest.mark.slow]


def test_the_login_opens_only_the_metrics(monkeypatch):
    monkeypatch.setenv("BARNABAS_CONSOLE_METRICS_LOGIN", "prometheus:1")
    script = {"X-Requested-With": "barnabas"}
    with Broker() as broker, console(broker.bootstrap_servers, "--login=ada:2") as api:
        logins = {"prometheus:1": 200, "ada:2": 200, "prometheus:2": 401, ":": 401, None: 401}
        assert {each: get(f"{api.url}metrics", each)[0] for each in logins} == logins
        for path in ("", "app.js", "api/status"):
            assert get(api.url + path, "prometheus:1", **script)[0] == 401
        assert get(api.url + "metrics/../app.js", "prometheus:1", **script)[0] == 400
