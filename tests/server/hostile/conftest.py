"""One node for all hostile tests that need a real process."""

from collections.abc import Iterator

import pytest

from tests.server.hostile.served import first_requests
from tests.server.hostile.target import MEBIBYTE, Target

KEPT_MAX = 96 * MEBIBYTE


@pytest.fixture(scope="session")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    """A node that has answered each version of each API once, so that its codecs are compiled.

    What some two hundred attacks leave behind together is bounded, too: groups, ids and topics
    within their own bounds, and memory between them that cannot be given back.
    """
    settings = {
        "barnabas.ack.mode": "page-cache",
        "socket.listen.backlog.size": "1000",
        "group.initial.rebalance.delay.ms": "0",
        "barnabas.slow.request.ms": "-1",  # how busy the machine is does not matter here
    }
    node = Target(tmp_path_factory.mktemp("hostile"), settings)
    with node:
        node.make_topic("honest")
        node.honest()
        for request in first_requests():
            with node.connect() as client:
                client.outcome(request)
        before = node.resident_bytes()
        yield node
        node.settle()
        kept = node.resident_bytes() - before
        assert kept <= KEPT_MAX, f"{kept / MEBIBYTE:.1f} MiB are kept"
