"""Which jobs does this queue have? The command line and the console take that from `queue_jobs`.

Each partition's leader counts them (`server/share/backlog.py`). Apache Kafka and older nodes report
only a lag, which is an upper bound of the unfinished jobs.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.base import failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.positions import have_leaders
from barnabas.client.admin.probes import Probes
from barnabas.client.admin.progress import LEADER, Failure
from barnabas.client.admin.routes import by_topic, leaders
from barnabas.client.cluster import Cluster
from barnabas.wire.messages import describe_share_group_offsets_request as describe
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
)
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import JOB_COUNTS, JOBS, JobCounts, retried_topic
from barnabas.wording import counted

_TIMEOUT_MS: Final = 8_000


class QueueJobs(NamedTuple):
    """A share group's unfinished jobs in one topic, retried ones included. None means unknown."""

    ready: int | None
    running: int | None
    delayed: int | None
    unfinished: int | None
    oldest_seconds: int | None
    """The age of the oldest unfinished job, by its timestamp. It is also None without a job."""
    waiting_seconds: int | None
    """The longest that a ready job has waited since it was due."""
    exact: bool
    """If not, `ready` and `unfinished` are upper bounds, and more jobs may be delayed."""
    notes: list[str]


async def queue_jobs(cluster: Cluster, group: str) -> dict[str, QueueJobs]:
    """Return a share group's jobs by topic. An unknown group has none. Raises `AdminError`."""
    admin = Admin.over(cluster)
    offsets = (await admin.list_share_group_offsets([group]))[group]
    led = await have_leaders(admin, (topic for topic, _ in offsets))

    async def ask(
        attempt: Attempt, left: list[TopicPartition]
    ) -> dict[TopicPartition, JobCounts | Failure | None]:
        topics = [
            describe.DescribeShareGroupOffsetsRequestTopic(*t) for t in by_topic(left).items()
        ]
        wanted = describe.DescribeShareGroupOffsetsRequestGroup(group, topics)
        wanted.unknown_tags = encode_tag(JOBS)
        request = describe.DescribeShareGroupOffsetsRequest([wanted])
        response = await attempt.ask(request, DescribeShareGroupOffsetsResponse)
        found: dict[TopicPartition, JobCounts | Failure | None] = dict.fromkeys(left)
        for topic in (each for of_group in response.groups for each in of_group.topics):
            for part in topic.partitions:
                tag = find_tag(part.unknown_tags, JOBS)
                found[topic.topic_name, part.partition_index] = (
                    JobCounts(*JOB_COUNTS.unpack_from(tag)) if tag else failure(part.error_code)
                )
        return found

    call = admin._calls().each(
        filter(led.get, led), ask, route=leaders, retried=LEADER, timeout_ms=_TIMEOUT_MS
    )
    counts = await partial_results(call)
    # Without counts, the age is that of the first record from the group's start offset on.
    probes, now_ms = Probes(cluster), cluster.ports.clock.wall_ms()
    spans = {
        name: range(at.start_offset, at.start_offset + at.lag)
        for name, at in offsets.items()
        if not counts.get(name) and at.start_offset is not None and at.lag
    }
    await probes.update(admin, spans)
    ages = {n: max(0, now_ms - p.timestamp) for n, p in probes.found.items() if p.timestamp}
    of_topic: dict[str, list[TopicPartition]] = defaultdict(list)
    for name in sorted(led):
        of_topic[retried_topic(name[0])].append(name)
    found = {}
    for topic, names in of_topic.items():
        known = [each for each in map(counts.get, names) if each]
        if len(known) == len(names):
            found[topic] = _total(topic, known)
            continue
        lags = [offsets[n].lag if n in offsets else None for n in names]
        lag = None if None in lags else sum(filter(None, lags))
        oldest = _seconds([ages.get(n, -1) for n in names] + [each.oldest_ms for each in known])
        why = "is not Barnabas 0.8 or newer" if counts.keys() >= set(names) else "does not respond"
        text = f"Job states are unknown in the topic {topic}, because a partition's leader {why}."
        found[topic] = QueueJobs(None, None, None, lag, oldest, None, lag == 0, [text])
    return found


def _total(topic: str, parts: Sequence[JobCounts]) -> QueueJobs:
    ready, running, delayed, unwritten = (sum(each[n] for each in parts) for n in range(4))
    notes = []
    if not (is_exact := all(each.is_exact for each in parts)):
        notes.append(f"Only part of {topic} was read. The rest counts as ready, but may not be.")
    if unwritten:
        notes.append(f"The dead letters of {counted(unwritten, 'job')} are not written yet.")
    if any(each.is_held for each in parts):
        notes.append(f"An open transaction holds back further records of {topic}.")
    oldest = _seconds([each.oldest_ms for each in parts])
    waiting = _seconds([each.waiting_ms for each in parts])
    total = ready + running + delayed
    return QueueJobs(ready, running, delayed, total, oldest, waiting, is_exact, notes)


def _seconds(ages_ms: list[int]) -> int | None:
    return max(ages_ms) // 1000 if max(ages_ms) >= 0 else None
