"""The one way for a test to get a topic that is ready for use, on our nodes and on Apache Kafka.

Kafka's controller confirms a new topic before the brokers have heard of it. Each broker then learns
the topic with its configs, and only after that opens the partitions that it leads. A test that goes
on earlier meets "unknown topic" or "not leader" now and then.
"""

import socket
import struct
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial

from barnabas.admin import AdminError, NewTopic, OffsetSpec
from barnabas.sync import Admin
from tests.support.waiting import PATIENCE_S, eventually


def create_topic(
    address: str,
    name: str,
    partitions: int = 1,
    *,
    replicas: int = 1,
    configs: Mapping[str, str] | None = None,
) -> None:
    """Create a topic through a plaintext listener, and wait until it is ready."""
    create_topics(address, [NewTopic(name, partitions, replicas, configs or {})])


def create_topics(address: str, topics: Iterable[NewTopic]) -> None:
    """Create topics in one request, and wait until they are ready. Raises `AdminError`."""
    topics = list(topics)
    with Admin(bootstrap_servers=address, default_api_timeout_ms=PATIENCE_S * 1000) as admin:
        admin.create_topics(topics)
        _wait(admin, [topic.name for topic in topics])


def wait_for_topics(address: str, *names: str) -> None:
    """Wait until topics are ready that the test has created in a way of its own."""
    with Admin(bootstrap_servers=address) as admin:
        _wait(admin, list(names))


def _wait(admin: Admin, names: list[str]) -> None:
    for broker in admin.describe_cluster().brokers:
        eventually(partial(_lists, broker.host, broker.port, names), f"{names} on {broker}")

    def led() -> object:
        described = admin.describe_topics(names)
        ends = {
            (n, p): OffsetSpec.LATEST for n in names for p in range(len(described[n].partitions))
        }
        return admin.list_offsets(ends)

    eventually(led, f"the leaders of {names}", ignoring=AdminError)


def _lists(host: str, port: int, names: list[str]) -> bool:
    """Whether this very broker lists the topics. An `Admin` would ask any of them."""
    # Metadata v1 for all topics. In the response, each topic's name follows its error code.
    request = struct.pack(">ihhihi", 14, 3, 1, 1, -1, -1)
    with (
        suppress(ConnectionError),  # A broker that the test has killed stays listed for a while.
        socket.create_connection((host, port), PATIENCE_S) as connection,
        connection.makefile("rb") as stream,
    ):
        connection.sendall(request)
        response = stream.read(int.from_bytes(stream.read(4)))
        return all(struct.pack(">hh", 0, len(name)) + name.encode() in response for name in names)
    return True
