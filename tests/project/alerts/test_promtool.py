"""Prometheus' own tool reads the rules, the dashboard's queries and a node's metrics."""

import re
import shutil
import subprocess

import pytest
import yaml

from tests.interop import outside
from tests.project.alerts.files import DASHBOARD, PROMETHEUS, RULES, TARGETS
from tests.project.alerts.node import busy_node

pytestmark = pytest.mark.interop

#: Advice on naming that Kafka's names do not follow. Dashboards for Kafka expect those names.
KAFKAS_NAMES = re.compile(
    r"kafka_\w+ (.* should (not )?have \"_(total|count)\" suffix"
    r"|metric names should not contain abbreviated units)"
    r"|\w+ label names should be written in 'snake_case' not 'camelCase'"
)


@pytest.fixture(scope="module")
def promtool():
    program = shutil.which("promtool") or outside.PROMTOOL.need() / "usr/bin/promtool"

    def run(*arguments, text="", codes=(0,)):
        command = [program, *map(str, arguments)]
        done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
        assert done.returncode in codes, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def test_the_example_and_the_rules_load(promtool):
    assert f"{len(RULES)} rules found" in promtool("check", "rules", PROMETHEUS / "rules.yml")
    assert "1 rule files found" in promtool("check", "config", PROMETHEUS / "prometheus.yml")


@pytest.mark.release
def test_each_alert_fires_and_is_quiet_when_it_should(promtool):
    assert "SUCCESS" in promtool("test", "rules", PROMETHEUS / "rules.test.yml")


def test_every_query_of_the_dashboard_parses(promtool, tmp_path):
    queries = [target["expr"].replace("$__rate_interval", "1m") for target in TARGETS]
    for variable in DASHBOARD["templating"]["list"][1:]:
        queries.append(re.fullmatch(r"label_values\((.*), \w+\)", variable["query"])[1])
    rules = [{"record": f"query:{at}", "expr": query} for at, query in enumerate(queries)]
    (tmp_path / "q.yml").write_text(yaml.safe_dump({"groups": [{"name": "q", "rules": rules}]}))
    assert f"{len(rules)} rules found" in promtool("check", "rules", tmp_path / "q.yml")


def test_a_nodes_metrics_parse_and_only_kafkas_names_get_advice(promtool, tmp_path):
    with busy_node(tmp_path) as (_, text):
        advice = promtool("check", "metrics", text=text, codes=(0, 3))  # 1: it does not parse
    assert [line for line in advice.splitlines() if not KAFKAS_NAMES.fullmatch(line)] == []
