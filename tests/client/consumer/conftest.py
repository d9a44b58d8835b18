"""What the tests of this folder share."""

import re

import pytest

from tests.support.served import Served


@pytest.fixture
def topic(node: Served, request: pytest.FixtureRequest) -> str:
    """A topic of the test's own, with four partitions."""
    name = re.sub(r"[^\w.-]", "-", request.node.name)[-90:]
    node.create_topic(name, 4)
    return str(name)
