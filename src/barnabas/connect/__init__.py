"""Kafka Connect in Python: the API for connectors, converters and transforms.

The user's guide is docs/connect.md. The package is laid out as follows:

- `connector` has `Source` and `Sink`, the classes that connectors extend. Begin there.
- `records` and `schema` have the data that passes between connectors, transforms and converters.
  `logical`, `temporal`, `dates` and `microseconds` handle decimals, dates and times.
- `config` declares and parses a plugin's settings, and `plugins` finds a plugin by its name.
- `forms` lists how the output of each built-in plugin differs from that of its Java counterpart.
- `changes` and `change_events` decode change capture's records for sinks that write tables.
- `connectors/`, `converters/` and `transforms/` hold the built-in plugins.
- `runtime/` is the worker, which runs the plugins. `rest/` is its REST API.
- `testing` runs a plugin without a worker or a broker.
"""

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
