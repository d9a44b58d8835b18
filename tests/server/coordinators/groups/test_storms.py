"""Storms of rebalances: members of three clients come, leave and are killed, under load."""

import random
import time
from collections.abc import Mapping

import pytest

from tests.interop.kafka import Node
from tests.interop.members import QUICK_GROUPS, Group, Member
from tests.interop.programs import NAMED

pytestmark = pytest.mark.interop

CREW = ("barnabas", "confluent", "java", "barnabas-sync", "confluent", "java", "barnabas", "java")
PROTOCOLS = (("classic", "cooperative-sticky"), ("consumer", "uniform"))
MOST_AT_ONCE = 3
LULL_SECONDS = 3.0
"""Eight clients start side by side, some of them JVMs."""


@pytest.fixture(scope="module")
def node_settings() -> Mapping[str, str]:
    """Members that are killed are missed soon.

    librdkafka waits for the answer to a KIP-848 heartbeat for one interval, and never learns what a
    later one said: then it keeps what others wait for. So intervals are long enough for a busy machine.
    """
    return {
        **QUICK_GROUPS,
        "group.consumer.session.timeout.ms": "10000",
        "group.consumer.heartbeat.interval.ms": "2000",
    }


@pytest.mark.release
@pytest.mark.parametrize(("protocol", "assignor"), PROTOCOLS)
@pytest.mark.parametrize(
    ("broker", "size", "seconds"),
    [
        ("barnabas", len(CREW), 30),
        ("kafka", len(CREW), 30),
    ],
    indirect=["broker"],
)
def test_no_record_is_lost_and_no_partition_owned_twice_in_a_rebalance_storm(
    broker: Node, size: int, seconds: int, protocol: str, assignor: str, seed: int
) -> None:
    chance = random.Random(f"{seed}-{protocol}")
    with Group(broker, f"storm-{protocol}-{seconds}") as group:

        def join(name: str) -> Member:
            return group.join(NAMED[name], assignor, protocol=protocol)

        crew = [(name, join(name)) for name in CREW[:size]]
        group.shared_by(*(member for _, member in crew))
        began = time.monotonic()
        while time.monotonic() - began < seconds:
            for _ in range(chance.randint(1, MOST_AT_ONCE)):
                name, member = crew.pop(chance.randrange(len(crew)))
                chance.choice((member.go, member.kill))()
                crew.append((name, join(name)))
            time.sleep(chance.uniform(0.0, LULL_SECONDS))
            group.arrived(*(member for _, member in crew), but=MOST_AT_ONCE)
        group.shared_by(*(member for _, member in crew))
        group.finish()
        group.check_history()
        print(f"\n{broker.name}, {protocol}: {group.figures()}")
