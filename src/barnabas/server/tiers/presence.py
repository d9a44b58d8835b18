"""`Presence`: detects a second running cluster with the same id in the store, and stops deletions.

A cluster that was started from a copy of the disks cannot tell from them whether it is the copy or
the original. So each broker process keeps rewriting a heartbeat object in the store, under a key
that is unique to the process. It is *alone* once the heartbeats of all other processes with its
broker id have stopped changing. It deletes objects only while it is alone.

Each heartbeat lists the other heartbeats that its writer has seen. If another heartbeat lists this
process, both must be running at the same time. That is recorded in the store, and forbids deletions
until an operator removes the record.

Two such clusters would also upload different records under the same offsets and leader epochs, and
a reader could not tell them apart. So a process may upload only after it has been alone once.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec

from barnabas.ports import ObjectStore
from barnabas.records.stored_segment import VERSION
from barnabas.server.context import NodeContext
from barnabas.server.tiers import layout
from barnabas.server.tiers.lanes import Lanes
from barnabas.telemetry import get_logger

logger = get_logger("barnabas.server")

#: A process counts as ended when its heartbeat has not changed for this many of its intervals.
MISSED_BEATS: Final = 6
#: How many checks a process needs before it can be alone, because a single listing may miss a
#: heartbeat.
FIRST_CHECKS: Final = 2
MAX_HEARTBEAT_BYTES: Final = 1 << 16
_NAME: Final = re.compile(r"[0-9a-f]{16}_(\d{1,19})")


class _Other(NamedTuple):
    """Another process's last heartbeat, and the time left until that process counts as ended.

    `left_ms` counts down only while the store responds.
    """

    content: bytes
    left_ms: int


class Presence:
    """Writes this process's heartbeat, and watches those of other processes with its broker id.

    `registered` says whether the broker is an active member of its cluster. It does nothing while
    that is False.
    """

    def __init__(
        self, node: NodeContext, store: ObjectStore, registered: Callable[[], bool]
    ) -> None:
        self._node = node
        self._store = store
        self._registered = registered
        self._lanes = Lanes(node.executor, node.clock, 1)
        self._interval_ms = node.config.get_int("remote.log.manager.task.interval.ms")
        self._name = f"{node.ports.random.bytes(8).hex()}_{self._interval_ms}"
        self._others: dict[str, _Other] = {}
        self._checks = 0
        #: Whether the store records that two running clusters use this folder.
        self.shared = False
        #: Whether this process has ever been `alone`. If so, it keeps uploading when a copy of the
        #: cluster starts later.
        self.may_upload = False

    @property
    def alone(self) -> bool:
        """Whether no other process with this broker id uses the store, so objects may be deleted."""
        return self._checks >= FIRST_CHECKS and not self._others and not self.shared

    async def run(self) -> None:
        """Check the other heartbeats and write ours at each interval, until cancelled.

        Errors of the store are ignored here, because the other background tasks report them.
        """
        while True:
            if self._registered():
                with suppress(OSError):
                    await self._check()
                with suppress(OSError):
                    await self._beat()
            await self._node.clock.sleep(self._interval_ms)

    async def _check(self) -> None:
        node, store = self._node, self._store
        note = layout.shared_key(node.cluster_id)
        folder = layout.heartbeats_folder(node.cluster_id)
        keys = await self._lanes.run(lambda: [each.key for each in store.list(folder)])
        shared = note in keys
        for key in sorted({*keys, *self._others} - {self._key(self._name)}):
            if match := _NAME.fullmatch(key.removeprefix(self._key(""))):
                shared |= await self._follow(key, int(match[1]))
        if shared and not self.shared:
            logger.error(
                "another cluster with the id %s uses %s, so no object is deleted there",
                node.cluster_id,
                store.url,
            )
        self.shared = shared
        if shared and note not in keys:
            await self._lanes.run(partial(store.put, note, []))
        self._checks += 1
        self.may_upload |= self.alone

    async def _follow(self, key: str, interval_ms: int) -> bool:
        """Read another process's heartbeat. Returns True if it has changed and lists this process.

        A heartbeat that has stopped changing for long enough is deleted.
        """
        known = self._others.setdefault(key, _Other(b"", MISSED_BEATS * interval_ms))
        content = known.content
        with suppress(FileNotFoundError):
            content = await self._lanes.run(partial(self._store.get, key, 0, MAX_HEARTBEAT_BYTES))
        if content != known.content:
            self._others[key] = _Other(content, MISSED_BEATS * max(interval_ms, self._interval_ms))
            return self._name.encode() in content
        self._others[key] = known._replace(left_ms=known.left_ms - self._interval_ms)
        if self._others[key].left_ms <= 0:
            await self._lanes.run(partial(self._store.delete, key))
            del self._others[key]
        return False

    async def _beat(self) -> None:
        seen = [key.removeprefix(self._key("")) for key in self._others]
        beat = layout.Heartbeat(VERSION, self._node.clock.monotonic_ms(), seen)
        job = partial(self._store.put, self._key(self._name), [msgspec.json.encode(beat)])
        await self._lanes.run(job)

    def _key(self, name: str) -> str:
        return f"{layout.heartbeats_folder(self._node.cluster_id)}/{self._node.node_id}_{name}"
