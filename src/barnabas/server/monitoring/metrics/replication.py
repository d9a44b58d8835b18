"""Metrics of replication: the ISR, fetchers, throttles and replicated bytes."""

from collections.abc import Iterator

from barnabas.metrics.prometheus import counter, gauge, head, text
from barnabas.server.datapath.replicas.topic_counters import TopicTable
from barnabas.server.replicas.replication import Replication


def replication(state: Replication, topics: TopicTable) -> Iterator[str]:
    """Yield this broker's replication metrics, both as a leader and as a follower."""
    name = "kafka_server_replicamanager"
    yield counter(
        f"{name}_isrshrinks_total",
        "Times that an ISR shrank because a follower lagged.",
        state.isr.shrinks,
    )
    yield counter(f"{name}_isrexpands_total", "Times that an ISR grew.", state.isr.expands)
    yield counter(
        f"{name}_failedisrupdates_total", "ISR changes that were refused.", state.isr.failures
    )
    counters = [topics.gone, *(each for _, each in topics.items())]
    name = "kafka_server_brokertopicmetrics"
    received = sum(each.replication_bytes_in for each in counters)
    yield counter(f"{name}_replicationbytesin_total", "Bytes fetched from leaders.", received)
    sent = sum(each.replication_bytes_out for each in counters)
    yield counter(f"{name}_replicationbytesout_total", "Bytes sent to followers.", sent)
    for side, throttle in (
        ("leader", state.leader_throttle),
        ("follower", state.follower_throttle),
    ):
        about = f"Bytes that this broker has replicated as the {side} of throttled replicas."
        yield counter(f"barnabas_{side}_replication_throttled_bytes_total", about, throttle.total)
    yield gauge(
        "barnabas_incomplete_replicas",
        "Replicas that lost committed records and have not caught up.",
        state.incomplete_replicas,
    )
    yield from _fetchers(state)
    yield from _faults(state)
    name = "barnabas_producers_held_back_seconds_total"
    yield head(name, "counter", "Time in which writes have queued for a disk or for a follower.")
    for cause, which, held in state.pacing.causes():
        yield f'{name}{{cause="{cause}",name={text(which)}}} {held.total_ms / 1000}\n'
    about = "Followers that this leader keeps out of its ISRs because they held producers back."
    yield gauge("barnabas_degraded_followers", about, len(state.degraded.slow_ms))


def _faults(state: Replication) -> Iterator[str]:
    healer, handover = state.healer, state.handover
    yield gauge("barnabas_damaged_replicas", "Replicas with unreadable offsets.", len(healer.cases))
    about = "Damaged replicas for which no broker has an intact copy."
    lost = sum(case.no_copy for case in healer.cases.values())
    yield gauge("barnabas_unrepairable_replicas", about, lost)
    about = "Segments that a repair has replaced."
    yield counter("barnabas_repaired_segments_total", about, healer.repaired_segments)
    about = "Bytes whose checksums the background scrub has verified."
    yield counter("barnabas_scrubbed_bytes_total", about, healer.scrubber.bytes_total)
    about = "Passes of the scrub over all logs."
    yield counter("barnabas_scrub_passes_total", about, healer.scrubber.passes_total)
    fetchers = state.fetchers.values()
    refusing = sum(each.refuses > 0 for one in fetchers for each in one.partitions.values())
    about = "Followers that keep committed records which their leader lacks."
    yield gauge("barnabas_diverged_replicas", about, refusing)
    about = "How long a write or sync of the logs has been hanging, or 0 below the stall timeout."
    yield gauge("barnabas_disk_stalled_seconds", about, handover.stalled_ms / 1000)
    about = "Times that this broker gave up partitions because no follower reached it."
    yield counter("barnabas_unreachable_handovers_total", about, handover.unreachable_total)


def _fetchers(state: Replication) -> Iterator[str]:
    fetchers = list(state.fetchers.items())
    most = failed = 0
    name = "kafka_server_fetcherlagmetrics_consumerlag"
    if fetchers:
        yield head(name, "gauge", "A follower's lag in offsets. Followers without lag are omitted.")
    for leader_id, fetcher in fetchers:
        client = text(f"ReplicaFetcherThread-0-{leader_id}")
        for followed in list(fetcher.partitions.values()):
            hosted = followed.hosted
            lag = hosted.replica.leader_high_watermark - hosted.log.end_offset
            most = max(most, lag)
            failed += followed.failure is not None
            if lag <= 0:
                yield ""
                continue
            labels = f'clientId={client},topic={text(hosted.topic)},partition="{hosted.index}"'
            yield f"{name}{{{labels}}} {lag}\n"
    for suffix, about, value in (
        ("maxlag", "The largest lag of a follower on this broker, in offsets.", most),
        (
            "failedpartitionscount",
            "Partitions that fail to replicate. The node's log says why.",
            failed,
        ),
    ):
        name = f"kafka_server_replicafetchermanager_{suffix}"
        yield f'{head(name, "gauge", about)}{name}{{clientId="Replica"}} {value}\n'
