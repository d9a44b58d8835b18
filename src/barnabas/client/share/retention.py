"""Warns of a job that its topic's retention may delete before it is due.

The job is still postponed, because raising `retention.ms` in time saves it.
"""

from collections.abc import Callable, Coroutine
from typing import Any, Final

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import TOPIC_RESOURCE, read_configs
from barnabas.client.share.held_back import REPEAT_MS
from barnabas.client.share.records import ShareEvent
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")
_DEFAULT_RETENTION_MS: Final = 7 * 86_400_000


class RetentionCheck:
    """Reads each topic's configs, and warns of it, at most once a minute."""

    def __init__(
        self, cluster: Cluster, spawn: Callable[[Coroutine[Any, Any, None]], object]
    ) -> None:
        self._cluster, self._spawn = cluster, spawn
        self._oldest: dict[str, tuple[int, int, int]] = {}
        """For each topic being watched, the job that will be oldest when it is due, as (age in ms,
        partition, offset).
        """
        self._configs: dict[str, dict[str, str]] = {}
        """The configs of the watched topics. A warning removes the entry, so it is not repeated."""

    def postponed(self, event: ShareEvent, due_ms: int) -> None:
        """Check a job that waits until the wall-clock time `due_ms`."""
        if event.timestamp < 0:
            return
        topic, job = event.topic, (due_ms - event.timestamp, event.partition, event.offset)
        if topic not in self._oldest:
            self._spawn(self._watch(topic))
        self._oldest[topic] = max(job, self._oldest.get(topic, job))
        self._check(topic)

    async def _watch(self, topic: str) -> None:
        self._configs[topic] = await read_configs(self._cluster, TOPIC_RESOURCE, topic)
        self._check(topic)
        await self._cluster.ports.clock.sleep(REPEAT_MS)
        self._configs.pop(topic, None)
        del self._oldest[topic]

    def _check(self, topic: str) -> None:
        if (configs := self._configs.get(topic)) is None:
            return
        age_ms, partition, offset = self._oldest[topic]
        kept_ms = int(configs.get("retention.ms") or _DEFAULT_RETENTION_MS)
        if 0 <= kept_ms <= age_ms and "delete" in configs.get("cleanup.policy", "delete"):
            del self._configs[topic]
            kept = kept_ms if configs else "unknown (reading it needs the ACL DescribeConfigs)"
            _log.warning(
                "%s-%d at offset %d is due %d ms after its timestamp, but the topic's retention.ms "
                "is %s, so such jobs may be deleted before they run. To keep them, call "
                "admin.incremental_alter_configs({ConfigResource(ResourceType.TOPIC, %r): "
                "[ConfigChange('retention.ms', AlterOp.SET, '%d')]}), or run: barnabas "
                "configs alter topic %s --set retention.ms=%d",
                *(topic, partition, offset, age_ms, kept),
                *(topic, age_ms + _DEFAULT_RETENTION_MS) * 2,
            )
