"""One broker and one standalone worker for the tests of this folder."""

import pytest

from barnabas.testing import Broker
from tests.connect.workers import LocalWorker


@pytest.fixture(scope="session")
def address():
    settings = {"group.initial.rebalance.delay.ms": 0, "group.min.session.timeout.ms": 1000}
    with Broker(settings) as broker:
        yield broker.bootstrap_servers


@pytest.fixture
def standalone(address, tmp_path):
    """Makes a standalone worker: `with standalone(settings, plugins) as worker`."""

    def make(settings=None, plugins=()):
        offsets = {"offset.storage.file.filename": tmp_path / "offsets"}
        return LocalWorker(address, offsets | (settings or {}), plugins)

    return make
