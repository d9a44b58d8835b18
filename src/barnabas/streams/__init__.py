"""Kafka Streams in Python: build a topology with `StreamsBuilder`, run it with `KafkaStreams`.

The DSL and its operators are in `barnabas.streams.topology`, which is pure. This package is the
runtime: it connects a topology to a cluster and to local storage. Begin with `worker`, which has
the processing loop and the commit protocol, and then read `task`.

  Subject       Modules
  ------------  ---------------------------------------------------------------------------------
  The API       `api` (`KafkaStreams`), `config`, `errors`, `testing` (`TopologyTestDriver`)
  Processes     `instance` runs one worker on an event loop. `processes` forks several instances.
  Processing    `worker` drives `task_manager`, which moves each `task` through its life cycle.
                `turns` gives time only to the tasks that have work.
  Input/output  `reader` fetches, `collector` produces, and `scan` reads a range of offsets once.
  The group     `rebalance` takes part in it, `protocol` has its messages, `assignor` its policy.
  State         `state/` stores it. `restore` and `global_state` fill it from topics.
  Event time    `offset_monitor` polls the commits from which `watermarks` computes watermarks.
  Topics        `topics` looks them up, `purge` trims them, `partitioning` checks where keys are.
  Deployments   `deployment/` checks at each start that the topology fits the existing state.
  Observation   `queries`, `status`, `http`, `overview`, `progress`, and spans in `surroundings`

The worker reaches the clock, the network and the disk through `Ports`, so it also runs in the
simulator. `instance`, `loop_use`, `processes` and `http` put it on a real machine.
"""

from barnabas.streams.api import KafkaStreams
from barnabas.streams.errors import StoreNotAvailable, UnknownStore
from barnabas.streams.queries import KeyLocation, ReadOnlyStore
from barnabas.streams.restore import RestoreProgress
from barnabas.streams.status import ProcessStatus, State, TaskStatus
from barnabas.streams.testing import TopologyTestDriver
from barnabas.streams.topology import (
    BranchedKStream,
    CogroupedKStream,
    Description,
    ErrorContext,
    GlobalKTable,
    JoinWindows,
    KeyValueStore,
    KGroupedStream,
    KGroupedTable,
    KStream,
    KTable,
    LocalDayWindows,
    Measure,
    Processor,
    ProcessorContext,
    PunctuationType,
    Record,
    RecordError,
    RecordMetadata,
    Response,
    RollingKStream,
    Serde,
    SessionStore,
    SessionWindowedSerde,
    SessionWindows,
    SlidingWindows,
    Stores,
    StoreSpec,
    StreamsBuilder,
    StreamsError,
    Suppressed,
    TimerStore,
    TimeWindowedSerde,
    TimeWindows,
    Topology,
    TopologyError,
    UnlimitedWindows,
    ValueAndTimestamp,
    ValueTransformer,
    VersionedRecord,
    VersionedStore,
    Windowed,
    WindowedCogroupedKStream,
    WindowedKStream,
    WindowStore,
    log_and_continue,
    log_and_fail,
)

__all__ = [
    "BranchedKStream",
    "CogroupedKStream",
    "Description",
    "ErrorContext",
    "GlobalKTable",
    "JoinWindows",
    "KGroupedStream",
    "KGroupedTable",
    "KStream",
    "KTable",
    "KafkaStreams",
    "KeyLocation",
    "KeyValueStore",
    "LocalDayWindows",
    "Measure",
    "ProcessStatus",
    "Processor",
    "ProcessorContext",
    "PunctuationType",
    "ReadOnlyStore",
    "Record",
    "RecordError",
    "RecordMetadata",
    "Response",
    "RestoreProgress",
    "RollingKStream",
    "Serde",
    "SessionStore",
    "SessionWindowedSerde",
    "SessionWindows",
    "SlidingWindows",
    "State",
    "StoreNotAvailable",
    "StoreSpec",
    "Stores",
    "StreamsBuilder",
    "StreamsError",
    "Suppressed",
    "TaskStatus",
    "TimeWindowedSerde",
    "TimeWindows",
    "TimerStore",
    "Topology",
    "TopologyError",
    "TopologyTestDriver",
    "UnknownStore",
    "UnlimitedWindows",
    "ValueAndTimestamp",
    "ValueTransformer",
    "VersionedRecord",
    "VersionedStore",
    "WindowStore",
    "Windowed",
    "WindowedCogroupedKStream",
    "WindowedKStream",
    "log_and_continue",
    "log_and_fail",
]
