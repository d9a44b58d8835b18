"""The table of APIs: keys, names, versions and listeners of Apache Kafka 4.4.0.

Only stable versions are listed (`unstable.api.versions.enable=false`). The last row is Barnabas's.
"""

import re
from functools import cached_property
from importlib import import_module
from typing import Final, cast

from barnabas.wire.message import NEVER, Message


class Api:
    """One API of the Kafka protocol, with its versions and how a node treats it.

    Attributes:
        min_version, max_version: The range of versions that are accepted.
        advertised_min: The lowest version that a broker lists in ApiVersions. It differs from
            `min_version` only for Produce, because librdkafka turns features off if version 0 is
            not listed (KAFKA-18659).
        flexible: The first flexible version.
        forwarded: A broker forwards the request to the active controller.
        internal: Kafka marks it as a request between nodes. That implies no permission: most such
            handlers check ClusterAction, but admin clients send DescribeQuorum and UpdateFeatures.
        read_only: Its handler may be aborted, run again, or skipped if the client has left. Any
            side effect is safe to repeat, as when FindCoordinator creates an internal topic.
        own: Kafka does not have it. Its messages are in the module of `wire/` with its name.
    """

    def __init__(
        self,
        key: int,
        name: str,
        min_version: int,
        max_version: int,
        flexible: int,
        *,
        on_broker: bool = False,
        on_controller: bool = False,
        forwarded: bool = False,
        internal: bool = False,
        read_only: bool = False,
        own: bool = False,
        advertised_min: int | None = None,
    ) -> None:
        self.key = key
        self.name = name
        self.min_version = min_version
        self.max_version = max_version
        self.flexible = flexible
        self.on_broker = on_broker
        self.on_controller = on_controller
        self.forwarded = forwarded
        self.internal = internal
        self.read_only = read_only
        self.own = own
        self.advertised_min = min_version if advertised_min is None else advertised_min

    def __repr__(self) -> str:
        return f"Api({self.key}, {self.name!r}, {self.min_version}-{self.max_version})"

    @cached_property  # the message's module is imported at the first use
    def request(self) -> type[Message]:
        """The class of its requests."""
        return self._load(f"{self.name}Request")

    @cached_property  # the message's module is imported at the first use
    def response(self) -> type[Message]:
        """The class of its responses."""
        return self._load(f"{self.name}Response")

    def _load(self, name: str) -> type[Message]:
        module = module_name(self.name) if self.own else f"messages.{module_name(name)}"
        return cast("type[Message]", getattr(import_module(f"barnabas.wire.{module}"), name))

    def accepts(self, version: int) -> bool:
        """Whether requests of `version` are supported."""
        return self.min_version <= version <= self.max_version

    def request_header_version(self, version: int) -> int:
        """Version of the request header: 2 for flexible versions, else 1."""
        return 2 if version >= self.flexible else 1

    def response_header_version(self, version: int) -> int:
        """Version of the response header: 1 for flexible versions, else 0.

        It is always 0 for ApiVersions, because the client doesn't know yet which versions the
        broker supports (KIP-511).
        """
        return 1 if version >= self.flexible and self.key != API_VERSIONS else 0


def module_name(name: str) -> str:
    """The module of the message class `name`: "FetchRequest" is in `fetch_request`."""
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()


API_VERSIONS: Final = 18

# fmt: off
_TABLE: Final = (
    Api(0, "Produce", 3, 13, 9, on_broker=True, advertised_min=0),
    Api(1, "Fetch", 4, 18, 12, on_broker=True, on_controller=True),
    Api(2, "ListOffsets", 1, 11, 6, on_broker=True, read_only=True),
    Api(3, "Metadata", 0, 13, 9, on_broker=True),
    Api(8, "OffsetCommit", 2, 10, 8, on_broker=True),
    Api(9, "OffsetFetch", 1, 10, 6, on_broker=True, read_only=True),
    Api(10, "FindCoordinator", 0, 6, 3, on_broker=True, read_only=True),
    Api(11, "JoinGroup", 0, 9, 6, on_broker=True),
    Api(12, "Heartbeat", 0, 4, 4, on_broker=True),
    Api(13, "LeaveGroup", 0, 5, 4, on_broker=True),
    Api(14, "SyncGroup", 0, 5, 4, on_broker=True),
    Api(15, "DescribeGroups", 0, 6, 5, on_broker=True, read_only=True),
    Api(16, "ListGroups", 0, 5, 3, on_broker=True, read_only=True),
    Api(17, "SaslHandshake", 0, 1, NEVER, on_broker=True, on_controller=True),
    Api(18, "ApiVersions", 0, 5, 3, on_broker=True, on_controller=True),
    Api(19, "CreateTopics", 2, 7, 5, on_broker=True, on_controller=True, forwarded=True),
    Api(20, "DeleteTopics", 1, 6, 4, on_broker=True, on_controller=True, forwarded=True),
    Api(21, "DeleteRecords", 0, 2, 2, on_broker=True),
    Api(22, "InitProducerId", 0, 5, 2, on_broker=True),
    Api(23, "OffsetForLeaderEpoch", 2, 4, 4, on_broker=True, read_only=True),
    Api(24, "AddPartitionsToTxn", 0, 5, 3, on_broker=True),
    Api(25, "AddOffsetsToTxn", 0, 4, 3, on_broker=True),
    Api(26, "EndTxn", 0, 5, 3, on_broker=True),
    Api(27, "WriteTxnMarkers", 1, 2, 1, on_broker=True, internal=True),
    Api(28, "TxnOffsetCommit", 0, 6, 3, on_broker=True),
    Api(29, "DescribeAcls", 1, 3, 2, on_broker=True, on_controller=True, read_only=True),
    Api(30, "CreateAcls", 1, 3, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(31, "DeleteAcls", 1, 3, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(32, "DescribeConfigs", 1, 4, 4, on_broker=True, on_controller=True, read_only=True),
    Api(33, "AlterConfigs", 0, 2, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(34, "AlterReplicaLogDirs", 1, 2, 2, on_broker=True),
    Api(35, "DescribeLogDirs", 1, 5, 2, on_broker=True, read_only=True),
    Api(36, "SaslAuthenticate", 0, 2, 2, on_broker=True, on_controller=True),
    Api(37, "CreatePartitions", 0, 3, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(38, "CreateDelegationToken", 1, 3, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(39, "RenewDelegationToken", 1, 2, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(40, "ExpireDelegationToken", 1, 2, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(41, "DescribeDelegationToken", 1, 3, 2, on_broker=True, on_controller=True, read_only=True),
    Api(42, "DeleteGroups", 0, 3, 2, on_broker=True),
    Api(43, "ElectLeaders", 0, 2, 2, on_broker=True, on_controller=True, forwarded=True),
    Api(44, "IncrementalAlterConfigs", 0, 1, 1, on_broker=True, on_controller=True, forwarded=True),
    Api(45, "AlterPartitionReassignments", 0, 1, 0, on_broker=True, on_controller=True, forwarded=True),
    Api(46, "ListPartitionReassignments", 0, 0, 0, on_broker=True, on_controller=True, forwarded=True, read_only=True),
    Api(47, "OffsetDelete", 0, 0, NEVER, on_broker=True),
    Api(48, "DescribeClientQuotas", 0, 1, 1, on_broker=True, read_only=True),
    Api(49, "AlterClientQuotas", 0, 1, 1, on_broker=True, on_controller=True, forwarded=True),
    Api(50, "DescribeUserScramCredentials", 0, 0, 0, on_broker=True, on_controller=True, read_only=True),
    Api(51, "AlterUserScramCredentials", 0, 0, 0, on_broker=True, on_controller=True, forwarded=True),
    Api(52, "Vote", 0, 2, 0, on_controller=True, internal=True),
    Api(53, "BeginQuorumEpoch", 0, 1, 1, on_controller=True, internal=True),
    Api(54, "EndQuorumEpoch", 0, 1, 1, on_controller=True, internal=True),
    Api(55, "DescribeQuorum", 0, 2, 0, on_broker=True, on_controller=True, forwarded=True, internal=True, read_only=True),
    Api(56, "AlterPartition", 2, 3, 0, on_controller=True, internal=True),
    Api(57, "UpdateFeatures", 0, 2, 0, on_broker=True, on_controller=True, forwarded=True, internal=True),
    Api(58, "Envelope", 0, 0, 0, on_controller=True, internal=True),
    Api(59, "FetchSnapshot", 0, 1, 0, on_controller=True),
    Api(60, "DescribeCluster", 0, 2, 0, on_broker=True, on_controller=True, read_only=True),
    Api(61, "DescribeProducers", 0, 0, 0, on_broker=True, read_only=True),
    Api(62, "BrokerRegistration", 0, 4, 0, on_controller=True, internal=True),
    Api(63, "BrokerHeartbeat", 0, 2, 0, on_controller=True, internal=True),
    Api(64, "UnregisterBroker", 0, 0, 0, on_broker=True, on_controller=True, forwarded=True),
    Api(65, "DescribeTransactions", 0, 0, 0, on_broker=True, read_only=True),
    Api(66, "ListTransactions", 0, 2, 0, on_broker=True, read_only=True),
    Api(67, "AllocateProducerIds", 0, 0, 0, on_controller=True, forwarded=True, internal=True),
    Api(68, "ConsumerGroupHeartbeat", 0, 1, 0, on_broker=True),
    Api(69, "ConsumerGroupDescribe", 0, 1, 0, on_broker=True, read_only=True),
    Api(70, "ControllerRegistration", 0, 0, 0, on_controller=True),
    Api(71, "GetTelemetrySubscriptions", 0, 0, 0, on_broker=True),
    Api(72, "PushTelemetry", 0, 0, 0, on_broker=True),
    Api(73, "AssignReplicasToDirs", 0, 0, 0, on_controller=True),
    Api(74, "ListConfigResources", 0, 1, 0, on_broker=True, read_only=True),
    Api(75, "DescribeTopicPartitions", 0, 0, 0, on_broker=True, read_only=True),
    Api(76, "ShareGroupHeartbeat", 1, 1, 0, on_broker=True),
    Api(77, "ShareGroupDescribe", 1, 1, 0, on_broker=True, read_only=True),
    Api(78, "ShareFetch", 1, 2, 0, on_broker=True),
    Api(79, "ShareAcknowledge", 1, 2, 0, on_broker=True),
    Api(80, "AddRaftVoter", 0, 1, 0, on_broker=True, on_controller=True, forwarded=True),
    Api(81, "RemoveRaftVoter", 0, 0, 0, on_broker=True, on_controller=True, forwarded=True),
    Api(82, "UpdateRaftVoter", 0, 0, 0, on_controller=True),
    Api(83, "InitializeShareGroupState", 0, 0, 0, on_broker=True, internal=True),
    Api(84, "ReadShareGroupState", 0, 0, 0, on_broker=True, internal=True),
    Api(85, "WriteShareGroupState", 0, 1, 0, on_broker=True, internal=True),
    Api(86, "DeleteShareGroupState", 0, 0, 0, on_broker=True, internal=True),
    Api(87, "ReadShareGroupStateSummary", 0, 1, 0, on_broker=True, internal=True),
    Api(88, "StreamsGroupHeartbeat", 0, 1, 0, on_broker=True),
    Api(89, "StreamsGroupDescribe", 0, 1, 0, on_broker=True, read_only=True),
    Api(90, "DescribeShareGroupOffsets", 0, 1, 0, on_broker=True, read_only=True),
    Api(91, "AlterShareGroupOffsets", 0, 0, 0, on_broker=True),
    Api(92, "DeleteShareGroupOffsets", 0, 0, 0, on_broker=True),
    Api(93, "StreamsGroupTopologyDescriptionUpdate", 0, 0, 0, on_broker=True),
    Api(94, "UnregisterController", 0, 0, 0, on_broker=True, on_controller=True, forwarded=True),
    Api(16_000, "Events", 0, 1, 0, on_broker=True, own=True),
)
# fmt: on

API: Final[dict[int, Api]] = {api.key: api for api in _TABLE}
"""Every API, by its key. Never modify it."""


def keys(*names: str) -> frozenset[int]:
    """The keys of the named APIs."""
    by_name = {api.name: api.key for api in _TABLE}
    return frozenset(by_name[name] for name in names)
