"""Stream processing topologies: the DSL, the Processor API and their execution, without I/O.

Applications import these names from `barnabas.streams`. That package is also the runtime, which
fetches records, sends the output and commits.

A program passes through these modules, in this order:

1. `dsl/` has the calls that users write. Each call adds nodes (`graph.py`) to a `Topology`
   (`topology.py`). `processor.py` has the Processor API, for nodes that users write as classes.
2. `Topology.plan` divides the graph into sub-topologies and names the internal topics (`plan.py`).
   `timing.py` works out which inputs must be sorted by time or wait for each other.
3. `engine/` runs one task, which is one partition of a sub-topology. Records enter and leave it in
   batches (`batches.py`).
4. `operators/` has the code that each kind of node runs for a record. An *operator* is a factory
   that the engine calls once per task. It returns the node's *step*, a function of a record's key,
   value and timestamp.
5. `state/` has the stores, and the write-back cache in front of them.

To follow a record, begin with `engine/executor.py`. For event time, begin with
`engine/watermark.py`.
"""

from barnabas.streams.topology.description import Description
from barnabas.streams.topology.dsl.branches import BranchedKStream
from barnabas.streams.topology.dsl.builder import StreamsBuilder
from barnabas.streams.topology.dsl.grouped import (
    CogroupedKStream,
    KGroupedStream,
    KGroupedTable,
    WindowedCogroupedKStream,
    WindowedKStream,
)
from barnabas.streams.topology.dsl.recent import RollingKStream
from barnabas.streams.topology.dsl.stream import KStream
from barnabas.streams.topology.dsl.summary import Measure
from barnabas.streams.topology.dsl.table import GlobalKTable, KTable
from barnabas.streams.topology.errors import (
    ErrorContext,
    RecordError,
    Response,
    StreamsError,
    TopologyError,
    log_and_continue,
    log_and_fail,
)
from barnabas.streams.topology.processor import (
    Processor,
    ProcessorContext,
    PunctuationType,
    Record,
    RecordMetadata,
    ValueTransformer,
)
from barnabas.streams.topology.serdes import Serde, SessionWindowedSerde, TimeWindowedSerde
from barnabas.streams.topology.state.spec import Stores, StoreSpec
from barnabas.streams.topology.state.stores import (
    KeyValueStore,
    SessionStore,
    ValueAndTimestamp,
    WindowStore,
)
from barnabas.streams.topology.state.timers import TimerStore
from barnabas.streams.topology.state.versioned import VersionedRecord, VersionedStore
from barnabas.streams.topology.topology import Topology
from barnabas.streams.topology.windows import (
    JoinWindows,
    LocalDayWindows,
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
    "LocalDayWindows",
    "Measure",
    "Processor",
    "ProcessorContext",
    "PunctuationType",
    "Record",
    "RecordError",
    "RecordMetadata",
    "Response",
    "RollingKStream",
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
    "TimerStore",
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
