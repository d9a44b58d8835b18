"""Metrics of topics, requests and connections."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from barnabas.metrics.http_port import certificate_samples
from barnabas.metrics.names import DESCRIPTIONS, Sample
from barnabas.metrics.prometheus import MS, gauge, head, render, summary, text
from barnabas.server.datapath.network.memory_budget import MemoryBudget
from barnabas.server.datapath.network.request_times import ApiTimes, RequestRecorder
from barnabas.server.datapath.replicas.fetch_sessions import FetchSessionCache
from barnabas.server.datapath.replicas.topic_counters import TopicCounters, TopicTable
from barnabas.server.monitoring.loop_watch import LoopWatch
from barnabas.server.network.listener import ListenerContext
from barnabas.wire.apis import API

PRODUCE, FETCH, JOIN_GROUP = 0, 1, 11

_TOPIC_FAMILIES: Final = (
    ("messagesin", "events_in", "Records produced."),
    ("bytesin", "bytes_in", "Bytes of batches produced."),
    ("bytesout", "bytes_out", "Bytes of batches fetched."),
    ("bytesrejected", "bytes_rejected", "Bytes of batches that were too large."),
    ("totalproducerequests", "produces", "Partitions in Produce requests."),
    ("failedproducerequests", "failed_produces", "Partitions in Produce requests that failed."),
    ("totalfetchrequests", "fetches", "Partitions in Fetch responses."),
    ("failedfetchrequests", "failed_fetches", "Partitions in Fetch responses that had an error."),
)
_PHASES: Final = (
    (
        "totaltimems",
        "total",
        "Time from a request's arrival until its response is passed to the kernel.",
    ),
    ("requestqueuetimems", "queue", "Time that a request waited behind other requests."),
    ("localtimems", "local", "Time that a request's handler ran on the event loop."),
    (
        "remotetimems",
        "remote",
        "Time that a request waited for the disk, for data or for other work.",
    ),
    ("responsequeuetimems", "held", "Time that a response waited for the responses before it."),
    (
        "responsesendtimems",
        "sending",
        "Time until a response that was ready to send was passed to the kernel.",
    ),
)


def topics(table: TopicTable) -> Iterator[str]:
    """Yield each topic's traffic counters, and an unlabelled total that includes deleted topics."""
    found = table.items()
    total = TopicCounters()
    total.add(table.gone)
    for _, counters in found:
        total.add(counters)
        yield ""
    for suffix, field, about in _TOPIC_FAMILIES:
        name = f"kafka_server_brokertopicmetrics_{suffix}_total"
        yield head(name, "counter", about)
        yield f"{name} {getattr(total, field)}\n"
        for topic, counters in found:
            yield f'{name}{{topic="{topic}"}} {getattr(counters, field)}\n'


def requests(
    recorder: RequestRecorder, listeners: Sequence[ListenerContext], now_ms: int
) -> Iterator[str]:
    """Yield each API's request count by version, and the time spent in each phase of a request."""
    versions: Counter[tuple[int, int]] = Counter()
    for listener in listeners:
        for api_version, entry in listener.table.items():
            if entry.count:
                versions[api_version] += entry.count
    name = "kafka_network_requestmetrics_requests_total"
    yield head(name, "counter", "Requests answered.")
    for (key, version), count in sorted(versions.items()):
        yield f'{name}{{request="{API[key].name}",version="{version}"}} {count}\n'
    used = [times for _, times in sorted(recorder.apis.items()) if times.total.count]
    for suffix, phase, about in _PHASES:
        name = f"kafka_network_requestmetrics_{suffix}"
        yield head(name, "summary", about)
        for times in used:
            yield from _phase(name, phase, times, now_ms)


def _phase(name: str, phase: str, times: ApiTimes, now_ms: int) -> Iterator[str]:
    # Kafka reports a consumer's fetch as both "Fetch" and "FetchConsumer". Here every fetch is
    # reported under both labels, which matches Kafka as long as no follower fetches.
    labels = ("Fetch", "FetchConsumer") if times.name == "Fetch" else (times.name,)
    for label in labels:
        of = None if phase == "total" else times.total
        yield summary(name, f'request="{label}",', getattr(times, phase), now_ms, MS, of=of)


def certificates(listeners: Sequence[ListenerContext], of_port: list[Sample]) -> Iterator[str]:
    """Yield the state of the certificate of each TLS listener, after that of the metrics port."""
    samples = list(of_port)
    for each in listeners:
        if (security := each.security) is not None and security.protocol.endswith("SSL"):
            samples += certificate_samples(each.name, security.expires_ms, security.reload_error)
    name = "barnabas_certificate_expiry_timestamp_seconds"
    yield render(samples) or head(name, "gauge", DESCRIPTIONS[name])


def connections(
    memory: MemoryBudget,
    cache: FetchSessionCache,
    listeners: Sequence[ListenerContext],
    watch: LoopWatch,
) -> Iterator[str]:
    """Yield the metrics of connections, waiting requests, memory, fetch sessions and idle time."""
    sockets = "kafka_server_socket_server_metrics"
    for suffix, kind, about in (
        ("connection_count", "gauge", "Open connections."),
        ("connection_creation_total", "counter", "Connections accepted."),
        ("connection_close_total", "counter", "Connections closed."),
    ):
        yield head(f"{sockets}_{suffix}", kind, about)
        for each in listeners:
            values = {
                "connection_count": len(each.connections),
                "connection_creation_total": each.accepted,
                "connection_close_total": each.accepted - len(each.connections),
            }
            labels = f'listener={text(each.name)},networkProcessor="0"'
            yield f"{sockets}_{suffix}{{{labels}}} {values[suffix]}\n"
    name = "barnabas_throttled_connections"
    yield head(name, "gauge", "Connections that are not read because of a quota.")
    for each in listeners:
        yield f"{name}{{listener={text(each.name)}}} {len(each.muted)}\n"
    waiting, queued = Counter[int](), 0
    for each in listeners:
        for connection in list(each.connections):
            waiting.update(request.api_key for request in connection.pending)
            queued += len(connection.backlog)
            yield ""
    purgatory = "kafka_server_delayedoperationpurgatory_purgatorysize"
    yield head(purgatory, "gauge", "Requests that wait for their acknowledgement or for data.")
    for key, label in ((PRODUCE, "Produce"), (FETCH, "Fetch"), (JOIN_GROUP, "Rebalance")):
        yield f'{purgatory}{{delayedOperation="{label}"}} {waiting[key]}\n'
    socket_server = "kafka_network_socketserver"
    yield gauge(
        "kafka_network_requestchannel_requestqueuesize",
        "Requests that are queued behind earlier requests of their connection.",
        queued,
    )
    yield gauge(
        f"{socket_server}_networkprocessoravgidlepercent", "Event loop's idle fraction.", watch.idle
    )
    yield gauge(
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        "The fraction of time that the event loop, which also runs the handlers, is idle.",
        watch.idle,
    )
    free, used, unsent = max(0, memory.limit - memory.used), memory.all_used, memory.all_unsent
    yield gauge(f"{socket_server}_memorypoolavailable", "Bytes free for incoming requests.", free)
    yield gauge(f"{socket_server}_memorypoolused", "Bytes held by incoming requests.", used)
    yield gauge(
        "barnabas_unsent_bytes", "Bytes of responses that clients have not read yet.", unsent
    )
    yield gauge(
        f"{socket_server}_expiredconnectionskilledcount",
        "Connections closed because they were idle.",
        sum(each.expired for each in listeners),
    )
    sessions = "kafka_server_fetchsessioncache"
    cached = [len(session.partitions) for session in cache]
    yield gauge(f"{sessions}_numincrementalfetchsessions", "Fetch sessions.", len(cached))
    yield gauge(
        f"{sessions}_numincrementalfetchpartitionscached",
        "Partitions in all fetch sessions.",
        sum(cached),
    )
