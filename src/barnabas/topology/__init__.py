"""Stream processing topologies: the DSL, the Processor API and their execution, without I/O.

Applications import these names from `barnabas.streams`.
"""

from barnabas.topology.description import Description
from barnabas.topology.dsl.builder import StreamsBuilder
from barnabas.topology.dsl.grouped import (
    CogroupedKStream,
    KGroupedStream,
    KGroupedTable,
    WindowedCogroupedKStream,
    WindowedKStream,
)
from barnabas.topology.dsl.stream import BranchedKStream, KStream
from barnabas.topology.dsl.table import GlobalKTable, KTable
from barnabas.topology.errors import (
    ErrorContext,
    RecordError,
    Response,
    StreamsError,
    TopologyError,
    log_and_continue,
    log_and_fail,
)
from barnabas.topology.processor import (
    Processor,
    ProcessorContext,
    PunctuationType,
    Record,
    RecordMetadata,
    ValueTransformer,
)
from barnabas.topology.serdes import Serde, SessionWindowedSerde, TimeWindowedSerde
from barnabas.topology.state.spec import Stores, StoreSpec
from barnabas.topology.state.stores import (
    KeyValueStore,
    SessionStore,
    ValueAndTimestamp,
    WindowStore,
)
from barnabas.topology.state.versioned import VersionedRecord, VersionedStore
from barnabas.topology.topology import Topology
from barnabas.topology.windows import (
    JoinWindows,
    SessionWindows,
    SlidingWindows,
    Suppressed,
    TimeWindows,
    UnlimitedWindows,
    Windowed,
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
    "KeyValueStore",
    "Processor",
    "ProcessorContext",
    "PunctuationType",
    "Record",
    "RecordError",
    "RecordMetadata",
    "Response",
    "Serde",
    "SessionStore",
    "SessionWindowedSerde",
    "SessionWindows",
    "SlidingWindows",
    "StoreSpec",
    "Stores",
    "StreamsBuilder",
    "StreamsError",
    "Suppressed",
    "TimeWindowedSerde",
    "TimeWindows",
    "Topology",
    "TopologyError",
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
