"""Samples the cluster in the background. Pages read the samples, so more viewers add no load."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final, TypeVar

from barnabas.admin import (
    AdminError,
    ClusterDescription,
    GroupListing,
    OffsetSpec,
    QuorumDescription,
    TopicDescription,
)
from barnabas.client.admin.api import Admin
from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.errors import AuthenticationFailed, ClientError
from barnabas.console.errors import ConsoleError
from barnabas.host import HostPorts
from barnabas.host.clock import wall_ms
from barnabas.wire.errors import KafkaError

K = TypeVar("K")
V = TypeVar("V")
Offsets = dict[tuple[str, int], int]
CLIENT_ERRORS: Final = (AdminError, ClientError, KafkaError)
_TIMEOUT_MS: Final = 4_000
_HISTORY: Final = 300
_IDLE_S: Final = 600
_log = logging.getLogger("barnabas.console")


async def partial_results(call: Awaitable[Mapping[K, V]]) -> dict[K, V]:
    """The results of an admin call, without the items that failed."""
    try:
        return dict(await call)
    except AdminError as error:
        return error.results


class Monitor:
    """The latest state of the cluster, and a few minutes of rates and lag."""

    def __init__(self, settings: Mapping[str, object], ports: HostPorts) -> None:
        self._settings, self._ports = admin_settings(settings, {}), ports
        self._client: Cluster | None = None
        self._viewed = time.monotonic()
        self._sampled = 0.0
        self.ready = asyncio.Event()
        """Set once the cluster has answered, or has failed to."""
        self.error: str | None = None
        self.description: ClusterDescription | None = None
        self.quorum: QuorumDescription | None = None
        self.brokers: dict[int, dict[str, Any]] = {}
        """Every broker seen since the start, also those that are down now."""
        self.topics: dict[str, TopicDescription] = {}
        self.firsts: Offsets = {}
        self.ends: Offsets = {}
        self.sizes: Counter[str] = Counter()
        self.groups: dict[str, GroupListing] = {}
        self.committed: dict[str, Offsets] = {}
        self.events: deque[tuple[int, str]] = deque(maxlen=50)
        self.rates: deque[tuple[int, dict[str, float]]] = deque(maxlen=_HISTORY)
        """Offsets written per second, by topic; topics without writes are left out."""
        self.lags: deque[tuple[int, dict[str, int]]] = deque(maxlen=_HISTORY)

    @property
    def client(self) -> Cluster:
        """The connection. Raises `ConsoleError` while the cluster is unreachable."""
        if self._client is None or self.error is not None:
            raise ConsoleError(self.error or "Connecting to the cluster.", 503)
        return self._client

    @property
    def admin(self) -> Admin:
        """As `client`."""
        return Admin.over(self.client)

    def viewed(self) -> None:
        """Sampling stops when no page has asked for ten minutes."""
        self._viewed = time.monotonic()

    async def run(self) -> None:
        """Sample until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._repeat(self._metadata, 0.5))
                await self.ready.wait()
                group.create_task(self._repeat(self._offsets, 1))
                group.create_task(self._repeat(self._quorum, 1))
                group.create_task(self._repeat(self._storage, 5))
        finally:
            if self._client is not None:
                await self._client.close()

    async def _repeat(self, sample: Callable[[], Awaitable[None]], pause_s: float) -> None:
        while True:
            began = time.thread_time()
            if time.monotonic() - self._viewed < _IDLE_S:
                try:
                    await sample()
                except (*CLIENT_ERRORS, ConsoleError) as error:
                    _log.debug("A sample failed: %s", error)
                except Exception:
                    _log.exception("A sample failed.")
            # A large cluster is sampled less often, so that requests still get the loop.
            await asyncio.sleep(max(pause_s, 5 * (time.thread_time() - began)))

    async def _metadata(self) -> None:
        try:
            if self._client is None:
                cluster = Cluster(self._ports, self._settings.addresses, self._settings.client)
                async with asyncio.timeout(2 * _TIMEOUT_MS / 1000):
                    self._client = await cluster.__aenter__()
            admin = Admin.over(self._client)
            description = await admin.describe_cluster(timeout_ms=_TIMEOUT_MS)
            names = await admin.list_topics(list_internal=True, timeout_ms=_TIMEOUT_MS)
            topics = await partial_results(admin.describe_topics(names, timeout_ms=_TIMEOUT_MS * 4))
        except (*CLIENT_ERRORS, TimeoutError) as error:
            reason = str(error).rstrip(".") or "no answer in time"
            refused = isinstance(error, AuthenticationFailed)
            what = "The login failed" if refused else "The cluster cannot be reached"
            self.error = f"{what}: {reason}."
        else:
            self._note_brokers(description)
            self._note_partitions(topics)
            self.description, self.topics, self.error = description, topics, None
        self.ready.set()

    def _note_brokers(self, description: ClusterDescription) -> None:
        live = {each.id: each for each in description.brokers if not each.fenced}
        for node, known in self.brokers.items():
            if known["up"] != (node in live):
                known["up"] = node in live
                self.events.append(
                    (wall_ms(), f"Broker {node} is {'up' if known['up'] else 'down'}")
                )
        for node, each in live.items():
            self.brokers[node] = {
                "up": True,
                "address": f"{each.host}:{each.port}",
                "rack": each.rack,
            }

    def _note_partitions(self, topics: Mapping[str, TopicDescription]) -> None:
        for name, topic in topics.items():
            before = self.topics.get(name)
            moved = Counter(
                (old.leader, new.leader)
                for old, new in zip(
                    before.partitions if before else (), topic.partitions, strict=False
                )
                if old.leader != new.leader
            )
            for leaders, count in moved.items():
                old, new = ("none" if node < 0 else node for node in leaders)
                what = "1 partition" if count == 1 else f"{count} partitions"
                self.events.append((wall_ms(), f"{name}: leader {old} → {new} for {what}"))

    async def _quorum(self) -> None:
        found = None
        with suppress(*CLIENT_ERRORS):  # a cluster on ZooKeeper has none
            found = await self.admin.describe_metadata_quorum(timeout_ms=_TIMEOUT_MS)
        self.quorum = found

    async def offsets(self, names: list[tuple[str, int]], spec: int) -> Offsets:
        """The offsets of those partitions that answer."""
        call = self.admin.list_offsets(dict.fromkeys(names, spec), timeout_ms=_TIMEOUT_MS)
        return {name: at.offset for name, at in (await partial_results(call)).items()}

    def _led(self) -> list[tuple[str, int]]:
        return [
            (name, each.partition)
            for name, topic in self.topics.items()
            for each in topic.partitions
            if each.leader >= 0
        ]

    async def _offsets(self) -> None:
        ends = await self.offsets(self._led(), OffsetSpec.LATEST)
        now = time.monotonic()
        rates: dict[str, float] = {}
        for name, end in ends.items():
            if (written := end - self.ends.get(name, end)) > 0:
                rates[name[0]] = rates.get(name[0], 0) + written / (now - self._sampled)
        if self._sampled:  # the first sample has nothing to compare with
            self.rates.append((wall_ms(), rates))
        self.ends = {name: at for name, at in self.ends.items() if name[0] in self.topics} | ends
        self._sampled = now
        await self._groups()

    async def _groups(self) -> None:
        try:
            groups = await self.admin.list_groups(timeout_ms=_TIMEOUT_MS)
        except AdminError:  # a broker is down: keep the groups that are known
            groups = self.groups
        call = self.admin.list_consumer_group_offsets(list(groups), timeout_ms=_TIMEOUT_MS)
        self.committed = {
            group: {name: at.offset for name, at in offsets.items() if at is not None}
            for group, offsets in (await partial_results(call)).items()
        }
        self.groups = dict(groups)
        lags = {
            group: sum(max(0, self.ends.get(name, at) - at) for name, at in offsets.items())
            for group, offsets in self.committed.items()
        }
        self.lags.append((wall_ms(), lags))

    async def _storage(self) -> None:
        self.firsts = await self.offsets(self._led(), OffsetSpec.EARLIEST)
        found = await partial_results(self.admin.describe_log_dirs(timeout_ms=_TIMEOUT_MS))
        sizes: Counter[str] = Counter()
        for directories in found.values():
            for directory in directories:
                for replica in directory.replicas:
                    sizes[replica.topic] += replica.size
        self.sizes = sizes
