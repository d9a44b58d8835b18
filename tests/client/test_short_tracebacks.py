"""What a program that blocks shows of our errors."""

import logging
import socket
import traceback

import pytest

from barnabas.client.errors import CannotConnect
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode, KafkaError


@pytest.mark.parametrize("client", [Admin, Consumer, Producer])
def test_an_unreachable_cluster_is_reported_without_our_frames(client: type) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(CannotConnect, match="refused") as caught:
            client(bootstrap_servers=f"127.0.0.1:{closed.getsockname()[1]}")
    shown = traceback.extract_tb(caught.value.__traceback__)
    assert [frame.name for frame in shown][1:] == ["__init__"]


def test_a_failure_is_reported_once(caplog: pytest.LogCaptureFixture) -> None:
    """By the result to who asks for it, else by a warning."""
    with Broker() as broker, Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        broker.create_topic("t")
        with caplog.at_level(logging.WARNING):
            broker.faults.fail("Produce", ErrorCode.INVALID_RECORD, times=2)
            with pytest.raises(KafkaError):
                producer.send("t", b"asked").result()
            assert caplog.messages == []
            producer.send("t", b"not asked")
            with pytest.raises(Exception, match="not delivered"):
                producer.flush()
            assert len(caplog.messages) == 1
