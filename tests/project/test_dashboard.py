"""The recipe "Dashboards" of docs/other-tools.md: a real Superset charts a topic's figures."""

import json
import os
import re
import subprocess
from contextlib import contextmanager, suppress
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

import pytest

from barnabas.serialization import Json
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.commands import barnabas
from tests.interop import outside
from tests.interop.connect.databases import Postgres
from tests.support.paths import REPOSITORY
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [
    pytest.mark.interop,
    pytest.mark.release,
    pytest.mark.timeout(1800),
]

RECIPE = (REPOSITORY / "docs/other-tools.md").read_text("utf-8").split("## Dashboards\n")[1]
PYTHON = outside.OLDER_PYTHON.folder / "bin/python"
SUPERSET = (PYTHON, "-S", "-c", "from superset.cli.main import superset; superset()")
DAY_MS = 86_400_000
NOON_MS = 20_000 * DAY_MS + DAY_MS // 2


class Api:
    """Superset's REST API, which its pages call too, as the user `admin`."""

    def __init__(self, port):
        self._url, self._headers = f"http://127.0.0.1:{port}/api/v1/", {}
        self._opener = build_opener(ProxyHandler({}), HTTPCookieProcessor())

    def log_in(self):
        with suppress(OSError):
            login = self("security/login", username="admin", password="admin", provider="db")
            self._headers["Authorization"] = f"Bearer {login['access_token']}"
            self._headers["X-CSRFToken"] = self("security/csrf_token/")["result"]
            return True

    def __call__(self, path, **body):
        headers = {"Content-Type": "application/json", **self._headers}
        request = Request(self._url + path, json.dumps(body).encode() if body else None, headers)
        with self._opener.open(request, timeout=PATIENCE_S) as response:
            return json.load(response)


@contextmanager
def superset(folder):
    environment = os.environ | {
        "PYTHONPATH": str(outside.SUPERSET.need()),
        "PYTHONDONTWRITEBYTECODE": "",  # Otherwise each of its four starts compiles it again.
        "SUPERSET_HOME": str(folder),
        "SUPERSET_SECRET_KEY": "only for this test " * 3,
    }
    person = "--username admin --password admin --firstname A --lastname B --email a@example.org"
    for step in ("db upgrade", f"fab create-admin {person}", "init"):
        subprocess.run([*SUPERSET, *step.split()], env=environment, cwd=folder, check=True)
    port = free_port()
    command = [*SUPERSET, "run", "--host=127.0.0.1", f"--port={port}"]
    with subprocess.Popen(command, env=environment, cwd=folder) as server:
        try:
            api = Api(port)
            eventually(api.log_in)
            yield api
        finally:
            server.kill()


def revenue_by_day_and_country(api, dataset):
    """The data of a chart with the recipe's axis, metric and dimension."""
    day = {"columnType": "BASE_AXIS", "sqlExpression": "time", "label": "day", "timeGrain": "P1D"}
    metric = re.search(r"`(SUM\(\w+\))`", RECIPE)[1]
    query = {
        "columns": [day, "country"],
        "metrics": [{"expressionType": "SQL", "sqlExpression": metric, "label": "revenue"}],
    }
    chart = api("chart/data", datasource={"id": dataset, "type": "table"}, queries=[query])
    rows = chart["result"][0]["data"]
    return {(row["day"] // DAY_MS, row["country"]): row["revenue"] for row in rows}


def test_a_chart_follows_the_topic_and_counts_no_record_twice(tmp_path):
    with Broker() as broker, Postgres() as postgres, superset(tmp_path) as api:
        postgres.create("figures")
        broker.create_topic("sales", configs={"retention.ms": "-1"})
        recipe = RECIPE.replace("//localhost/", f"//127.0.0.1:{postgres.port}/")
        recipe = recipe.replace("@localhost/", f"@127.0.0.1:{postgres.port}/")
        (tmp_path / "figures.yaml").write_text(re.search(r"```yaml\n([^`]*)", recipe)[1], "utf-8")
        command = re.search(r"`barnabas connect (run .*?)`", recipe)[1].split()
        settings = {"bootstrap.servers": broker.bootstrap_servers}

        def sell(*sales):
            with Producer(settings, value_serializer=Json()) as producer:
                for days, country, amount in sales:
                    sale = {"country": country, "amount": amount}
                    producer.send("sales", sale, timestamp_ms=NOON_MS + days * DAY_MS)
            options = "-b", broker.bootstrap_servers, "--until-idle=3", "--no-rest"
            done = barnabas(tmp_path, *command, *options)
            assert done.returncode == 0, done.stderr

        sell((0, "NZ", 12.5), (0, "NZ", 7.5), (0, "NO", 3.0))
        uri = re.search(r"`(postgresql://.*?)`", recipe)[1]
        database = api("database/", database_name="figures", sqlalchemy_uri=uri)["id"]
        dataset = api("dataset/", database=database, schema="public", table_name="sales")["id"]
        first_day = {(20_000, "NZ"): 20, (20_000, "NO"): 3}
        assert revenue_by_day_and_country(api, dataset) == first_day

        # The sink gets the first records again, as after a crash.
        with Admin(settings) as admin:
            admin.alter_consumer_group_offsets("connect-figures", {("sales", 0): 0})
        sell((1, "NZ", 1.5))
        assert revenue_by_day_and_country(api, dataset) == first_day | {(20_001, "NZ"): 1.5}
