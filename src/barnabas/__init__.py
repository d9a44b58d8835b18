"""Barnabas: the event streaming platform of Apache Kafka, in Python.

`Producer`, `Consumer`, `Admin` and `barnabas.testing` are imported on first use, which keeps `import
barnabas` fast.
"""

from importlib import import_module

__version__ = "0.8.0"

_PLACES = {
    "AcknowledgementFailed": "barnabas.client.share.records",
    "Admin": "barnabas.client.admin.api",
    "AdminError": "barnabas.client.admin.errors",
    "AlreadyCommitted": "barnabas.client.errors",
    "Batch": "barnabas.client.consumer.records",
    "BlockingDeliveries": "barnabas.client.producer.blocking_engine",
    "BlockingDelivery": "barnabas.client.producer.blocking_engine",
    "BufferFull": "barnabas.client.errors",
    "AuthenticationFailed": "barnabas.client.errors",
    "CannotConnect": "barnabas.client.errors",
    "ClientError": "barnabas.client.errors",
    "Column": "barnabas.client.column",
    "CommitRefused": "barnabas.client.errors",
    "ConnectionLost": "barnabas.client.errors",
    "Consumer": "barnabas.client.consumer.api",
    "Deliveries": "barnabas.client.producer.deliveries",
    "Delivery": "barnabas.client.producer.deliveries",
    "DeliveryFailed": "barnabas.client.errors",
    "DeserializationError": "barnabas.serialization.base",
    "ErrorCode": "barnabas.wire.errors",
    "Event": "barnabas.client.consumer.records",
    "GroupMetadata": "barnabas.client.offsets",
    "Health": "barnabas.client.health",
    "KafkaError": "barnabas.wire.errors",
    "MemberAssignment": "barnabas.client.membership.protocol",
    "NoOffset": "barnabas.client.consumer.offset_reset",
    "OffsetAndMetadata": "barnabas.client.offsets",
    "OffsetAt": "barnabas.client.fetching.offsets",
    "Processed": "barnabas.client.share.processor",
    "Producer": "barnabas.client.producer.api",
    "RebalanceListener": "barnabas.client.consumer.running",
    "RecordMetadata": "barnabas.client.producer.deliveries",
    "RecordRange": "barnabas.client.producer.deliveries",
    "RecordTooLarge": "barnabas.client.errors",
    "Reject": "barnabas.client.processing.failures",
    "RequestTimedOut": "barnabas.client.errors",
    "Retry": "barnabas.client.processing.failures",
    "RetryAfter": "barnabas.client.processing.failures",
    "SerializationError": "barnabas.serialization.base",
    "ShareConsumer": "barnabas.client.share.api",
    "ShareEvent": "barnabas.client.share.records",
    "Subscription": "barnabas.client.membership.protocol",
    "due": "barnabas.client.share.timing",
    "load_properties": "barnabas.client.properties_file",
}
__all__ = list(_PLACES)


def __getattr__(name: str) -> object:
    if name == "testing":  # importing a submodule also sets it as an attribute here
        return import_module("barnabas.testing")
    place = _PLACES.get(name)
    if place is None:
        raise AttributeError(f"module 'barnabas' has no attribute {name!r}")
    value = globals()[name] = getattr(import_module(place), name)
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *_PLACES, "testing"})
