"""After each kind of `ALTER TABLE`, SQL has the values that the database had, with every converter."""

import pytest

from tests.compare.running import TREE, Scenario, observe
from tests.connect.connectors.sql_sinks import SERVERS

pytestmark = [pytest.mark.interop, pytest.mark.release, pytest.mark.timeout(1200)]


@pytest.mark.parametrize("kind", ["postgres", "mariadb"])
def test_no_column_differs_from_the_database(kind, seed):
    with SERVERS[kind]() as server:
        (seen,) = observe(Scenario("capture.altered_tables", kind), seed, server, [TREE])
    suffix = "/columns unlike the database's"
    assert any(name.endswith(suffix) for name in seen["right"])
    assert {name: seen["result"][name] for name in seen["wrong"] if name.endswith(suffix)} == {}
