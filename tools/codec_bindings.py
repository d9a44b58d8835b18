"""Which object of the data path holds each field of Produce and Fetch, for `generate_codecs.py`.

A binding names fields, and nothing else of a message: their order, types, versions, tags and
defaults come from `wire/messages/`. Its expressions are copied into the generated code, where mypy
checks them. After an edit here, run `python -m tools.generate_codecs`.
"""

from typing import NamedTuple

from barnabas.wire.message import ALWAYS, Field, Message
from barnabas.wire.messages.fetch_request import FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.produce_request import ProduceRequest
from barnabas.wire.messages.produce_response import ProduceResponse
from barnabas.wire.private_tags import LATE_RECORDS, SAFE_OFFSET


class Read(NamedTuple):
    """What a struct is read into: an expression `value` of the type `type`.

    In the expression, these placeholders stand for fields. All other fields are skipped.

    * `{a}` is the field `a`, or its default in a version without it. A null array is empty.
    * `{a.b}` is a field of the struct `a`, and `{../a}` is a field of the enclosing struct.
    * If `a` is an array of structs without a binding, `{a}` is their number, and `{a.b}` is one
      list with the elements of all their arrays `b`.
    * `{a|b}` is whichever of the two fields the version has.
    * Records are not copied: they are the `{a}` bytes of `data` from `{a}_start` on.
    """

    type: str
    value: str


class Write(NamedTuple):
    """What a struct is written from: a function's `parameters`, and an expression for each field.

    The first parameter gets the value that the enclosing struct has for this one, and the others
    get its variables of the same names. A field that is not in `values` has its default. A tagged
    field is left out if its value is None or an empty array.
    """

    parameters: str
    values: dict[str, str]
    reused_if: str = ""
    """When to keep the struct's bytes in the first parameter's `encoded`, for later messages."""


class Reading(NamedTuple):
    """The function `name(data, pos, version)`, which returns None if it declines the message."""

    name: str
    doc: str
    message: type[Message]
    structs: dict[str, Read]
    elements: str
    """The most array elements that it accepts."""
    strict: bool = True
    """Whether it declines unknown tagged fields and trailing bytes. Otherwise it skips them."""
    versions: tuple[int, int] | None = None
    """The versions to support, if not all."""


class Writing(NamedTuple):
    """The function `name(version, ...)`, which encodes a request's body or a whole response."""

    name: str
    doc: str
    message: type[Message]
    structs: dict[str, Write]
    buffers: str = ""
    """For a message with records: the type of the list `buffers`, which is then the result."""
    versions: tuple[int, int] | None = None


class Module(NamedTuple):
    """A generated module. `imports` has the names that its bindings use, by their module."""

    title: str
    imports: dict[str, str]
    reading: Reading
    writing: Writing


_WITH_TAGS = (FetchRequest.FLEXIBLE, ALWAYS[1])
PRIVATE_FIELDS = {
    "FetchPartition": [
        Field("safe_offset", "int64", _WITH_TAGS, default=-1, tag=SAFE_OFFSET, tagged=_WITH_TAGS)
    ],
    "PartitionData": [
        Field("late_records", "string", _WITH_TAGS, default="", tag=LATE_RECORDS, tagged=_WITH_TAGS)
    ],
}
"""The tagged fields that Barnabas adds, by struct. The general codec has them in `unknown_tags`."""

PRODUCE = Module(
    "A leader's codec of Produce: the usual requests, and the response without errors.",
    {
        "server.datapath.handlers.produce_request": "MAX_ELEMENTS, Produced, ProducedTopic, ordinary",
        "server.datapath.replicas.produced_batch": "ProducedBatch",
    },
    Reading(
        "read_produce",
        "Parse the request body at `pos`. Returns None if it is malformed, unusual or very large.",
        ProduceRequest,
        {
            "ProduceRequest": Read(
                "Produced",
                "ordinary(Produced({transactional_id}, {acks}, {timeout_ms}, {topic_data}))",
            ),
            "TopicProduceData": Read(
                "ProducedTopic", "ProducedTopic({name|topic_id}, {partition_data})"
            ),
            "PartitionProduceData": Read(
                "ProducedBatch", "ProducedBatch({index}, data, {records}_start, {records})"
            ),
        },
        elements="MAX_ELEMENTS",
    ),
    Writing(
        "acknowledge",
        "Encode the response to a request from `read_produce` in which no partition has failed.",
        ProduceResponse,
        {
            "ProduceResponse": Write(
                "correlation_id: int, produced: Produced, throttle_ms: int",
                {"responses": "produced.topics", "throttle_time_ms": "throttle_ms"},
            ),
            "TopicProduceResponse": Write(
                "topic: ProducedTopic",
                {
                    "name": "cast(str, topic.key)",
                    "topic_id": "cast(bytes, topic.key)",
                    "partition_responses": "topic.batches",
                },
            ),
            "PartitionProduceResponse": Write(
                "batch: ProducedBatch",
                {
                    "index": "batch.index",
                    "base_offset": "batch.base_offset",
                    "log_append_time_ms": "batch.append_time",
                    "log_start_offset": "batch.log_start",
                },
            ),
        },
    ),
)

FETCH = Module(
    "A leader's codec of Fetch: the usual requests, and all responses.",
    {
        "ports": "Buffer, Span",
        "server.datapath.handlers.fetch_request": "MAX_ELEMENTS, WantedFetch, WantedPartition",
        "server.datapath.replicas.fetch_response": "BrokerEndpoint, FetchResult, by_topic, write_records",
        "server.datapath.replicas.fetch_sessions": "PartitionKey",
        "wire.errors": "ErrorCode",
    },
    Reading(
        "read_fetch",
        "Parse the request body at `pos`. Returns None if it is malformed, unusual or very large.",
        FetchRequest,
        {
            "FetchRequest": Read(
                "WantedFetch",
                """WantedFetch(
                    replica_id={replica_id|replica_state.replica_id},
                    replica_epoch={replica_state.replica_epoch},
                    max_wait_ms={max_wait_ms},
                    min_bytes={min_bytes},
                    max_bytes={max_bytes},
                    isolation_level={isolation_level},
                    session_id={session_id},
                    session_epoch={session_epoch},
                    lists_topics={topics} > 0,
                    partitions={topics.partitions},
                    forgotten={forgotten_topics_data},
                    rack={rack_id},
                )""",
            ),
            "FetchPartition": Read(
                "WantedPartition",
                """WantedPartition(
                    topic={../topic|topic_id},
                    index={partition},
                    offset={fetch_offset},
                    max_bytes={partition_max_bytes},
                    leader_epoch={current_leader_epoch},
                    last_fetched_epoch={last_fetched_epoch},
                    log_start_offset={log_start_offset},
                    high_watermark={high_watermark},
                    safe_offset={safe_offset},
                )""",
            ),
            "ForgottenTopic": Read(
                "list[PartitionKey]", "[({topic|topic_id}, index) for index in {partitions}]"
            ),
        },
        elements="MAX_ELEMENTS",
    ),
    Writing(
        "encode",
        "Encode the response with its header. Large records stay separate buffers.",
        FetchResponse,
        {
            "FetchResponse": Write(
                "correlation_id: int, session_id: int, error: ErrorCode, results: list[FetchResult],"
                "endpoints: Sequence[BrokerEndpoint] = (), throttle_ms: int = 0",
                {
                    "throttle_time_ms": "throttle_ms",
                    "error_code": "error",
                    "session_id": "session_id",
                    "responses": "by_topic(results, version)",
                    "node_endpoints": "endpoints",
                },
            ),
            "FetchableTopicResponse": Write(
                "topic: list[FetchResult], buffers: list[Buffer | Span]",
                {
                    "topic": 'topic[0].partition.topic or ""',
                    "topic_id": "topic[0].partition.topic_id",
                    "partitions": "topic",
                },
            ),
            "PartitionData": Write(
                "result: FetchResult, buffers: list[Buffer | Span]",
                {
                    "partition_index": "result.partition.index",
                    "error_code": "result.error",
                    "high_watermark": "result.high_watermark",
                    "last_stable_offset": "result.last_stable_offset",
                    "log_start_offset": "result.log_start_offset",
                    "diverging_epoch": "result.diverging",
                    "current_leader": "result.leader",
                    "aborted_transactions": "result.aborted",
                    "preferred_read_replica": "result.preferred_replica",
                    "records": "result",
                    "late_records": "result.late_records",
                },
                reused_if="result.partition.idle is result",
            ),
            "AbortedTransaction": Write(
                "aborted: tuple[int, int]",
                {"producer_id": "aborted[0]", "first_offset": "aborted[1]"},
            ),
            "EpochEndOffset": Write(
                "diverging: tuple[int, int]",
                {"epoch": "diverging[0]", "end_offset": "diverging[1]"},
            ),
            "LeaderIdAndEpoch": Write(
                "leader: tuple[int, int]", {"leader_id": "leader[0]", "leader_epoch": "leader[1]"}
            ),
            "NodeEndpoint": Write(
                "node: BrokerEndpoint",
                {
                    "node_id": "node.id",
                    "host": "node.host",
                    "port": "node.port",
                    "rack": "node.rack",
                },
            ),
        },
        buffers="list[Buffer | Span]",
    ),
)

WITH_TOPIC_IDS = (FetchTopic.first_version("topic_id"), FetchRequest.VERSIONS[1])
FOLLOWER = Module(
    "A follower's codec of Fetch, for the versions with topic ids.",
    {"server.datapath.replicas.followed": "Fetched, FetchLimits, Followed"},
    Reading(
        "read_fetched",
        "Parse a response's error code, session id and partitions. Returns None if it is malformed.",
        FetchResponse,
        {
            "FetchResponse": Read(
                "tuple[int, int, list[Fetched]]",
                "{error_code}, {session_id}, {responses.partitions}",
            ),
            "PartitionData": Read(
                "Fetched",
                """Fetched(
                    topic_id={../topic_id},
                    index={partition_index},
                    error_code={error_code},
                    high_watermark={high_watermark},
                    log_start_offset={log_start_offset},
                    diverging_epoch={diverging_epoch.epoch},
                    diverging_end={diverging_epoch.end_offset},
                    late_records={late_records},
                    body=data,
                    start={records}_start,
                    stop={records}_start + {records},
                )""",
            ),
        },
        elements="len(data)",
        strict=False,
        versions=WITH_TOPIC_IDS,
    ),
    Writing(
        "write_fetch",
        "Encode the body of a follower's request. Each list in `topics` belongs to one topic.",
        FetchRequest,
        {
            "FetchRequest": Write(
                "node_id: int, broker_epoch: int, limits: FetchLimits, session_id: int,"
                "session_epoch: int, topics: list[list[Followed]],"
                "forgotten: list[tuple[bytes, list[int]]]",
                {
                    "replica_id": "node_id",
                    "replica_state": "node_id",
                    "max_wait_ms": "limits.max_wait_ms",
                    "min_bytes": "limits.min_bytes",
                    "max_bytes": "limits.max_bytes",
                    "session_id": "session_id",
                    "session_epoch": "session_epoch",
                    "topics": "topics",
                    "forgotten_topics_data": "forgotten",
                },
            ),
            "ReplicaState": Write(
                "node_id: int, broker_epoch: int",
                {"replica_id": "node_id", "replica_epoch": "broker_epoch"},
            ),
            "FetchTopic": Write(
                "topic: list[Followed], limits: FetchLimits",
                {"topic_id": "topic[0].hosted.topic_id", "partitions": "topic"},
            ),
            "FetchPartition": Write(
                "followed: Followed, limits: FetchLimits",
                {
                    "partition": "followed.hosted.index",
                    "current_leader_epoch": "followed.epoch",
                    "fetch_offset": "followed.hosted.log.end_offset",
                    "last_fetched_epoch": "followed.hosted.log.latest_epoch",
                    "log_start_offset": "followed.log_start",
                    "partition_max_bytes": "limits.partition_bytes",
                    "high_watermark": "followed.hosted.log.high_watermark if followed.refuses else None",
                    "safe_offset": "followed.hosted.safe_offset if followed.ahead else None",
                },
            ),
            "ForgottenTopic": Write(
                "dropped: tuple[bytes, list[int]]",
                {"topic_id": "dropped[0]", "partitions": "dropped[1]"},
            ),
        },
        versions=WITH_TOPIC_IDS,
    ),
)

CONSUMER = Module(
    "A consumer's codec of Fetch: all requests, and the responses without errors or redirections.",
    {
        "client.fetching.session": "Arrived, Asked, FetchLimits, OrdinaryFetch, SessionRequest",
        "wire.fields": "unless",
    },
    Reading(
        "read_fetched",
        "Parse the response body at `pos`. Returns None if it is malformed or unusual.",
        FetchResponse,
        {
            "FetchResponse": Read(
                "OrdinaryFetch",
                """unless(
                    {error_code} != 0 or {throttle_time_ms} > 0 or {node_endpoints} > 0,
                    OrdinaryFetch({session_id}, {responses.partitions}),
                )""",
            ),
            "PartitionData": Read(
                "Arrived",
                """unless(
                    {error_code} != 0 or {preferred_read_replica} >= 0
                    or {diverging_epoch.end_offset} >= 0 or {current_leader.leader_id} >= 0,
                    Arrived(
                        {../topic|topic_id}, {partition_index}, {high_watermark},
                        {last_stable_offset}, {aborted_transactions},
                        data[{records}_start : {records}_start + {records}],
                    ),
                )""",
            ),
            "AbortedTransaction": Read("tuple[int, int]", "{first_offset}, {producer_id}"),
        },
        elements="len(data)",
        strict=False,
    ),
    Writing(
        "write_fetch",
        "Encode the body of a request.",
        FetchRequest,
        {
            "FetchRequest": Write(
                "request: SessionRequest, limits: FetchLimits",
                {
                    "max_wait_ms": "limits.max_wait_ms",
                    "min_bytes": "limits.min_bytes",
                    "max_bytes": "limits.max_bytes",
                    "isolation_level": "limits.isolation_level",
                    "session_id": "request.session_id",
                    "session_epoch": "request.epoch",
                    "topics": "request.topics",
                    "forgotten_topics_data": "request.forgotten",
                    "rack_id": "limits.rack",
                },
            ),
            "FetchTopic": Write(
                "topic: list[Asked], limits: FetchLimits",
                {
                    "topic": "topic[0].name[0]",
                    "topic_id": "topic[0].topic_id",
                    "partitions": "topic",
                },
            ),
            "FetchPartition": Write(
                "asked: Asked, limits: FetchLimits",
                {
                    "partition": "asked.name[1]",
                    "current_leader_epoch": "asked.leader_epoch",
                    "fetch_offset": "asked.offset",
                    "last_fetched_epoch": "asked.last_epoch",
                    "partition_max_bytes": "limits.partition_bytes",
                },
            ),
            "ForgottenTopic": Write(
                "asked: Asked",
                {
                    "topic": "asked.name[0]",
                    "topic_id": "asked.topic_id",
                    "partitions": "[asked.name[1]]",
                },
            ),
        },
    ),
)

PRODUCER = Module(
    "A producer's codec of Produce: all requests, and the responses without errors.",
    {
        "client.producer.batches": "ProducerBatch",
        "client.producer.produced": "Acknowledged, TopicBatches, write_records",
        "wire.fields": "unless",
        "wire.primitives": "Buffer",
    },
    Reading(
        "read_acknowledged",
        "Parse the response body at `pos`. Returns None if it is malformed or unusual.",
        ProduceResponse,
        {
            "ProduceResponse": Read(
                "list[Acknowledged]",
                "unless({throttle_time_ms} > 0, {responses.partition_responses})",
            ),
            "PartitionProduceResponse": Read(
                "Acknowledged",
                """unless(
                    {error_code} != 0,
                    Acknowledged({../name|topic_id}, {index}, {base_offset}, {log_append_time_ms}),
                )""",
            ),
        },
        elements="len(data)",
        strict=False,
    ),
    Writing(
        "write_produce",
        "Encode the body of a request. Large batches stay separate buffers.",
        ProduceRequest,
        {
            "ProduceRequest": Write(
                "transactional_id: str | None, acks: int, timeout_ms: int, topics: list[TopicBatches]",
                {
                    "transactional_id": "transactional_id",
                    "acks": "acks",
                    "timeout_ms": "timeout_ms",
                    "topic_data": "topics",
                },
            ),
            "TopicProduceData": Write(
                "topic: TopicBatches, buffers: list[Buffer]",
                {"name": "topic.name", "topic_id": "topic.id", "partition_data": "topic.batches"},
            ),
            "PartitionProduceData": Write(
                "batch: ProducerBatch, buffers: list[Buffer]",
                {"index": "batch.partition", "records": "batch"},
            ),
        },
        buffers="list[Buffer]",
    ),
)

MODULES = {
    "server/datapath/handlers/produce_codec.py": PRODUCE,
    "server/datapath/handlers/fetch_codec.py": FETCH,
    "server/datapath/replicas/follower_codec.py": FOLLOWER,
    "client/fetching/fetch_codec.py": CONSUMER,
    "client/producer/produce_codec.py": PRODUCER,
}
"""The generated files."""
