"""Which cases of a test run in CI, and which only in `make release-test`. This is also a plugin."""

import pytest

BROKER_FIXTURES = ("served", "node", "bootstrap", "address", "broker")
"""The fixtures that give a test our node, or Apache Kafka with the parameter "kafka"."""


def in_release(*cases):
    """Cases of one parameter that CI leaves out. Other cases of the test must stay in CI."""
    return [pytest.param(case, marks=pytest.mark.release) for case in cases]


def runs_on_kafka(item):
    """Whether this is the case on Apache Kafka of a test that runs on either broker."""
    given = item.callspec.params if hasattr(item, "callspec") else {}
    return any(given.get(name) == "kafka" for name in BROKER_FIXTURES)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Most tests of our libraries do not depend on the broker, so only the soak repeats them."""
    for item in items:
        if runs_on_kafka(item) and not item.get_closest_marker("depends_on_broker"):
            item.add_marker(pytest.mark.release)
