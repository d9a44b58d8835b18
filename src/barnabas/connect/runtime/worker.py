"""The worker, which ties together the Kafka clients, the stores, the group and the supervisor.

There are three stores: configs, source offsets and statuses. A distributed worker keeps each in a
compacted topic. A standalone worker keeps configs and statuses in memory, and offsets in a file or
a topic.

A change to a connector takes effect only through the config store. The leader appends records to
it, and every worker applies them and then starts or stops its connectors and tasks. A worker that
is not the leader sends its task configs and fencing requests to the leader's REST API. It signs
those requests with the *session key*, which the leader publishes in the config topic.
"""

import asyncio
import os
from collections.abc import Mapping, Sequence, Set
from contextlib import AsyncExitStack, suppress
from typing import Final
from urllib.parse import urlsplit

from barnabas import Admin, Producer
from barnabas.client.compacted_topic import Entry
from barnabas.client.errors import AuthenticationFailed, ClientError
from barnabas.client.known_nodes import KnownNodes, known_nodes
from barnabas.connect.access import real_path
from barnabas.connect.config import prefixed
from barnabas.connect.errors import ConfigError, ConnectError, RetriableError
from barnabas.connect.plugins import Plugins
from barnabas.connect.rest.client import Peers, RestError
from barnabas.connect.runtime import config_store, connector_config
from barnabas.connect.runtime.config_store import ConfigState, Work
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.connect.runtime.group import Group, WorkerGroup
from barnabas.connect.runtime.lease import Lease
from barnabas.connect.runtime.log_levels import LogLevels
from barnabas.connect.runtime.logs import FileLog, KafkaLog, KeyedLog, MemoryLog
from barnabas.connect.runtime.metrics import worker_samples
from barnabas.connect.runtime.offset_store import OffsetStore
from barnabas.connect.runtime.source_task import transactional_id
from barnabas.connect.runtime.standby import StandbyGroup
from barnabas.connect.runtime.status_store import StatusStore
from barnabas.connect.runtime.supervisor import Supervisor
from barnabas.connect.runtime.worker_config import STORES, WorkerConfig
from barnabas.host.clock import wall_ms
from barnabas.metrics.prometheus import Metrics
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import parse_addresses
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import KafkaError

HOUSEKEEPING_SECONDS: Final = 30
_RETRY_FOREVER: Final = {"delivery.timeout.ms": str(2**31 - 1)}
"""Makes the worker's producer keep retrying, so that a long outage loses no status or offset."""
_log = get_logger("barnabas.connect")


class Worker:
    """A standalone or distributed Connect worker.

    Enter it with `async with`, then `await start()`. Its methods run on its event loop, unless
    their docstring says otherwise.
    """

    def __init__(self, config: WorkerConfig, url: str, plugins: Plugins | None = None) -> None:
        """Create a worker. Other workers reach its REST API at `url`."""
        self.config, self.url = config, url
        self.worker_id = urlsplit(url).netloc
        self.plugins = plugins or Plugins(config.plugin_paths)
        self.peers = Peers(config)
        self.state = ConfigState()
        self.log_levels = LogLevels()
        self.cluster_id = ""
        self.ready = asyncio.Event()
        self.failed = asyncio.Event()
        self.failure: Exception | None = None
        self.admin = Admin(config.common_client())
        self._producer: Producer[bytes, bytes] = Producer(config.common_client() | _RETRY_FOREVER)
        self._leader_producer: Producer[bytes, bytes] | None = None
        self.leading = asyncio.Lock()
        """Held while the leader decides on a change and writes it."""
        self._stack = AsyncExitStack()
        self._changed = asyncio.Event()
        self.lease = Lease(config["session.timeout.ms"])
        self._known_nodes: set[KnownNodes] = set()
        """Lets a task that restarts find another cluster, whose bootstrap node may have died."""
        topic = config["offset.storage.topic"]
        file = real_path(config["offset.storage.file.filename"])
        offsets = self._topic("offset", topic) if topic else FileLog(file)
        self.offsets = OffsetStore(offsets, topic, lambda name: self._topic("offset", name))
        self.configs: KeyedLog = self._topic("config") if config.distributed else MemoryLog()
        self.statuses = StatusStore(self._topic("status") if config.distributed else MemoryLog())
        self.group = Group(self.state)
        if config.distributed:
            self.group = WorkerGroup(self.state, self.configs, config, url)
        elif config.exclusive:
            self.group = StandbyGroup(self.state, config)
        self.supervisor = Supervisor(self)

    @property
    def login_error(self) -> AuthenticationFailed | None:
        """The error while the cluster refuses the worker's login, or None.

        Nothing can be stored then.
        """
        reading = self.configs.login_error if isinstance(self.configs, KafkaLog) else None
        return self._producer.login_error or reading

    def metrics(self) -> Metrics:
        """Return the metrics of this worker's connectors and tasks. Any thread may call it."""
        return Metrics(worker_samples(self.supervisor))

    def _topic(self, store: str, name: str | None = None) -> KafkaLog:
        config, prefix = self.config, f"{store}.storage."
        own = ("topic", "partitions", "replication.factor", "file.filename")
        extra = {k: v for k, v in prefixed(config.raw, prefix).items() if k not in own}
        partitions = 1 if store == "config" else config[f"{prefix}partitions"]
        layout = partitions, config[f"{prefix}replication.factor"], extra
        topic = name or config[f"{prefix}topic"]
        return KafkaLog(topic, self.admin, self._producer, config.common_client(), layout)

    async def __aenter__(self) -> Worker:
        """Connect to the cluster. Raises `CannotConnect`."""
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(self.admin)
            await self._producer.start()
            stack.push_async_callback(self._producer.close, flush=False)
            self.cluster_id = (await self.admin.describe_cluster()).cluster_id
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def start(self) -> None:
        """Read the stores, join the group, and start the assigned work. Raises `ConnectError`."""
        stack, shared = self._stack, self.offsets.shared
        stores = [
            (self.configs, self.state),
            (shared.log, shared),
            (self.statuses.log, self.statuses),
        ]
        for log, _ in stores:
            stack.push_async_callback(log.close)
        stack.push_async_callback(self.offsets.close)
        stack.push_async_callback(self._resign)
        starts = (log.start(store.apply) for log, store in stores)  # type: ignore[attr-defined]
        for error in await asyncio.gather(*starts, return_exceptions=True):
            if error is not None:
                raise error
        if isinstance(self.configs, KafkaLog) and len(self.configs.partitions) != 1:
            raise ConfigError("config.storage.topic", "the topic must have exactly one partition")
        self.state.on_change = self._changed.set
        self.state.on_restart = self.supervisor.restart_requested
        self.state.on_log_level = self.log_levels.set
        await self.group.start(stack, self)
        stack.push_async_callback(self.supervisor.close)
        stack.callback(asyncio.create_task(self._follow()).cancel)
        await self.group.settled.wait()
        self._changed.set()
        self.ready.set()

    async def _follow(self) -> None:
        """Rebalance and reconcile whenever the config topic changes, and renew the session key."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(HOUSEKEEPING_SECONDS):
                    await self._changed.wait()
            self._changed.clear()
            try:
                self.group.config_changed()
                await self.supervisor.reconcile()
                await self._renew_session_key()
            except (ClientError, KafkaError, ConnectError) as error:
                _log.warning("The config topic can't be written yet: %s", error)
            except Exception as error:
                self.fail(error)

    async def reconcile(self) -> None:
        """See `group.Owner`."""
        if not self.group.is_leader:
            await self._resign()
        await self.supervisor.reconcile()
        self._changed.set()

    def orphaned(self, work: Set[Work]) -> None:
        """See `group.Owner`."""
        for each in work:
            status = self.statuses.statuses.get(each)
            if status is not None and status.state != "UNASSIGNED":
                self.statuses.put(each, status._replace(state="UNASSIGNED", trace=None))

    def fail(self, error: Exception) -> None:
        """See `group.Owner`."""
        self.failure = error
        self.failed.set()

    def load(
        self, raw: Mapping[str, str], *, validate: bool = False, form: str | None = None
    ) -> ConnectorSpec:
        """Load a connector's config. It may block, so call it in a thread."""
        return connector_config.load(raw, self.config, self.plugins, validate=validate, form=form)

    def keep_nodes(self, spec: ConnectorSpec) -> None:
        """Keep the nodes of the clusters that running work names, also while it has no client."""
        for key, value in (*self.config.raw.items(), *spec.config.raw.items()):
            if key.endswith(".bootstrap.servers"):
                with suppress(ValueError):  # the client that uses the address reports it
                    self._known_nodes.add(known_nodes(parse_addresses(value)))

    # -- the leader's writes --

    async def write(self, entries: Sequence[Entry]) -> None:
        """Append `entries` to the config topic and read them back. The caller must hold `leading`.

        Only the leader calls this. If exactly-once source support is not disabled, the write is a
        transaction, so that a former leader is fenced.
        """
        if self.config["exactly.once.source.support"] == "disabled" or not self.config.distributed:
            await self.configs.append(entries)
        else:
            await self._write_in_transaction(entries)
        await self.configs.read_to_end()

    async def _write_in_transaction(self, entries: Sequence[Entry]) -> None:
        try:
            producer = self._leader_producer
            if producer is None:
                name = {"transactional.id": f"connect-cluster-{self.config.group_id}"}
                producer = self._leader_producer = Producer(self.config.common_client() | name)
                await producer.start()
                await producer.init_transactions()
            async with producer.transaction():
                for key, value in entries:
                    producer.send(self.config["config.storage.topic"], value, key=key)
        except BaseException:
            await self._resign()
            raise

    async def _resign(self) -> None:
        """Close the transactional producer that this worker uses as the leader."""
        producer, self._leader_producer = self._leader_producer, None
        if producer is not None:
            with suppress(ClientError, KafkaError):
                await producer.close(flush=False)

    async def _renew_session_key(self) -> None:
        key, ttl = self.state.session_key, self.config["inter.worker.key.ttl.ms"]
        expired = key is None or 0 < ttl < wall_ms() - key[1]
        if self.config.distributed and self.group.is_leader and expired:
            topics = [self.config[f"{store}.storage.topic"] for store in STORES]
            async with self.leading:
                record = config_store.session_key_record(os.urandom(32), wall_ms(), topics)
                await self.write([record])

    async def put_task_configs(self, name: str, configs: Sequence[Mapping[str, str]]) -> None:
        """Have the leader store a connector's task configs."""
        if not self.group.is_leader:
            await self._ask_leader("POST", name, "tasks", configs)
            return
        async with self.leading:
            await self.configs.read_to_end()
            stored = self.state.get(name)
            if stored is None:
                raise RestError(404, f"Connector {name} not found")
            if stored.target == "STOPPED" and configs:
                raise RestError(400, f"Connector {name} is stopped, so it can't have tasks")
            await self.write(config_store.task_records(name, configs))

    async def fence(self, name: str) -> None:
        """Have the leader fence the producers of a source connector's earlier tasks."""
        if not self.group.is_leader:
            await self._ask_leader("PUT", name, "fence", None)
            return
        async with self.leading:
            await self.configs.read_to_end()
            stored = self.state.get(name)
            if stored is None:
                raise RestError(404, f"Connector {name} not found")
            if stored.needs_fencing:
                before, now = stored.fenced_count or 0, len(stored.tasks)
                # If there is one task before and after, the new task fences the old one itself,
                # because both have the same transactional id.
                if before and not before == now == 1:
                    group = self.config.group_id
                    ids = [transactional_id(group, name, task) for task in range(before)]
                    await self.admin.fence_producers(ids)
                await self.write([config_store.fencing_record(name, now)])

    async def _ask_leader(self, method: str, name: str, what: str, body: object) -> None:
        """Send a signed request to the leader's `/connectors/{name}/{what}`, with retries."""
        for attempt in range(8):
            await self.configs.read_to_end()
            url, key = self.group.leader_url, self.state.session_key
            try:
                if url is None or key is None:
                    raise RestError(409, "the group has no leader yet")
                await self.peers.signed(url, method, ("connectors", name, what), body, key[0])
            except RestError as error:
                reason = error
                await asyncio.sleep(backoff_ms(attempt, 50, 6_400) / 1000)
            else:
                await self.configs.read_to_end()
                return
        raise RetriableError(f"the leader at {url} did not take the request: {reason}")
