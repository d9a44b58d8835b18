"""Barnabas: the event streaming platform of Apache Kafka, in Python.

`Producer`, `Consumer`, `Admin` and `barnabas.testing` are imported when they are first asked for, so that `import barnabas` costs next to nothing.
"""

from importlib import import_module

__version__ = "0.1.0"

_PLACES = {
    "Admin": "barnabas.client.admin.api",
    "AdminError": "barnabas.client.admin.errors",
    "Column": "barnabas.client.column",
    "CommitRefused": "barnabas.client.consumer.subscription_state",
    "Consumer": "barnabas.client.consumer.api",
    "Event": "barnabas.client.consumer.records",
    "OffsetAndMetadata": "barnabas.client.consumer.subscription_state",
    "Producer": "barnabas.client.producer.api",
    "RebalanceListener": "barnabas.client.consumer.running",
    "RecordMetadata": "barnabas.client.producer.deliveries",
    "Reject": "barnabas.client.processing.failures",
    "Retry": "barnabas.client.processing.failures",
    "RetryAfter": "barnabas.client.processing.failures",
}


def __getattr__(name: str) -> object:
    if name == "testing":  # the import sets the name here
        return import_module("barnabas.testing")
    place = _PLACES.get(name)
    if place is None:
        raise AttributeError(f"module 'barnabas' has no attribute {name!r}")
    value = globals()[name] = getattr(import_module(place), name)
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *_PLACES, "testing"})
