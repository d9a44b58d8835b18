"""`SchemaCache`: this broker's copy of the registry's state, read from the registry's topic.

Brokers never call the registry itself, because it may be down. The copy is refreshed only while
records are being checked.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import ClientError
from barnabas.records.record import CorruptRecord
from barnabas.registry.state import RegistryState
from barnabas.server.config.own import SCHEMAS_TOPIC
from barnabas.server.schema_validation.topic_reader import (
    EARLIEST,
    LATEST,
    Fetched,
    Leader,
    LocalLeader,
    RemoteLeader,
)
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers

log = get_logger("barnabas.server")

REFRESH_MS: Final = 1_000
STALE_MS: Final = 5_000
"""A copy that is older than this is not used until it has been refreshed.

So the deletion of a schema takes effect within this time, provided that the topic can be read.
"""
RELOAD_MS: Final = 600_000
"""If the last read is older than this, the topic is read again from its start.

Compaction may have removed tombstones that this broker never saw.
"""
WAIT_MS: Final = 2_000
"""How long a read waits for the topic to appear in the metadata, or for its high watermark to rise.
"""
_POLL_MS: Final = 10


class SchemaCache:
    """The registry's state, and the validator's cached results for that state.

    Invariant: `accepted` holds only schemas that the current `state` allows.
    """

    def __init__(self, node: NodeContext, partitions: Partitions, peers: BrokerPeers) -> None:
        self._node, self._partitions, self._peers = node, partitions, peers
        self.topic = node.config.get_str(SCHEMAS_TOPIC)
        self.state = RegistryState()
        self.accepted: dict[object, dict[str, tuple[bytes, ...]]] = {}
        """The schema ids that have passed validation, as the first bytes of a key or value.

        The outer dict is keyed by topic and rules, and the inner one by "key" or "value". The
        validator fills it. It is replaced with an empty dict whenever `state` changes.
        """
        self.topic_exists = True
        self._history: tuple[bytes, int] | None = None
        """The topic id and leader epoch that `state` was read from."""
        self._offset = 0
        self._reading = asyncio.Lock()
        self._reads_started = self._reads_done = 0
        self._failure: str | None = None
        self._read_ms = self._tried_ms = node.clock.monotonic_ms() - STALE_MS
        self._refreshing = False

    def is_fresh(self) -> bool:
        """Whether the state may be used without `catch_up`. Starts a refresh when one is due."""
        age_ms = self._node.clock.monotonic_ms() - self._tried_ms
        # While the topic cannot be read, the old state counts as fresh. Waiting for a read would
        # only delay records whose schema ids are already known.
        fresh = age_ms < STALE_MS or self._failure is not None
        if fresh and age_ms >= REFRESH_MS and not self._refreshing:
            self._refreshing = True
            self._node.spawn(self._refresh())
        return fresh

    async def _refresh(self) -> None:
        try:
            await self.catch_up()
        finally:
            self._refreshing = False

    async def catch_up(self) -> str | None:
        """Read the topic to its end. Returns the reason if that failed, or None.

        After a success, `state` has every change that a registry confirmed before this call.
        Concurrent calls share one read.
        """
        needed = self._reads_started + 1
        async with self._reading:
            if self._reads_done < needed:
                self._reads_started += 1
                try:
                    await self._read()
                    self._failure = None
                except (KafkaError, ClientError, OSError, CorruptRecord) as error:
                    if self._failure is None:
                        log.warning("schemas can't be read from %s: %s", self.topic, error)
                    self._failure = str(error) or type(error).__name__
                self._reads_done = self._reads_started
                self._tried_ms = self._node.clock.monotonic_ms()
            return self._failure

    async def _read(self) -> None:
        node, clock = self._node, self._node.clock
        until_ms = clock.monotonic_ms() + WAIT_MS
        while (topic := node.image.topics.by_name.get(self.topic)) is None:
            if clock.monotonic_ms() >= until_ms:
                self.state, self.accepted, self._history = RegistryState(), {}, None
                self.topic_exists = False
                return
            await clock.sleep(5 * _POLL_MS)
        self.topic_exists = True
        partition = topic.partitions[0]
        leader = await self._leader(partition.leader, topic.id, partition.leader_epoch)
        end = await leader.offset(LATEST)
        history = (topic.id, partition.leader_epoch)  # a new leader's log may differ
        paused = clock.monotonic_ms() - self._read_ms > RELOAD_MS
        if history == self._history and self._offset <= end and not paused:
            # If this read fails half-way, the next one starts from the beginning.
            self._history = None
            if self._offset < end:
                self._offset = await self._fold(leader, self.state, self._offset, end)
        else:
            state = RegistryState()
            self._offset = await self._fold(leader, state, await leader.offset(EARLIEST), end)
            self.state, self.accepted = state, {}
        self._history, self._read_ms = history, clock.monotonic_ms()

    async def _leader(self, broker_id: int, topic_id: bytes, epoch: int) -> Leader:
        if broker_id < 0:
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE)
        if broker_id != self._node.node_id:
            peer = self._peers.shared_peer(broker_id, "schemas")
            return RemoteLeader(peer, self.topic, topic_id, epoch)
        hosted = await self._partitions.open(self.topic, 0)
        if isinstance(hosted, ErrorCode):
            raise KafkaError(hosted)
        return LocalLeader(hosted, self._node.executor)

    async def _fold(self, leader: Leader, state: RegistryState, offset: int, end: int) -> int:
        """Apply the committed records from `offset` on to `state`, and return the next offset.

        This waits until the high watermark has reached `end`, the end of the log. A new leader's
        high watermark may at first be below records that the previous leader had committed.
        """
        clock = self._node.clock
        until_ms = clock.monotonic_ms() + WAIT_MS
        while True:
            fetched = await leader.fetch(offset)
            reached = await self._apply(fetched, state, offset)
            if reached > offset:
                offset, until_ms = reached, clock.monotonic_ms() + WAIT_MS
                if offset < min(fetched.last_stable, end):
                    continue
            if fetched.high_watermark >= end:
                return offset
            if clock.monotonic_ms() >= until_ms:
                raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS)
            await clock.sleep(_POLL_MS)

    async def _apply(self, fetched: Fetched, state: RegistryState, offset: int) -> int:
        slices = self._node.slices
        async for batch_end, records in slices.each(fetched.batches()):
            async for record in slices.each(records):
                if record.offset < offset:
                    continue
                try:
                    state.apply(record.key or b"", record.value, record.offset)
                except (ValueError, RecursionError) as error:
                    log.error("%s: can't read offset %d: %s", self.topic, record.offset, error)
                if state is self.state:
                    self.accepted = {}
            offset = max(offset, batch_end)
        return offset
