"""What Testcontainers' Kafka modules expect of an image. Pure.

A module starts a shell, copies in a script that calls Apache's or Confluent's start scripts, and
waits for a line of Kafka's log. Some modes first start ZooKeeper in the background, where its
failure ends nothing. So that script leaves a file, and the node refuses to wait for ZooKeeper.
"""

from typing import Final

from barnabas.container.images.image import Container, refusal
from barnabas.wire.addresses import is_loopback

#: One log line with each phrase that a module waits for. Its argument is the node's id.
READY: Final = (
    "ready; for tools that wait for Kafka's log: [KafkaServer id=%d] started, "
    "Transitioning from RECOVERY to RUNNING, Kafka Server started"
)
NO_ZOOKEEPER_FILE: Final = "/dev/shm/barnabas-no-zookeeper"
_ADVICE: Final = (
    "With Testcontainers, tag the image barnabas:7.0.0, and use KafkaContainer with "
    ".with_kraft() in Python or .withKraft() in Java."
)
_REFUSE: Final = f'echo "Barnabas has no ${{0##*/}}. {_ADVICE}" >&2\nexit 1'
FOLDER: Final = "/var/lib/redpanda"  # Python's RedpandaContainer copies its script here.
SCRIPTS: Final = {
    "/usr/bin/rpk": _REFUSE,
    # This shadows the launcher in /usr/bin. A bash script writes the file before the node starts,
    # whereas Python would be too slow.
    "/usr/local/bin/zookeeper-server-start": f": > {NO_ZOOKEEPER_FILE}\n{_REFUSE}",
}


def check_zookeeper(connect: str, container: Container) -> None:
    """Raise `Failure` if `connect` names the ZooKeeper that this container has failed to start."""
    if container.exists(NO_ZOOKEEPER_FILE) and is_loopback(connect.partition(":")[0]):
        raise refusal(
            "The container's command starts ZooKeeper, which this image does not have.",
            f"Use KRaft, or a ZooKeeper in another container. {_ADVICE}",
        )
