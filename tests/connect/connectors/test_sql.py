"""The SQL connectors on SQLite. test_databases.py runs the same checks on the servers."""

import pytest

from barnabas.connect import ConfigError
from barnabas.connect.testing import SinkHarness, SourceHarness
from tests.connect.connectors.sql_checks import CHECKS, sql


@pytest.mark.parametrize("check", CHECKS)
def test_the_connector_checks_pass_on_sqlite(check, tmp_path):
    check(f"jdbc:sqlite:{tmp_path}/test.db")


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("jdbc:sqlite:{}/../other.db", "outside the allowed folders"),
        ("jdbc:postgresql://localhost/db?sslkey={}/../key", "outside the allowed folders"),
        ("jdbc:mysql://localhost/db?local_infile=1", "local_infile is not supported"),
        ("jdbc:h2:mem:", "is not a URL of postgresql"),
    ],
)
def test_a_url_reaches_no_file_outside_the_allowed_folders(tmp_path, url, message):
    with pytest.raises(ConfigError, match=message):
        SinkHarness(
            "JdbcSink",
            {"connection.url": url.format(tmp_path)},
            worker={"connector.allowed.paths": tmp_path},
        )


def test_tables_are_divided_among_tasks_and_a_mistyped_name_gets_a_suggestion(tmp_path):
    url = f"sqlite:///{tmp_path}/test.db"
    sql(url, *(f"CREATE TABLE {name} (id INTEGER)" for name in ("orders", "people", "items")))
    config = {"connection.url": url, "mode": "bulk", "tasks.max": 2}
    tasks = SourceHarness("JdbcSource", config).task_configs
    assert [each["tables"] for each in tasks] == ['["items", "people"]', '["orders"]']
    with pytest.raises(ConfigError, match="Did you mean 'orders'"):
        SourceHarness("JdbcSource", config | {"table.whitelist": "order"})
