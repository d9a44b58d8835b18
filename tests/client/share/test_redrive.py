"""A re-drive that fails for some letters does not repeat the others."""

import pytest

from barnabas.admin import NewTopic
from barnabas.sync import Producer
from tests.support.node import Shell
from tests.support.served import Served
from tests.support.topics import create_topics

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("cause", ["size", "name"])
def test_dead_letters_redriven_together_with_a_refused_one_are_marked_as_sent(
    served: Served, cause: str
) -> None:
    good, small, dlq = (f"partly-redriven-{cause}.{each}" for each in ("good", "small", "dlq"))
    tight = NewTopic(small, 1, 1, configs={"max.message.bytes": "20"})
    create_topics(served.bootstrap_servers, [NewTopic(good, 1, 1), NewTopic(dlq, 1, 1), tight])
    origins = [small, good] if cause == "size" else [good, "not a topic"]
    with Producer(bootstrap_servers=served.bootstrap_servers) as producer:
        for origin in origins:
            producer.send(dlq, b"job", headers=[("__dlq.errors.topic", origin.encode())])
    sh = Shell(served.bootstrap_servers)
    sh.fail("dlq", "redrive", dlq, "--execute")
    waiting = [each["reason"]["topic"] for each in sh.json("dlq", "list", dlq)]
    assert waiting == [each for each in origins if each != good]
