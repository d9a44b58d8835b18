"""Kafka Connect in Python: the API for connectors, converters and transforms. See docs/connect.md."""

from barnabas.connect.changes import ChangePolicy
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.connector import Context, Sink, SinkContext, Source, SourceContext
from barnabas.connect.converters.base import Converter
from barnabas.connect.errors import (
    ConfigError,
    ConnectError,
    DataError,
    RetriableError,
    Unavailable,
)
from barnabas.connect.records import Batch, Operation, Record
from barnabas.connect.schema import Field, Schema
from barnabas.connect.transforms.base import Predicate, Transform, predicate, transform
from barnabas.wire.partitions import TopicPartition

__all__ = [
    "Batch",
    "ChangePolicy",
    "Config",
    "ConfigError",
    "ConnectError",
    "Context",
    "Converter",
    "DataError",
    "Field",
    "Operation",
    "Predicate",
    "Record",
    "Refused",
    "RetriableError",
    "Schema",
    "Setting",
    "Sink",
    "SinkContext",
    "Source",
    "SourceContext",
    "TopicPartition",
    "Transform",
    "Unavailable",
    "Unused",
    "predicate",
    "transform",
]
