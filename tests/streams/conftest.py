"""What the tests of this folder share."""

import pytest

from barnabas.testing import Broker
from tests.support.served import EITHER, FAST


@pytest.fixture(scope="module", params=EITHER)
def node(request):
    """The test broker, and then Apache Kafka."""
    if request.param == "kafka":
        yield request.getfixturevalue("apache_kafka")
        return
    with Broker(FAST) as broker:
        yield broker
