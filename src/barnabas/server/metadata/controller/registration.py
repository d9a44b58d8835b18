"""Registration of brokers and controllers (KIP-631, KIP-919, KIP-858, KIP-966)."""

from collections.abc import Collection

from barnabas.placement.nodes import release_of
from barnabas.server.metadata.controller.broker_changes import (
    fence_broker,
    replace_incarnation,
    unregister_broker,
)
from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
from barnabas.server.metadata.controller.node_rules import feature_records, refusal
from barnabas.server.metadata.controller.placement import CORDONED_LOG_DIRS, is_cordoned
from barnabas.server.metadata.controller.sessions import BrokerSessions
from barnabas.server.metadata.features import (
    EXTRA_BROKERS,
    METADATA_VERSION,
    MV_CONTROLLER_REGISTRATION,
    MV_CONTROLLER_UNREGISTRATION,
    MV_DIRECTORY_ASSIGNMENT,
    NO_VOTE,
    LevelRange,
)
from barnabas.server.metadata.image import BrokerRegistration, MetadataImage
from barnabas.server.metadata.image.cluster import ControllerRegistration
from barnabas.server.metadata.image.configs import BROKER
from barnabas.server.metadata.image.partition import directory_reserved
from barnabas.server.metadata.record_types import (
    ConfigRecord,
    RegisterBrokerRecord,
    RegisterControllerRecord,
    UnregisterControllerRecord,
)
from barnabas.server.metadata.records.register_broker_record import BrokerEndpoint, BrokerFeature
from barnabas.server.metadata.records.register_controller_record import (
    ControllerEndpoint,
    ControllerFeature,
)
from barnabas.server.metadata.replica_defaults import min_isr_records
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.broker_registration_request import BrokerRegistrationRequest
from barnabas.wire.messages.broker_registration_response import BrokerRegistrationResponse
from barnabas.wire.messages.controller_registration_request import ControllerRegistrationRequest
from barnabas.wire.messages.controller_registration_response import ControllerRegistrationResponse


def register_broker(
    image: MetadataImage,
    settings: ControllerSettings,
    sessions: BrokerSessions,
    request: BrokerRegistrationRequest,
    *,
    version: int,
    now_ms: int,
    voters: Collection[int] = (),
) -> Decision[BrokerRegistrationResponse]:
    """Register a broker process, and give it a broker epoch.

    The epoch is the offset that follows the image, at which the records will be appended. A process
    that registers again (with the same incarnation id) keeps its epoch and state. Raises KafkaError
    INCONSISTENT_CLUSTER_ID, DUPLICATE_BROKER_REGISTRATION, BROKER_ID_NOT_REGISTERED,
    INVALID_REGISTRATION or UNSUPPORTED_VERSION.
    """
    existing = image.cluster.brokers.get(request.broker_id)
    if request.cluster_id != settings.cluster_id:
        raise KafkaError(
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            f"The cluster id is {settings.cluster_id}, not {request.cluster_id}.",
        )
    same = existing is not None and existing.incarnation_id == request.incarnation_id
    if existing and not same and sessions.valid(request.broker_id, existing.epoch, now_ms):
        raise KafkaError(
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
            f"Another process is alive as broker {request.broker_id}. After a restart this "
            "clears when the session of the former process expires.",
        )
    if request.is_migrating_zk_broker:
        raise KafkaError(
            ErrorCode.BROKER_ID_NOT_REGISTERED, "Brokers under ZooKeeper cannot register."
        )
    if image.features.version >= MV_DIRECTORY_ASSIGNMENT:
        _check_directories(image, request)
    _check_features(image, request)
    record = _broker_record(image, request)
    node = BrokerRegistration.from_record(record).node
    if why := refusal(image, voters, request.broker_id, node):
        raise KafkaError(ErrorCode.INVALID_REGISTRATION, why)
    extra_brokers = bool(image.cluster.nodes) or node != request.broker_id
    if extra_brokers and release_of(request.incarnation_id) is None:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "It needs Barnabas 0.4 or later, because nodes of this cluster run several brokers.",
        )
    records = feature_records(image, extra_brokers=extra_brokers)
    if existing is not None and same:
        record.fenced = existing.fenced
        record.in_controlled_shutdown = existing.in_controlled_shutdown
        record.broker_epoch = existing.epoch
    else:
        record.broker_epoch = image.provenance.offset + 1
        if existing is not None:
            # Requests before version 3 do not say whether the former process stopped cleanly.
            clean = version >= 3 and existing.epoch == request.previous_broker_epoch
            records += replace_incarnation(
                image, settings, request.broker_id, clean=clean, directories=request.log_dirs
            )
    brokers = {**image.cluster.brokers, record.broker_id: BrokerRegistration.from_record(record)}
    records += [*min_isr_records(image, image.cluster._replace(brokers=brokers)), record]
    response = BrokerRegistrationResponse(broker_epoch=record.broker_epoch)
    # The registration is the last record. If a failover interrupts the partition changes before it,
    # the broker registers again and they are repeated.
    return Decision(records, response, atomic=False)


def unregister(
    image: MetadataImage, settings: ControllerSettings, broker_id: int
) -> Decision[None]:
    """Drop a registration. Raises KafkaError BROKER_ID_NOT_REGISTERED."""
    if broker_id not in image.cluster.brokers:
        raise KafkaError(
            ErrorCode.BROKER_ID_NOT_REGISTERED, f"Broker {broker_id} is not registered."
        )
    records, nodes = unregister_broker(image, settings, broker_id), image.cluster.nodes
    others = {n: each for n, each in image.cluster.brokers.items() if n != broker_id}
    records += min_isr_records(image, image.cluster._replace(brokers=others))
    if broker_id in nodes:
        from barnabas.server.metadata.balancer.ledger import ledger_of

        # The id returns when its node grows again, and must then join as a new broker.
        ledger = ledger_of(image)
        rest = [each for each in ledger.brokers if each != broker_id]
        records += ledger._replace(brokers=rest).records(image)
        if is_cordoned(image, broker_id) and not is_cordoned(image, nodes.of(broker_id)):
            records.append(ConfigRecord(BROKER, str(broker_id), CORDONED_LOG_DIRS, None))
        records += feature_records(image, extra_brokers=len(nodes) > 1)
    return Decision(records, None, atomic=False)


def check_unused(image: MetadataImage, broker_id: int, *, may_run: bool = False) -> None:
    """Raise KafkaError INVALID_REQUEST if a registered broker is running or holds replicas."""
    broker = image.cluster.brokers.get(broker_id)
    if broker is None:
        return
    topics = image.topics.by_id.values()
    held = sum(broker_id in p.replicas for topic in topics for p in topic.partitions.values())
    reasons = [] if broker.fenced or may_run else ["is running"]
    if held:
        reasons.append(f"holds {held} replica{'s' * (held > 1)}")
    if reasons:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"Broker {broker_id} {' and '.join(reasons)}. Use `barnabas cluster decommission "
            f"{broker_id}`, or `barnabas cluster unregister {broker_id} --force`.",
        )


def fence_stale(
    image: MetadataImage, settings: ControllerSettings, sessions: BrokerSessions, now_ms: int
) -> Decision[int | None]:
    """Fence one broker whose session has expired. The response is its id, or None.

    Only one is fenced at a time, so that the next decision sees the leaders and ISRs that result.
    Call this every eighth of the session timeout, and again immediately while the response is not
    None.
    """
    for broker_id in sessions.expired(now_ms):
        sessions.end(broker_id)
        broker = image.cluster.brokers.get(broker_id)
        if broker is not None and not broker.fenced:
            return Decision(fence_broker(image, settings, broker_id), broker_id, atomic=False)
    return Decision((), None)


def register_controller(
    image: MetadataImage, request: ControllerRegistrationRequest, voters: Collection[int]
) -> Decision[ControllerRegistrationResponse]:
    """Register a controller process. Raises KafkaError UNSUPPORTED_VERSION."""
    if image.features.version < MV_CONTROLLER_REGISTRATION:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "The cluster's metadata.version is too old for controllers to register.",
        )
    record = RegisterControllerRecord(
        controller_id=request.controller_id,
        incarnation_id=request.incarnation_id,
        zk_migration_ready=False,
        end_points=[
            ControllerEndpoint(
                name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
            )
            for e in request.listeners
        ],
        features=[
            ControllerFeature(
                name=f.name,
                min_supported_version=f.min_supported_version,
                max_supported_version=f.max_supported_version,
            )
            for f in request.features
        ],
    )
    records = _registering(image, [_marked(ControllerRegistration.from_record(record), voters)])
    return Decision(records, ControllerRegistrationResponse(error_message=None))


def mark_voters(image: MetadataImage, voters: Collection[int]) -> Decision[None]:
    """Make the controllers' registrations say which of them have no vote (`replica_defaults.py`)."""
    controllers = image.cluster.controllers.values()
    changed = [new for each in controllers if (new := _marked(each, voters)) != each]
    return Decision(_registering(image, changed) if changed else (), None)


def _marked(controller: ControllerRegistration, voters: Collection[int]) -> ControllerRegistration:
    features = {name: each for name, each in controller.features.items() if name != NO_VOTE}
    if controller.id not in voters:
        features[NO_VOTE] = LevelRange(0, 1)
    return controller._replace(features=features)


def _registering(image: MetadataImage, new: Collection[ControllerRegistration]) -> list[Message]:
    controllers = {**image.cluster.controllers, **{each.id: each for each in new}}
    after = image.cluster._replace(controllers=controllers)
    return [*min_isr_records(image, after), *(each.record() for each in new)]


def unregister_controller(
    image: MetadataImage, settings: ControllerSettings, controller_id: int
) -> Decision[None]:
    """Forget a controller's registration; the voters stay as they are. Raises KafkaError."""
    if controller_id == settings.node_id:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, f"Controller {controller_id} is the active controller."
        )
    if image.features.version < MV_CONTROLLER_UNREGISTRATION:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "Unregistering a controller needs metadata.version 4.4-IV2.",
        )
    if controller_id not in image.cluster.controllers:
        raise KafkaError(
            ErrorCode.CONTROLLER_ID_NOT_REGISTERED, f"Controller {controller_id} is not registered."
        )
    others = {n: each for n, each in image.cluster.controllers.items() if n != controller_id}
    records = min_isr_records(image, image.cluster._replace(controllers=others))
    return Decision([UnregisterControllerRecord(controller_id), *records], None)


def _check_directories(image: MetadataImage, request: BrokerRegistrationRequest) -> None:
    if not request.log_dirs:
        raise _invalid("it names no log directories")
    if any(directory_reserved(directory) for directory in request.log_dirs):
        raise _invalid("it names a reserved directory id")
    if len(set(request.log_dirs)) != len(request.log_dirs):
        raise _invalid("it names a directory twice")
    for broker in image.cluster.brokers.values():
        if broker.id == request.broker_id:
            continue
        for directory in request.log_dirs:
            if directory in broker.directories:
                raise _invalid(
                    f"directory {uuids.to_text(directory)} is registered to broker {broker.id}"
                )


def _invalid(why: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REGISTRATION, f"Registration refused: {why}.")


def _check_features(image: MetadataImage, request: BrokerRegistrationRequest) -> None:
    """Check that the broker supports every finalised level.

    A feature that the broker does not list counts as supported at level 0 only.
    """
    ranges = {f.name: (f.min_supported_version, f.max_supported_version) for f in request.features}
    if METADATA_VERSION not in ranges:
        raise _invalid(f"its features lack {METADATA_VERSION}")
    levels = image.features.levels()
    for name in [*ranges, *(n for n in levels if n not in (*ranges, EXTRA_BROKERS))]:
        level = image.features.version if name == METADATA_VERSION else levels.get(name, 0)
        low, high = ranges.get(name, (0, 0))
        if not low <= level <= high:
            raise KafkaError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"The broker supports {name} from {low} to {high}, the cluster is at {level}.",
            )


def _broker_record(
    image: MetadataImage, request: BrokerRegistrationRequest
) -> RegisterBrokerRecord:
    record = RegisterBrokerRecord(
        broker_id=request.broker_id,
        incarnation_id=request.incarnation_id,
        end_points=[
            BrokerEndpoint(
                name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
            )
            for e in request.listeners
        ],
        features=[
            BrokerFeature(
                name=f.name,
                min_supported_version=f.min_supported_version,
                max_supported_version=f.max_supported_version,
            )
            for f in request.features
        ],
        rack=request.rack,
        fenced=True,
    )
    if image.features.version >= MV_DIRECTORY_ASSIGNMENT:
        record.log_dirs = list(request.log_dirs)
    return record
