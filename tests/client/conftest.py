"""What the tests of this folder share."""

import pytest

from tests.support.served import Served


@pytest.fixture(scope="module")
def node(served: Served) -> Served:
    """What our client talks to; a file that wants another node says so."""
    return served
