"""The node is the unit of failure: copies of a partition count once for each node.

A node may run several brokers, which share its disks. Its *first broker* has the node's id and its
vote. Each *extra broker* names the node in its registration. Nothing is inferred from addresses or
hardware, so a broker that names no node is a node of its own.

Two replicas of a partition share a node only while a reassignment replaces one by the other. Neither
its completion nor its cancellation may leave both.

Apache Kafka and releases up to 0.3.0 do not know this rule. The controller's `node_rules.py` keeps
them and extra brokers out of one cluster.
"""

import re
from collections.abc import Collection, Iterable
from typing import Final

from barnabas import __version__

#: Marks an incarnation id whose next three bytes are a release number.
_RELEASE_MARK: Final = b"\xba\x12\xab\xa5\x01"
#: With an id appended, the folder of one of the node's extra brokers. Apache Kafka and releases up to
#: 0.3 refuse to start with it, so they cannot serve a part of the node's partitions by mistake.
BROKER_DIR: Final = "broker."
NO_STORES: Final = "it runs Apache Kafka or a release before 0.7, which have no event stores"


class Nodes(dict[int, int]):
    """Maps each extra broker to its node. It is empty if every node runs one broker."""

    @property
    def unit(self) -> str:
        """What a message calls the things that `count` counts."""
        return "node" if self else "broker"

    def of(self, broker: int) -> int:
        """The id of a broker's node."""
        return self.get(broker, broker)

    def count(self, brokers: Collection[int]) -> int:
        """The number of nodes that these distinct brokers are on."""
        return len({self.of(each) for each in brokers}) if self else len(brokers)

    def brokers_of(self, node: int) -> list[int]:
        """The ids of a node's brokers in ascending order, but with the first broker first."""
        return [node, *sorted(broker for broker, its in self.items() if its == node)]

    def lane(self, broker: int) -> int:
        """A broker's position in its node, from 0.

        Placement prefers to keep a partition's replicas in one lane. A broker then replicates with
        one broker of each other node, in fewer and fuller requests.
        """
        return self.brokers_of(self.of(broker)).index(broker)

    def surplus(self, replicas: Iterable[int]) -> list[int]:
        """The replicas that are on the same node as an earlier one."""
        first: dict[int, int] = {}
        return [r for r in replicas if first.setdefault(self.of(r), r) != r] if self else []


def incarnation_id(random: bytes) -> bytes:
    """Make a process's incarnation id from 16 random bytes. Half of it states this release.

    Every controller, also Kafka's, stores this id in the registrations of brokers and controllers.
    So the release is known even of a node that is down, and the records need no new field.
    """
    return _RELEASE_MARK + bytes(map(int, re.findall(r"\d+", __version__)[:3])) + random[8:]


def release_of(incarnation: bytes) -> str | None:
    """The release in an incarnation id. None means Apache Kafka, or a release up to 0.3.0."""
    return ".".join(map(str, incarnation[5:8])) if incarnation.startswith(_RELEASE_MARK) else None


def serves_stores(release: str | None) -> bool:
    """Whether a broker of this release, as `release_of` gives it, serves event stores."""
    return release is not None and tuple(map(int, release.split("."))) >= (0, 7)
