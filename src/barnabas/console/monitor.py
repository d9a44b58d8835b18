"""Samples the cluster in the background. Pages read the samples, so more pages add no load.

Four loops run independently. Brokers and topics are sampled every half second, offsets with groups
and the quorum with the balancer every second, and disk usage every five seconds.

The brokers log each denial. So what the user may not see is requested again only after `_DENIED_S`.
"""

import asyncio
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple, TypeVar

from barnabas.admin import (
    AdminError,
    ClusterDescription,
    GroupListing,
    OffsetSpec,
    QuorumDescription,
    TopicDescription,
)
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.balancer import balancer_status
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.groups import SHARE
from barnabas.client.admin.lag import Lag, partition_lag, unread
from barnabas.client.admin.positions import available_offsets
from barnabas.client.admin.probes import Probes
from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.errors import AuthenticationFailed, ClientError, is_denial
from barnabas.console.errors import ConsoleError
from barnabas.console.wording import in_words
from barnabas.host import HostPorts
from barnabas.host.clock import wall_ms
from barnabas.security.operations import Operation as Right
from barnabas.telemetry import get_logger
from barnabas.wire.balancer import BalancerStatus
from barnabas.wire.errors import KafkaError

V = TypeVar("V")
Offsets = dict[tuple[str, int], int]
CLIENT_ERRORS: Final = (AdminError, ClientError, KafkaError)
_TIMEOUT_MS: Final = 4_000
_NEVER: Final = 2**63
#: How many samples of rates and lag are kept for the charts.
_HISTORY: Final = 300
#: How many times a new topic is described while waiting for its leaders.
_LEADER_POLLS: Final = 10
_IDLE_S: Final = 600
_DENIED_S: Final = 300
_log = get_logger("barnabas.console")


class Readable(NamedTuple):
    """The readable offset range of each partition of a topic.

    `firsts` and `ends` have the partitions that responded. `offline` has the numbers of the others.
    """

    firsts: Offsets
    ends: Offsets
    offline: list[int]
    topic_id: str
    """The topic's id in hex. Offsets that a page stores are valid only for the topic with this id.
    """


class Monitor:
    """Holds the latest samples of the cluster, and a few minutes' history of rates and lag."""

    def __init__(self, settings: Mapping[str, object], ports: HostPorts) -> None:
        self._settings, self._ports = admin_settings(settings, {}), ports
        self._client: Cluster | None = None
        self._admin: Admin | None = None
        self._viewed = time.monotonic()
        self.ready = asyncio.Event()
        """Set once the first attempt to describe the cluster has ended, even with an error."""
        self.sampled = asyncio.Event()
        """Set once the first attempt to sample the groups has ended."""
        self.error: str | None = None
        self.may_describe = True
        """Whether the user has Describe on the cluster, which the quorum and the disks need."""
        self.denied_groups: set[str] = set()
        """The groups that the user may list, but not describe."""
        self._retry_denied = 0.0
        self.disks: list[dict[str, Any]] = []
        self.description: ClusterDescription | None = None
        self.quorum: QuorumDescription | None = None
        self.balancer: BalancerStatus | None = None
        self.brokers: dict[int, dict[str, Any]] = {}
        """Every broker seen since the console started, including those that are down."""
        self.topics: dict[str, TopicDescription] = {}
        self.assignments = Assignments({}, {})
        """The same topics with the moves in progress, for counting replicas."""
        self.firsts: Offsets = {}
        self.ends: Offsets = {}
        """The end offsets of the partitions that responded in the last sample."""
        self.sizes: Counter[str] = Counter()
        self.sized: Counter[str] = Counter()
        """For each topic, the number of replicas whose bytes are included in `sizes`."""
        self.remote_sizes: Counter[str] = Counter()
        self._last_ends: dict[tuple[str, int], tuple[int, float]] = {}
        self.measured: set[str] = set()
        """The topics whose write rate is known from the last sample."""
        self.groups: dict[str, GroupListing] = {}
        self.members: dict[str, int] = {}
        """The number of members of each group, where it is known."""
        self._probes: dict[str, Probes] = {}
        self._unread: dict[str, dict[tuple[str, int], range]] = {}
        self.group_lags: dict[str, dict[tuple[str, int], Lag]] = {}
        """Each group's lag in every partition that it has an offset for or is assigned."""
        self.events: deque[tuple[int, str]] = deque(maxlen=50)
        self.rates: deque[tuple[int, dict[str, float]]] = deque(maxlen=_HISTORY)
        """Samples of (time, offsets written per second by topic). Idle topics are left out."""
        self.lags: deque[tuple[int, dict[str, int]]] = deque(maxlen=_HISTORY)

    @property
    def client(self) -> Cluster:
        """The connection to the cluster. Raises `ConsoleError` while the cluster is unreachable."""
        if self._client is None or self.error is not None:
            raise ConsoleError(self.error or "Connecting to the cluster.", 503)
        return self._client

    @property
    def admin(self) -> Admin:
        """The admin client. Raises `ConsoleError` while the cluster is unreachable.

        All requests share one instance, so that it remembers the topics that it has just created.
        """
        client = self.client
        if self._admin is None:
            self._admin = Admin.over(client)
        return self._admin

    def viewed(self) -> None:
        """Record a request from a page. Sampling pauses after ten minutes without one."""
        self._viewed = time.monotonic()

    async def require(self, *rights: Right) -> None:
        """Raise `ConsoleError` unless the user has these rights on the cluster now."""
        held = (await self._describe(self.admin, with_rights=True)).operations or ()
        if any(each not in held for each in rights):
            # The brokers report no rights at all to a user without Describe, which Alter implies.
            needed = rights if Right.ALTER in rights else sorted({Right.DESCRIBE, *rights})
            names = " and ".join(each.name.title().replace("_", "") for each in needed)
            raise ConsoleError(f"Not allowed: this needs {names} on the cluster.", 403)

    async def _describe(self, admin: Admin, *, with_rights: bool) -> ClusterDescription:
        found = await admin.describe_cluster(
            include_authorized_operations=with_rights, timeout_ms=_TIMEOUT_MS
        )
        if found.operations is not None:
            self.may_describe = Right.DESCRIBE in found.operations
        return found

    async def run(self) -> None:
        """Sample until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._repeat(self._metadata, 0.5))
                await self.ready.wait()
                group.create_task(self._repeat(self._offsets, 1))
                group.create_task(self._repeat(self._probe_idle_groups, 1))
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
            # Sample a large cluster less often, so that the event loop still has time for requests.
            await asyncio.sleep(max(pause_s, 5 * (time.thread_time() - began)))

    async def _metadata(self) -> None:
        try:
            if self._client is None:
                cluster = Cluster(self._ports, self._settings.addresses, self._settings.client)
                async with asyncio.timeout(2 * _TIMEOUT_MS / 1000):
                    self._client = await cluster.__aenter__()
            admin = Admin.over(self._client)
            if retries := time.monotonic() >= self._retry_denied:
                self._retry_denied = time.monotonic() + _DENIED_S
                self.denied_groups.clear()
            description = await self._describe(admin, with_rights=self.may_describe or retries)
            names = await admin.list_topics(list_internal=True, timeout_ms=_TIMEOUT_MS)
            topics = await partial_results(admin.describe_topics(names, timeout_ms=_TIMEOUT_MS * 4))
            assignments = Assignments(topics, {}, "listing moves needs Describe on the cluster")
            if self.may_describe:
                assignments = await read_assignments(admin, topics.values())
        except (*CLIENT_ERRORS, TimeoutError) as error:
            reason = in_words(error).rstrip(".") or "no answer in time"
            refused = isinstance(error, AuthenticationFailed)
            what = "The login failed" if refused else "The cluster cannot be reached"
            self.error = f"{what}: {reason}."
        else:
            self.assignments, topics = assignments, dict(assignments.topics)
            # Brokers mark only their coordinators' topics as internal, so mark the others here.
            for name, topic in topics.items():
                if name == "_schemas" or name.startswith("__"):
                    topics[name] = replace(topic, internal=True)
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
        if not self.may_describe:
            self.quorum = self.balancer = None
            return
        found = None
        with suppress(*CLIENT_ERRORS):  # a cluster on ZooKeeper has no quorum
            found = await self.admin.describe_metadata_quorum(timeout_ms=_TIMEOUT_MS)
        self.quorum = found
        self.balancer = await balancer_status(self.client, _TIMEOUT_MS)

    async def offsets(self, names: list[tuple[str, int]], spec: int) -> Offsets:
        """List the offsets for the `OffsetSpec` `spec`. Partitions that fail are left out."""
        return await available_offsets(self.admin, names, spec, _TIMEOUT_MS)

    async def readable(
        self, topic: str, partition: int | None = None, *, committed: bool = True
    ) -> Readable:
        """Fetch the readable offset range of a topic's partitions, or of one `partition`.

        A partition without a leader is reported as offline. Only for a new topic does the call wait
        for leaders, for about a second.
        """
        for _ in range(_LEADER_POLLS):
            described = (await self.admin.describe_topics([topic]))[topic]
            partitions = described.partitions
            # A new topic is listed shortly before its partitions have leaders.
            if topic in self.topics or all(each.leader >= 0 for each in partitions):
                break
            await asyncio.sleep(0.1)
        if partition is not None and not 0 <= partition < len(partitions):
            raise ConsoleError(f"{topic} has partitions 0 to {len(partitions) - 1}.", 404)
        wanted = [each for each in partitions if partition in (None, each.partition)]
        names, found = [(topic, each.partition) for each in wanted if each.leader >= 0], []
        for spec in (OffsetSpec.EARLIEST, OffsetSpec.LATEST):
            try:
                answers = await self.admin.list_offsets(
                    dict.fromkeys(names, spec), read_committed=committed, timeout_ms=_TIMEOUT_MS
                )
            except AdminError as error:
                if any(map(is_denial, error.failures.values())):
                    raise
                answers = error.results
            names = sorted(answers)
            found.append({name: answers[name].offset for name in names})
        firsts, ends = {name: found[0][name] for name in names}, found[1]
        offline = [each.partition for each in wanted if (topic, each.partition) not in ends]
        return Readable(firsts, ends, offline, described.id.hex())

    def _led(self) -> list[tuple[str, int]]:
        return [
            (name, each.partition)
            for name, topic in self.topics.items()
            for each in topic.partitions
            if each.leader >= 0
        ]

    async def _offsets(self) -> None:
        # Read the committed offsets before the end offsets. In the other order, a group that keeps
        # up would seem to be ahead of the end.
        try:
            positions = await self._groups()
        finally:
            self.sampled.set()
        share_lags = await self._share_lags()
        ends = await self.offsets(self._led(), OffsetSpec.LATEST)
        now, rates = time.monotonic(), dict[str, float]()
        if new := [name for name in ends if self.firsts.get(name, _NEVER) > ends[name]]:
            self.firsts |= await self.offsets(new, OffsetSpec.EARLIEST)
        for name, end in ends.items():
            before, then = self._last_ends.get(name, (end, now))
            if end > before:
                rates[name[0]] = rates.get(name[0], 0) + (end - before) / (now - then)
        self.measured = {name[0] for name in ends if name in self._last_ends}
        if self.measured or not self.topics:
            self.rates.append((wall_ms(), rates))
        known = {name: at for name, at in self._last_ends.items() if name[0] in self.topics}
        self._last_ends = known | {name: (end, now) for name, end in ends.items()}
        self.ends = ends
        self._probes = {group: self.probes(group) for group in positions}
        self._unread = {
            group: {n: unread(at, self.firsts.get(n), ends.get(n)) for n, at in own.items()}
            for group, own in positions.items()
        }
        self.group_lags = {
            group: {
                n: partition_lag(
                    at, self.firsts.get(n), ends.get(n), self._probes[group].found.get(n)
                )
                for n, at in own.items()
            }
            for group, own in positions.items()
        } | share_lags
        totals = {group: Lag.total(lags.values()) for group, lags in self.group_lags.items()}
        # Leave out totals that lack some partitions. They would show as a false dip in the chart.
        complete = {g: t.lag for g, t in totals.items() if t.bound in (None, "at most")}
        self.lags.append((wall_ms(), {g: lag for g, lag in complete.items() if lag is not None}))

    def probes(self, group: str) -> Probes:
        """Return the probes of a group's unread records, shared by its page and the group list."""
        return self._probes.setdefault(group, Probes(self.client))

    async def _probe_idle_groups(self) -> None:
        """Probe only where offsets stand still, so that busy groups cause no constant fetches."""
        before = self._unread
        await asyncio.sleep(2)
        for group, own in self._unread.items():
            still = own.items() & before.get(group, {}).items()
            await self.probes(group).update(self.admin, dict(still))

    async def _groups(self) -> dict[str, dict[tuple[str, int], int | None]]:
        """Sample the groups, and return their committed offsets.

        A partition that is assigned but has no committed offset maps to None.
        """
        admin = self.admin
        try:
            self.groups = asked = await admin.list_groups(timeout_ms=_TIMEOUT_MS)
        except AdminError as error:
            # A broker is down. Keep its groups in the list, with the state Unknown.
            asked = {each.group_id: each for some in error.results.values() for each in some}
            self.groups = {n: replace(g, state="Unknown") for n, g in self.groups.items()} | asked
        asked = {n: g for n, g in asked.items() if n not in self.denied_groups}
        active = [n for n, g in asked.items() if g.state != "Empty"]
        described = await self._of_groups(admin.describe_groups(active, timeout_ms=_TIMEOUT_MS))
        empty = asked.keys() - set(active)
        self.members = dict.fromkeys(empty, 0) | {n: len(g.members) for n, g in described.items()}
        committing = [n for n, g in asked.items() if g.protocol_type != SHARE]
        call = admin.list_consumer_group_offsets(committing, timeout_ms=_TIMEOUT_MS)
        positions = {}
        for group, offsets in (await self._of_groups(call)).items():
            members = described[group].members if group in described else ()
            own: dict[tuple[str, int], int | None] = {
                n: None for m in members for n in m.partitions
            }
            positions[group] = own | {n: at.offset for n, at in offsets.items() if at is not None}
        return positions

    async def _of_groups(self, call: Awaitable[dict[str, V]]) -> dict[str, V]:
        """Return the results of a call on groups, and note the groups that it was denied."""
        try:
            return await call
        except AdminError as error:
            self.denied_groups |= {n for n, cause in error.failures.items() if is_denial(cause)}
            return error.results

    async def _share_lags(self) -> dict[str, dict[tuple[str, int], Lag]]:
        """Fetch the lag of share groups. Only the broker knows which of their records are finished."""
        listed = [each for each in self.groups.items() if each[0] not in self.denied_groups]
        names = [n for n, g in listed if g.protocol_type == SHARE and g.state != "Unknown"]
        call = self.admin.list_share_group_offsets(names, timeout_ms=_TIMEOUT_MS)
        found = await self._of_groups(call)
        return {group: {n: Lag(at.lag) for n, at in own.items()} for group, own in found.items()}

    async def _storage(self) -> None:
        self.firsts = await self.offsets(self._led(), OffsetSpec.EARLIEST)
        found = {}
        if self.may_describe:
            found = await partial_results(self.admin.describe_log_dirs(timeout_ms=_TIMEOUT_MS))
        self.disks = [
            {"broker": node, "path": each.path, "offline": bool(each.error)}
            | ({"free": each.usable, "total": each.total} if each.total > 0 else {})
            for node, directories in sorted(found.items())
            for each in directories
        ]
        sizes: Counter[str] = Counter()
        sized: Counter[str] = Counter()
        remote_sizes: Counter[str] = Counter()
        for directories in found.values():
            for directory in directories:
                for replica in directory.replicas:
                    sizes[replica.topic] += replica.size
                    sized[replica.topic] += not replica.future
                    remote_sizes[replica.topic] += replica.remote_size
        self.sizes, self.sized, self.remote_sizes = sizes, sized, remote_sizes
