"""What a Barnabas broker reports about its connections and groups, as JSON in tagged fields.

Apache Kafka skips the requests' tags, and responds without them.
"""

from typing import Final, NamedTuple

from msgspec import Struct

#: In DescribeLogDirs, which needs Describe on the cluster. The request has a list of client ids, or
#: null for all. The response has `Connections`.
CONNECTIONS: Final = 16_310
#: In DescribeGroups. It is empty in the request. The response's group has a `GroupActivity`.
GROUP_ACTIVITY: Final = 16_311


class ClientConnection(Struct, frozen=True):
    """An open connection. The bytes are those of its requests and responses, without TLS."""

    broker: int
    listener: str
    host: str
    port: int
    user: str
    client: str
    age_ms: int
    bytes_in: int
    bytes_out: int
    quota: str | None = None
    """The quota that has delayed it in the last few seconds, such as `consumer_byte_rate`."""


class Connections(Struct):
    """A broker's connections. If it has very many, those with the least traffic are `omitted`."""

    listed: list[ClientConnection]
    omitted: int


class Rebalance(NamedTuple):
    """A past rebalance, with the number of members that it left."""

    ago_ms: int
    members: int


class GroupActivity(Struct):
    """A group's recent past. `commits` has the time of the last commit, by topic and partition."""

    now_ms: int
    commits: dict[str, dict[int, int]]
    rebalances: list[Rebalance]
