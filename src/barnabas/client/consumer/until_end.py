"""Finds where `until_end` stops, and when a member may leave the rest to its group.

A classic group assigns partitions only when every member has answered or timed out. A KIP-848 group
assigns at once, and a member that was killed keeps its partitions until its session ends. So there
a reader also waits for the partitions that it lacks: until it gets them, their committed offsets
reach the end, or a session timeout has shown that their owner lives.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from functools import partial
from typing import Final

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.commits import OffsetCommitter
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.coordinator import GROUP_RESOURCE, read_configs
from barnabas.client.errors import ClientError
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

_log = get_logger("barnabas.client")
NEW_TOPIC_MS: Final = 2_000
"""How long a missing topic is looked for, since a broker may not know a new one yet."""
CHECK_MS: Final = 500


async def find_ends(
    cluster: Cluster,
    config: ConsumerConfig,
    topics: Iterable[str],
    assigned: Iterable[TopicPartition],
    created: Container[str],
) -> dict[TopicPartition, int]:
    """Return the end offsets of `assigned`, and of all partitions of `topics`.

    Raises `KafkaError` if a topic does not exist. One that was `created` by subscribing only gets a
    warning, because a scheduled job may rightly run before the first record is written.
    """
    names = list(assigned)
    for topic in sorted(topics):
        look_up = partial(cluster.topic, topic, create=config.allow_auto_create_topics, reads=True)
        state = await cluster.repeating(look_up, NEW_TOPIC_MS)
        names += [(topic, index) for index in state.partitions]
    wanted = dict.fromkeys(names, LATEST)
    found = await list_offsets(cluster, wanted, read_committed=config.read_committed)
    for topic in sorted(set(topics) - {name[0] for name, end in found.items() if end.offset}):
        if topic in created:
            _log.warning("topic %r did not exist until this subscription: check its name", topic)
        else:
            _log.warning("topic %r has never held a readable record: check its name", topic)
    return {name: each.offset for name, each in found.items()}


async def watch_group(
    cluster: Cluster,
    commits: OffsetCommitter,
    group_id: str,
    unread: dict[TopicPartition, int],
    held: Callable[[], Mapping[TopicPartition, object] | None],
) -> None:
    """Remove from `unread`, which has end offsets, the partitions that need not be waited for.

    `held` returns this member's partitions, or None during a rebalance.
    """
    clock, configs = cluster.ports.clock, await read_configs(cluster, GROUP_RESOURCE, group_id)
    # If the configs may not be read, assume the most that brokers allow by default.
    limit_ms = int(configs.get("consumer.session.timeout.ms") or 60_000)
    limit_ms += 2 * int(configs.get("consumer.heartbeat.interval.ms") or 15_000)
    since_ms = clock.monotonic_ms()
    while unread:
        await clock.sleep(CHECK_MS)
        began_ms, own = clock.monotonic_ms(), held()
        lacking = [] if own is None else sorted(unread.keys() - own.keys())
        try:
            committed = await commits.committed(lacking) if lacking else {}
        except ClientError, KafkaError:
            lacking, committed = [], {}
        # A slow response may come from a new coordinator, which starts all sessions anew.
        if not lacking or clock.monotonic_ms() - began_ms > 2 * CHECK_MS:
            since_ms = clock.monotonic_ms()
        for name in unread.keys() & lacking:
            if name in committed and committed[name].offset >= unread[name]:
                del unread[name]
            elif began_ms - since_ms > limit_ms:
                _log.warning("until_end leaves %s-%d to another member of %r", *name, group_id)
                del unread[name]
