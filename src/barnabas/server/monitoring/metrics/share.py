"""Metrics of share groups on the partitions that a node leads."""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

from barnabas.metrics.prometheus import counter, gauge, head, text
from barnabas.server.config.own import is_queue
from barnabas.server.metadata.image.configs import GROUP
from barnabas.wire.share_tags import RETRIED, JobCounts, retried_topic

if TYPE_CHECKING:
    from barnabas.server.coordinators.share.shard import ShareKey
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.share.sessions import ShareSessions

#: When a share group gives up on delivering a record, the record's offset is reported for this
#: long.
RECENT_MS: Final = 3_600_000
_TYPES: Final = ("Gap", "Accept", "Release", "Reject", "Renew")


def queue_ids(image: MetadataImage) -> list[str]:
    """The groups whose configs make them queues."""
    configs = image.configs.resources.items()
    return [name for (kind, name), own in configs if kind == GROUP and is_queue(own)]


def jobs(counts: Mapping[ShareKey, JobCounts], image: MetadataImage) -> Iterator[str]:
    """Yield the unfinished jobs of queues, and their ages. An age that is unknown is left out."""
    rows = []
    for (group_id, topic_id, index), each in counts.items():
        if (topic := image.topics.by_id.get(topic_id)) is not None:
            name = retried_topic(topic.name)
            place = f'topic="{name}",partition="{index if name == topic.name else RETRIED}"'
            rows.append((f"group={text(group_id)},{place}", each))
    name = "barnabas_queue_jobs"
    yield head(
        name, "gauge", "A queue's jobs by state. In a long backlog, ready is an upper bound."
    )
    for labels, each in rows:
        for state in ("ready", "running", "delayed"):
            yield f'{name}{{{labels},state="{state}"}} {getattr(each, state)}\n'
    name = "barnabas_queue_oldest_job_seconds"
    yield head(name, "gauge", "The age of a queue's oldest job that is ready, running or delayed.")
    for labels, each in rows:
        if each.oldest_ms >= 0 or not each.ready + each.running + each.delayed:
            yield f"{name}{{{labels}}} {max(0, each.oldest_ms) / 1000}\n"


def share(sessions: ShareSessions) -> Iterator[str]:
    """Yield the metrics of share sessions, share partitions, and the outcomes of deliveries."""
    counters = sessions.counters
    name = "kafka_server_sharesessioncache"
    yield gauge(f"{name}_sharesessionscount", "Share sessions.", len(sessions.sessions))
    loaded = sum(map(len, sessions.leaders.values()))
    yield gauge("barnabas_share_partitions", "Share partitions that are loaded.", loaded)
    name = "kafka_server_sharegroupmetrics_recordacknowledgements_total"
    yield head(name, "counter", "Acknowledged records, by type.")
    for number, label in enumerate(_TYPES):
        yield f'{name}{{acktype="{label}"}} {counters.acknowledged[number]}\n'
    name = "barnabas_share"
    about = "Offsets between the start and the end of share partitions."
    yield gauge(f"{name}_records_in_flight", about, counters.in_flight)
    yield counter(f"{name}_records_acquired_total", "Deliveries of records.", counters.acquired)
    yield counter(f"{name}_locks_expired_total", "Records whose lock expired.", counters.expired)
    about = "Offsets that were deleted from their topic before a share group had finished them."
    yield counter(f"{name}_records_deleted_total", about, counters.deleted)
    yield counter(
        f"{name}_dead_letters_total", "Dead-letter records written.", counters.dead_letters
    )
    about = "Failed attempts to write dead-letter records. They are retried."
    yield counter(f"{name}_dead_letter_failures_total", about, counters.failed_dead_letter_writes)
    about = "Records that a share group gave up on, without any member having accepted them."
    yield counter(f"{name}_records_given_up_total", about, counters.given_up)
    about = "Records that were given up on without being written to a dead-letter topic."
    yield counter(f"{name}_records_dropped_total", about, counters.dropped)
    name = "barnabas_share_given_up_offset"
    yield head(
        name, "gauge", "The offset that a share group last gave up on. It is reported for one hour."
    )
    for source, offset in sessions.given_up_within(RECENT_MS).items():
        labels = (
            f'group={text(source.group_id)},topic="{source.topic}",'
            f'partition="{source.partition}",dead_letter="{str(source.dead_letter).lower()}"'
        )
        yield f"{name}{{{labels}}} {offset}\n"
