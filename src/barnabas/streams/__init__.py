"""Kafka Streams in Python: build a topology with `StreamsBuilder`, run it with `KafkaStreams`.

The DSL is `barnabas.topology`, which is pure. This package is its runtime: `worker` is the
processing loop, over ports; `instance`, `processes` and `http` put it on a real machine.
"""

from __future__ import annotations

from barnabas import topology as _topology
from barnabas.streams.api import KafkaStreams
from barnabas.streams.errors import StoreNotAvailable, UnknownStore
from barnabas.streams.queries import KeyLocation, ReadOnlyStore
from barnabas.streams.restore import RestoreProgress
from barnabas.streams.status import ProcessStatus, State, TaskStatus
from barnabas.streams.testing import TopologyTestDriver
from barnabas.topology import *  # noqa: F403

__all__ = [
    "KafkaStreams",
    "KeyLocation",
    "ProcessStatus",
    "ReadOnlyStore",
    "RestoreProgress",
    "State",
    "StoreNotAvailable",
    "TaskStatus",
    "TopologyTestDriver",
    "UnknownStore",
]
__all__ += _topology.__all__
