"""`KeptOffsets`: keeps a group's offset for as long as the record that it points to.

An offset is *overdue* once it has been unused for `offsets.retention.minutes`. Unless that config is
set, an overdue offset expires only when its partition starts after it, or when memory is short.
Then the groups that have been unused for longest go first. An offset that is not overdue never
makes way, so a flood of commits can't push a live group out.

A shard knows neither the partitions nor the other shards. So a periodic *review* finds out which
overdue offsets may go, and passes that to the shards' expiry scans (`groups/offsets/expiry.py`).
"""

from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import OFFSETS_BYTES
from barnabas.server.coordinators.core.allowance import Allowance
from barnabas.server.coordinators.groups.offsets.expiry import Released, overdue_offsets
from barnabas.server.coordinators.groups.offsets.table import GROUP_BYTES, OFFSET_BYTES
from barnabas.server.replicas.log_offsets import EARLIEST, log_offsets
from barnabas.server.requests.limit_log import limit_text
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.coordinators.parts import CoordinatorParts
    from barnabas.server.coordinators.runtime import CoordinatorRuntime
    from barnabas.wire.partitions import TopicIdPartition

log = get_logger("barnabas.server")

SHORT_PERCENT: Final = 80
"""Memory is short above this share of its limit. New groups are refused only above 90%."""
RELIEVED_PERCENT: Final = 70
"""Groups are then evicted down to this share."""


class KeptOffsets:
    """Reviews the overdue offsets of all shards of a node, every `interval_ms`."""

    def __init__(
        self,
        parts: CoordinatorParts,
        runtime: CoordinatorRuntime[GroupShard],
        memory: Allowance,
        interval_ms: int,
    ) -> None:
        self._parts, self._node, self._runtime = parts, parts.node, runtime
        self._memory, self._interval_ms = memory, interval_ms
        self._timer = self._node.clock.call_later(interval_ms, self._begin)
        #: Whether no review is running, and the last one left groups that could be evicted.
        self._can_evict = self._reviewing = False

    def check_memory(self) -> None:
        """Review at once if memory is short, and that would help."""
        if self._can_evict and self._memory.beyond(SHORT_PERCENT):
            self._begin()

    def stop(self) -> None:
        """Cancel the next review."""
        self._timer.cancel()
        self._can_evict = False

    def _begin(self) -> None:
        self.stop()
        self._timer = self._node.clock.call_later(self._interval_ms, self._begin)
        if not self._reviewing:
            self._reviewing = True
            self._node.spawn(self._review())

    async def _review(self) -> None:
        node, parts = self._node, self._parts
        try:
            used_ms, sizes, names = await self._find_overdue()
            starts = await log_offsets(node, parts.logs.partitions, parts.peers, names, EARLIEST)
        finally:
            self._reviewing = False
        released = Released(starts, self._evict(used_ms, sizes))
        self._can_evict = len(released.groups) < len(used_ms)
        for number in self._runtime.loaded():
            self._runtime.act(number, lambda shard, now: shard.release_offsets(released, now))

    async def _find_overdue(self) -> tuple[dict[str, int], dict[str, int], set[TopicIdPartition]]:
        """Return when each group last used its overdue offsets, their memory, and the partitions."""
        used_ms: dict[str, int] = {}
        sizes: dict[str, int] = {}
        partitions: set[TopicIdPartition] = set()
        for state in [shard.state for shard in self._runtime.shards]:
            now = self._runtime.now()._replace(held_back=self._node.checked_clock.held_back_ms())
            async for group_id in self._node.slices.each(list(state.groups)):
                for name, index, since_ms, size in overdue_offsets(state, group_id, now):
                    used_ms[group_id] = max(since_ms, used_ms.get(group_id, 0))
                    sizes[group_id] = sizes.get(group_id, GROUP_BYTES) + OFFSET_BYTES + size
                    if topic := self._node.image.topics.by_name.get(name):
                        partitions.add((topic.id, index))
        return used_ms, sizes, partitions

    def _evict(self, used_ms: dict[str, int], sizes: dict[str, int]) -> set[str]:
        """Choose the groups that lose their overdue offsets for lack of memory."""
        if not (used_ms and self._memory.beyond(SHORT_PERCENT)):
            return set()
        evicted: list[str] = []
        surplus = self._memory.beyond(RELIEVED_PERCENT)
        for group_id in sorted(used_ms, key=used_ms.__getitem__):
            evicted.append(group_id)
            if (surplus := surplus - sizes[group_id]) <= 0:
                break
        log.warning(
            "committed offsets are near %s, so the %d longest unused groups lose theirs, and may "
            "skip or repeat records. To keep more, raise the setting. The first of them are %s",
            *(limit_text(self._node, OFFSETS_BYTES), len(evicted)),
            [group_id[:255] for group_id in evicted[:20]],
        )
        return set(evicted)
