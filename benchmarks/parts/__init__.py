"""The comparisons, in the order in which they run. RESULTS.md groups them by product."""

from benchmarks.harness.pages import Headline, Part, Product

_MODES = (
    "Both sides check every record, and producers use `acks=all`. Kafka acknowledges from the page "
    "cache, so *page cache* is equal work. By default Barnabas also syncs to disk before it "
    "acknowledges, which Kafka does not."
)
_CHEAP_CLIENTS = (
    "The clients are one small C program, so the node is the limit. Eight idempotent producers each keep "
    "five requests in flight to 100 partitions. A batch has one record of 100 bytes, unless the row says "
    "otherwise. Two readers follow with fetch sessions, and must get each record once."
)
_LIVE = "*Backlog* and *paced* are [live traffic](README.md#live-traffic)."
_STREAMS = (
    "Each job is one process that reads 150-byte JSON records with 10,000 keys from 4 partitions of "
    "a Barnabas node, unless a row says 48, and commits every second. Only the job's CPU time counts. Each side keeps "
    f"state in its default store. {_LIVE} A delay ends at a reader of the output, and includes each "
    "side's defaults: `gather.ms=60` and `linger.ms=10` for Barnabas, and `linger.ms=100` for Kafka Streams. "
    "Windows' results wait for the commit on both sides. Exactly once, both commit every 100 ms, their default."
)
_SQL = (
    "A sum by country over keyed JSON orders of seven fields, which confluent-kafka wrote in batches "
    "of 100. The time is that of the whole command. All answers are checked. The rows of processor "
    "time count the reader alone, without its start, on 400,000 records, or a third of them in "
    "batches of 3 with lz4. In the rows of *equal work*, confluent-kafka fetches the same 4 partitions "
    "for DuckDB, through a file for JSON, and through fastavro or Protobuf's library and pyarrow. That "
    "program knows the schema, and checks no types. The other rows show the limit: DuckDB reads a "
    "local file of the same JSON, and always runs the same sum over all records."
)

PARTS = (
    Part(
        "capacity",
        "The limit of one node",
        "capacity:measure",
        12,
        f"{_CHEAP_CLIENTS} CPU time is the node's. Latency runs from the time a request was due until "
        f"a reader has its record. {_MODES} The rounds are too short for the kernel to write Kafka's pages, "
        "so the disk limits only Barnabas. In the last rows Kafka syncs too.",
        product=Product.NODE,
    ),
    Part(
        "volumes",
        "One node on a rented volume",
        "volumes:measure",
        65,
        "A real file system on a model of a volume; no cloud was used. The default volume has the limits "
        "of AWS's gp3: 131 MB/s and 3,000 operations/s. The small one has 105 MB/s and 500. An operation "
        "takes 1 and 3 ms, and unused allowance keeps for 0.25 s. The C client of the part above runs 16 "
        "producers. *Flat out* is 15 KB batches into 100 partitions for 5 s, and its rate includes the time "
        "to write the dirty pages afterwards. Before it come 3 s each at 0.5, 10 and 40 MB/s. "
        "The other load is 10.7 MB/s of 1 KB batches for 25 s. "
        "Its p99 includes the first seconds after a pause. If the machine has reclaimed the page cache by "
        "then, as virtual machines may, the last page of each segment and index must be read again. "
        "By default Barnabas syncs before it acknowledges, and Kafka does not. The part needs root and 20 GB of memory.",
        product=Product.NODE,
    ),
    Part(
        "brokers",
        "Two brokers in one node",
        "brokers:measure",
        6,
        "`--brokers 2` beside the default, with the C client of *The limit of one node* on the same "
        "cores. Both sides have equally many batches in flight. *Full* requests have twelve batches, "
        "and *thin* ones have one. *Halved* is twelve for one broker and six for two, as when a "
        "producer splits the same batches between them. One broker's rates differ from those of "
        "*The limit of one node*, because full and thin requests have 16 producers instead of 8, and a "
        "deeper queue makes a batch cheaper. The halved row repeats that part's load at another time.",
        product=Product.NODE,
    ),
    Part(
        "brokers-idle",
        "An idle node with 16 brokers",
        "brokers:idle",
        3,
        "One node with 100 partitions and no clients. The figures are sums over its 17 processes, so "
        "memory that they share counts for each.",
        product=Product.NODE,
    ),
    Part(
        "keyed",
        "Keyed traffic",
        "keyed:measure",
        15,
        "Four Java producers send 1 KB records with random keys to 100 partitions of one node, and two "
        "consumers read along. Clients have their default settings. Latency runs from the time a record "
        "was due until a consumer has it; the first half second of a round is left out. CPU and memory "
        f"are the node's. {_MODES}\n\n![Latency against rate, for Barnabas and Apache Kafka](latency.svg)",
        product=Product.NODE,
    ),
    Part(
        "node",
        "One node, one partition",
        "node:measure",
        12,
        f"{_MODES} Topics have one partition. librdkafka produces and consumes in bulk, and is "
        "itself the limit when it consumes. The other rows send prepared requests of one 100-byte "
        "record, on 1 or 20 connections. Latencies leave out stalls of the whole machine. The rates in bulk "
        "are far above those of the other parts, because a batch has thousands of records.",
        product=Product.NODE,
    ),
    Part(
        "clients",
        "The Python client",
        "clients:measure",
        25,
        f"{_LIVE} Barnabas parses JSON with its `Json()`, and the peers with `json.loads`. *Full batches* "
        "have records of 50 to 150 bytes with random keys, one in ten with a header, on 100 partitions. "
        "CPU time is that of the whole program, with its pacing loop. Settings are the defaults, except "
        "that the peers are idempotent and linger for 5 ms, as Barnabas does, and confluent-kafka's "
        "consumer does not pause for a second when its queue is full. confluent-kafka has no call "
        "for many records, so `produce` is the peer of all three ways to send. It reads with "
        "`consume(1000)`, and with `poll` when it has caught up. A *gathering* consumer has `gather.ms=24`, "
        "and 12 partitions.",
        product=Product.CLIENT,
    ),
    Part(
        "avro",
        "Avro consumers",
        "clients:avro",
        4,
        "Each client reads a backlog of orders with six fields, stored in batches of one to five "
        "records with lz4, and makes a dict of each. confluent-kafka and aiokafka use Confluent's "
        "`AvroDeserializer`.",
        product=Product.CLIENT,
    ),
    Part(
        "lost-node",
        "An application when a node is lost",
        "failover:lost_node",
        15,
        "A producer sends 50 records a second to 30 partitions with three replicas, and a group's "
        "consumer reads them. The active controller's node, which leads a third of them, gets `kill -9` "
        "or `kill -STOP`. The figure is the longest time from `send` to the consumer. Each side has its "
        "own clients, Python's or Java's, and default timeouts. A stopped process closes no connection, "
        "like a machine without power, so Java's clients wait for `request.timeout.ms`.",
        product=Product.CLUSTER,
    ),
    Part(
        "failover",
        "Failover",
        "failover:measure",
        6,
        "The time from `kill -9` of the active controller's node until each of 30 partitions has "
        "taken a write, with three replicas and default timeouts. There is no warm-up, and on both sides "
        "the producer retries after 20 to 100 ms. Kafka waits "
        "9 s for the broker's session to end, while Barnabas acts on the refused connection.",
        product=Product.CLUSTER,
    ),
    Part(
        "zookeeper",
        "Failover with ZooKeeper",
        "zookeeper:measure",
        4,
        "The same `kill -9`, but the three brokers keep their metadata in ZooKeeper.",
        product=Product.CLUSTER,
    ),
    Part(
        "recovery",
        "Recovery",
        "capacity:recovery",
        6,
        "One node takes 48,000 batches of 1 KB in four seconds, which is more than Barnabas's journal "
        "holds, and is killed. The time runs from its new start until each of the 100 partitions has "
        "taken a write. Kafka's includes the wait for its old session to end.",
        product=Product.NODE,
    ),
    Part("streams", "Streams", "streams:measure", 20, _STREAMS, "Kafka Streams", Product.STREAMS),
    Part("sql", "SQL", "sql:measure", 5, _SQL, equal_work=False),
    Part(
        "connect",
        "Connect",
        "connect:measure",
        15,
        f"One distributed worker on a Barnabas node. {_LIVE} A sink writes it from 12 partitions to a "
        "file, as strings. For *full batches*, the worker copies lines of 100 bytes from a file to a topic, "
        "and from there to another file. Only the worker's CPU time counts. The copy is checked.",
        "Kafka Connect",
        product=Product.CONNECT,
    ),
    Part(
        "gateway",
        "The HTTP gateway",
        "gateway:measure",
        8,
        "The peer is one process of FastAPI and confluent-kafka, on uvicorn with uvloop and httptools. Both "
        "sides wait for the acknowledgement, check JSON Lines, and store logs flat and with gzip. Single "
        "records of 100 bytes come on 50 connections. Four connections send 1,000 such lines in a request, "
        "or 512 logs with five attributes in Protobuf with gzip. Only the server's CPU time counts. The "
        "*browsers* are sockets of one process on the same cores. Each gets every record, ten a second. "
        "The p99 runs from the time a record was due until a browser has it.",
    ),
    Part(
        "live-cluster",
        "Three nodes on live traffic",
        "live_cluster:measure",
        6,
        "confluent-kafka sends 500 keyed records a second to 12 partitions with three replicas and "
        "`acks=all`, and reads what is committed. The CPU time is the sum over the three nodes. "
        "Barnabas syncs each write on each replica, and Kafka does not.",
        product=Product.CLUSTER,
    ),
    Part(
        "idle",
        "An idle cluster",
        "idle:measure",
        5,
        "Three Barnabas nodes with default settings and no clients. Each partition has three "
        "replicas and one record.",
        product=Product.CLUSTER,
    ),
    Part(
        "balancing",
        "While the balancer moves replicas",
        "balancing:measure",
        5,
        "Three Barnabas nodes. confluent-kafka sends 500 records a second to 12 partitions with two "
        "replicas and 160 MB. The balancer moves one replica of each at its default throttle, some of "
        "them leaders.",
        product=Product.CLUSTER,
    ),
    Part(
        "start",
        "Start and memory",
        "node:start",
        3,
        "One node starts on a formatted, empty directory. Kafka's heap may grow to 1 GB. Memory grows "
        "with [traffic](#keyed-traffic) and with [partitions](#an-idle-cluster).",
        product=Product.NODE,
    ),
    Part(
        "share-consumer",
        "The Python share consumer",
        "share_consumer:measure",
        16,
        f"{_LIVE} *Full batches* have records of 100 bytes. "
        "Each client reads records from one partition of a Barnabas node, and accepts each "
        "one. The time runs from the first record to the last confirmation. *Whole batches* is "
        "`share.acquire.mode=batch_optimized`, as librdkafka acquires them, and so is equal work.",
        product=Product.CLIENT,
    ),
    Part(
        "capture-mysql",
        "Change capture from MySQL",
        "mysql:measure",
        12,
        "A worker reads a MySQL table, then inserts from its binary log, and writes JSON without an "
        "envelope. Debezium runs in Kafka Connect. Only the worker's CPU time counts.",
        "Debezium",
        product=Product.CONNECT,
    ),
    Part(
        "pipeline",
        "From PostgreSQL to PostgreSQL",
        "pipeline:measure",
        16,
        "pgbench's transactions, of four rows each, go through change capture, a Barnabas node and "
        "the SQL sink into a second database. The tables are compared after every round. Each side "
        "has one worker for capture and one for the sink, and only their CPU time and memory count. "
        "Kafka Connect runs Debezium's source and JDBC sink. Neither includes an Avro converter, so "
        "they use JSON with schemas, and *Barnabas, JSON* is the equal work. The delay runs from a "
        "transaction's start until its history row is inserted into the copy. It includes Debezium's "
        "default `poll.interval.ms` of 500, or 100 *at equal delay*. The last rows compare Barnabas with itself, and their JSON "
        "has no schemas. Their sink reads a backlog from 12 partitions.",
        "Debezium",
        product=Product.CONNECT,
    ),
    Part(
        "events",
        "The event store",
        "events:measure",
        8,
        "Each append adds one event of 200 bytes to a key with a random UUID, at its expected version. "
        "No two writers share a key. The peer is the recorder of the package `eventsourcing`, on "
        "PostgreSQL with its default settings. Both servers are one node that syncs before it responds, "
        "and both give all events one order. CPU time is that of the client and the server together. "
        "The eight writers are tasks or threads of one process. Ours share a connection, so their "
        "appends share requests and syncs, while the peer's have a connection each.",
    ),
    Part(
        "processing",
        "Parallel processing by key",
        "processing:measure",
        4,
        "`Consumer.process` in the order of keys beside a plain `async for`, on one partition. The "
        "handler waits 20 ms (`concurrency=1000`), or computes in two processes.",
        product=Product.CLIENT,
    ),
)

_NODE = Headline(
    "the most small writes that one node takes",
    "capacity",
    "12 batches in a request",
    repeats=(
        Headline("", "capacity", "12 batches in a request, both synced"),
        Headline("", "brokers", "halved requests", "one broker"),
    ),
)
_LARGE = Headline("the most writes of 15 KB that one node takes", "capacity", "15 KB records")
_DELAY = Headline("the delay from producer to consumer", "node", "produce to fetch, p50")
_VOLUME = Headline(
    "throughput on a model of a cloud disk (3,000 IOPS)",
    "volumes",
    "default volume, ext4, flat out",
)
_SLOW_VOLUME = Headline(
    "throughput on a model of a slow cloud disk (500 IOPS)",
    "volumes",
    "small volume, ext4, flat out",
)
_CRASH = Headline("an application's pause when a node crashes", "lost-node", "longest delay, crash")
_SILENCE = Headline(
    "an application's pause when a machine goes silent",
    "lost-node",
    "longest delay, silent machine",
)
_MEMORY = Headline("a node's memory at 10,000 records/s", "keyed", "10,000/s: memory")
_CLIENT = Headline("a Python consumer at 500 records/s", "clients", "paced consumer, 12 partitions")
_PIPELINE = Headline(
    "copying PostgreSQL flat out", "pipeline", "flat out: both workers", "Barnabas, JSON"
)
_PACED_PIPELINE = Headline(
    "copying PostgreSQL at 100 transactions/s",
    "pipeline",
    "100 transactions a second: both workers",
    "Barnabas, JSON",
)

HEADLINES = (
    _NODE,
    _DELAY,
    _VOLUME,
    _SLOW_VOLUME,
    _MEMORY,
    _CRASH,
    _SILENCE,
    _CLIENT,
    _PIPELINE,
    _PACED_PIPELINE,
)
"""The README's table. The sentence above it must be true for each row."""
SUMMARY = (
    _NODE,
    _CRASH,
    _SILENCE,
    _MEMORY,
    _CLIENT,
    Headline("a Python consumer on a backlog of Avro", "avro", "backlog as Avro, 12 partitions"),
    Headline("a Streams job on a backlog", "streams", "parse, filter, change, write: backlog"),
    _LARGE,
    _DELAY,
    _SLOW_VOLUME,
    _PACED_PIPELINE,
)
"""The opening of RESULTS.md, to which the two largest losses are added."""
