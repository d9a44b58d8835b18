"""Registered brokers and controllers."""

import struct
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from barnabas.placement.nodes import Nodes
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.features import (
    MV_CONTROLLER_REGISTRATION,
    MV_CORDONED_LOG_DIRS,
    MV_DIRECTORY_ASSIGNMENT,
    NODE_PREFIX,
    LevelRange,
)
from barnabas.server.metadata.image.changes import MapDelta
from barnabas.server.metadata.image.partition import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
)
from barnabas.server.metadata.record_types import (
    BrokerRegistrationChangeRecord,
    NoOpRecord,
    RegisterBrokerRecord,
    RegisterControllerRecord,
    UnregisterBrokerRecord,
)
from barnabas.server.metadata.records.register_broker_record import BrokerEndpoint, BrokerFeature
from barnabas.server.metadata.records.register_controller_record import (
    ControllerEndpoint,
    ControllerFeature,
)
from barnabas.server.metadata.tags import DEPARTED_BROKERS, put_tag

# Values of the fields `fenced` and `in_controlled_shutdown` of BrokerRegistrationChangeRecord.
FENCE = 1
UNFENCE = -1
NO_CHANGE = 0
ENTER_CONTROLLED_SHUTDOWN = 1

_DEPARTED = struct.Struct(">iq")


class Endpoint(NamedTuple):
    """The address of one of a node's listeners. `security_protocol` is Kafka's number for it."""

    name: str
    host: str
    port: int
    security_protocol: int


class BrokerRegistration(NamedTuple):
    """A broker's registration and its current state.

    `cordoned_directories` is None until the broker has reported them.
    """

    id: int
    epoch: int
    incarnation_id: bytes
    endpoints: tuple[Endpoint, ...]
    features: Mapping[str, LevelRange]
    rack: str | None
    fenced: bool
    in_controlled_shutdown: bool
    directories: tuple[bytes, ...]
    cordoned_directories: tuple[bytes, ...] | None
    migrating_zk_broker: bool

    @classmethod
    def from_record(cls, record: RegisterBrokerRecord) -> BrokerRegistration:
        """Build a registration from its record in the log."""
        cordoned = record.cordoned_log_dirs
        return cls(
            record.broker_id,
            record.broker_epoch,
            record.incarnation_id,
            tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points),
            {
                f.name: LevelRange(f.min_supported_version, f.max_supported_version)
                for f in record.features
            },
            record.rack,
            record.fenced,
            record.in_controlled_shutdown,
            tuple(record.log_dirs),
            None if cordoned is None else tuple(cordoned),
            record.is_migrating_zk_broker,
        )

    def record(self, metadata_version: int) -> RegisterBrokerRecord:
        """Convert to a record with the fields that `metadata_version` supports."""
        record = RegisterBrokerRecord(
            broker_id=self.id,
            is_migrating_zk_broker=self.migrating_zk_broker,
            incarnation_id=self.incarnation_id,
            broker_epoch=self.epoch,
            end_points=[
                BrokerEndpoint(
                    name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
                )
                for e in self.endpoints
            ],
            features=[
                BrokerFeature(name=n, min_supported_version=r.min, max_supported_version=r.max)
                for n, r in self.features.items()
            ],
            rack=self.rack,
            fenced=self.fenced,
            in_controlled_shutdown=self.in_controlled_shutdown,
        )
        if metadata_version >= MV_DIRECTORY_ASSIGNMENT:
            record.log_dirs = list(self.directories)
        if metadata_version >= MV_CORDONED_LOG_DIRS and self.cordoned_directories is not None:
            record.cordoned_log_dirs = list(self.cordoned_directories)
        return record

    @property
    def active(self) -> bool:
        """Whether the broker may lead and join an ISR: it is neither fenced nor shutting down."""
        return not self.fenced and not self.in_controlled_shutdown

    @property
    def node(self) -> int:
        """The id of the broker's node. It is the broker's own, unless this is an extra broker."""
        named = (n.removeprefix(NODE_PREFIX) for n in self.features if n.startswith(NODE_PREFIX))
        return next((int(n) for n in named if n.isdecimal() and len(n) <= 10), self.id)

    def endpoint(self, listener: str) -> Endpoint | None:
        """The endpoint of a listener by name."""
        for endpoint in self.endpoints:
            if endpoint.name == listener:
                return endpoint
        return None

    def has_online_directory(self, directory: bytes) -> bool:
        """Whether a replica placed in `directory` is usable (KIP-858).

        A replica whose directory is not known yet counts as online. So do the replicas of a broker
        that registered without directories, as brokers do before metadata.version 17.
        """
        if directory in (DIRECTORY_UNASSIGNED, DIRECTORY_MIGRATING):
            return True
        if directory == DIRECTORY_LOST:
            return False
        return not self.directories or directory in self.directories


class ControllerRegistration(NamedTuple):
    """A controller's registration (KIP-919)."""

    id: int
    incarnation_id: bytes
    zk_migration_ready: bool
    endpoints: tuple[Endpoint, ...]
    features: Mapping[str, LevelRange]

    @classmethod
    def from_record(cls, record: RegisterControllerRecord) -> ControllerRegistration:
        """Build a registration from its record in the log."""
        return cls(
            record.controller_id,
            record.incarnation_id,
            record.zk_migration_ready,
            tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points),
            {
                f.name: LevelRange(f.min_supported_version, f.max_supported_version)
                for f in record.features
            },
        )

    def record(self) -> RegisterControllerRecord:
        """Convert this registration to its record."""
        return RegisterControllerRecord(
            controller_id=self.id,
            incarnation_id=self.incarnation_id,
            zk_migration_ready=self.zk_migration_ready,
            end_points=[
                ControllerEndpoint(
                    name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
                )
                for e in self.endpoints
            ],
            features=[
                ControllerFeature(name=n, min_supported_version=r.min, max_supported_version=r.max)
                for n, r in self.features.items()
            ],
        )


class ClusterImage(NamedTuple):
    """The registrations of all brokers and controllers, by node id."""

    brokers: Mapping[int, BrokerRegistration]
    controllers: Mapping[int, ControllerRegistration]
    nodes: Nodes
    """Which node each broker is on, as the registrations say."""
    departed: Mapping[int, int]
    """The last epoch of each broker that was unregistered, and has not registered again."""

    @classmethod
    def empty(cls) -> ClusterImage:
        """An image without registrations."""
        return cls({}, {}, Nodes(), {})

    def active(self, broker_id: int) -> bool:
        """Whether a broker is registered, unfenced and not shutting down."""
        broker = self.brokers.get(broker_id)
        return broker is not None and broker.active

    def last_epoch(self, broker_id: int) -> int | None:
        """The epoch of a broker's latest registration, even if that has been removed."""
        broker = self.brokers.get(broker_id)
        return self.departed.get(broker_id) if broker is None else broker.epoch

    def records(
        self, metadata_version: int
    ) -> Iterator[RegisterBrokerRecord | RegisterControllerRecord | NoOpRecord]:
        """Yield the records that recreate the registrations, for a snapshot. Brokers come first."""
        for broker in self.brokers.values():
            yield broker.record(metadata_version)
        if metadata_version >= MV_CONTROLLER_REGISTRATION:
            for controller in self.controllers.values():
                yield controller.record()
        if self.departed:
            record, pairs = NoOpRecord(), self.departed.items()
            put_tag(record, DEPARTED_BROKERS, b"".join(_DEPARTED.pack(*each) for each in pairs))
            yield record


class ClusterDelta:
    """Collects the changes that registration records make to a `ClusterImage`."""

    __slots__ = ("brokers", "controllers", "departed")

    def __init__(self, image: ClusterImage) -> None:
        self.brokers: MapDelta[int, BrokerRegistration] = MapDelta(image.brokers)
        self.controllers: MapDelta[int, ControllerRegistration] = MapDelta(image.controllers)
        self.departed = dict(image.departed)

    def register_broker(self, record: RegisterBrokerRecord) -> None:
        """Register a broker, replacing any older registration of its id."""
        self.brokers.put(record.broker_id, BrokerRegistration.from_record(record))
        self.departed.pop(record.broker_id, None)

    def unregister_broker(self, record: UnregisterBrokerRecord) -> None:
        """Remove a broker's registration."""
        self.brokers.remove(record.broker_id)
        self.departed[record.broker_id] = record.broker_epoch

    def restore_departed(self, payload: bytes) -> None:
        """Read the tag `DEPARTED_BROKERS` of a snapshot."""
        self.departed.update(_DEPARTED.iter_unpack(payload))

    def register_controller(self, record: RegisterControllerRecord) -> None:
        """Register a controller, replacing any older registration of its id."""
        registration = ControllerRegistration.from_record(record)
        self.controllers.put(record.controller_id, registration)

    def set_fenced(self, broker_id: int, epoch: int, fenced: bool) -> None:
        """Fence or unfence a broker, for the legacy FenceBrokerRecord and UnfenceBrokerRecord."""
        broker = self._broker(broker_id, epoch)
        self.brokers.put(broker_id, broker._replace(fenced=fenced))

    def change_broker(self, record: BrokerRegistrationChangeRecord) -> None:
        """Apply a record's changes to a broker's fencing, controlled shutdown or directories."""
        broker = self._broker(record.broker_id, record.broker_epoch)
        if record.fenced not in (FENCE, NO_CHANGE, UNFENCE):
            raise MetadataError(f"unknown fencing change {record.fenced}")
        if record.in_controlled_shutdown not in (NO_CHANGE, ENTER_CONTROLLED_SHUTDOWN):
            raise MetadataError(f"unknown shutdown change {record.in_controlled_shutdown}")
        if record.fenced != NO_CHANGE:
            broker = broker._replace(fenced=record.fenced == FENCE)
        if record.in_controlled_shutdown == ENTER_CONTROLLED_SHUTDOWN:
            broker = broker._replace(in_controlled_shutdown=True)
        if record.log_dirs:
            broker = broker._replace(directories=tuple(record.log_dirs))
        if record.cordoned_log_dirs is not None:
            broker = broker._replace(cordoned_directories=tuple(record.cordoned_log_dirs))
        self.brokers.put(record.broker_id, broker)

    def apply(self) -> ClusterImage:
        """Build the image with these changes."""
        brokers = self.brokers.apply()
        nodes = Nodes({each.id: each.node for each in brokers.values() if each.node != each.id})
        return ClusterImage(brokers, self.controllers.apply(), nodes, dict(self.departed))

    def _broker(self, broker_id: int, epoch: int) -> BrokerRegistration:
        broker = self.brokers.get(broker_id)
        if broker is None:
            raise MetadataError(f"broker {broker_id} is not registered")
        if broker.epoch != epoch:
            raise MetadataError(
                f"broker {broker_id} has epoch {broker.epoch}, a change names epoch {epoch}"
            )
        return broker
