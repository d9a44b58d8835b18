"""A key-value store on a compacted topic.

Every process that uses the store reads the entire topic, and the last value of each key wins.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.topics import NewTopic
from barnabas.client.consumer.api import Consumer
from barnabas.client.errors import AuthenticationFailed, ClientError, is_denial
from barnabas.client.producer.api import Producer
from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import ROLLBACK_EPOCHS

Entry: TypeAlias = tuple[bytes, bytes | None]
Apply: TypeAlias = Callable[[bytes, bytes | None, int], None]
"""A callback that receives each record's key, value and offset."""
NEW_TOPIC_MS: Final = 30_000
_UNKNOWN: Final = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class UnusableTopic(Exception):
    """The topic is missing and can't be created, or its config would lose records."""


async def ensure_topic(
    admin: Admin, name: str, partitions: int, factor: int | None, configs: Mapping[str, str]
) -> bool:
    """Create a topic unless it exists, and return whether it is new. Raises `UnusableTopic`.

    `factor` is the replication factor. If it is None, the topic gets one replica per broker, up to
    three.
    """
    if factor is None:
        factor = min(3, await _count_nodes(admin, name))
        if factor == 2:  # a third node may be stopped, and only the controller knows
            with suppress(UnusableTopic):
                return await ensure_topic(admin, name, partitions, 3, configs)
    try:
        await admin.create_topics([NewTopic(name, partitions, factor, configs)])
    except AdminError as error:
        cause = error.failures[name]
        if isinstance(cause, KafkaError) and cause.code == ErrorCode.TOPIC_ALREADY_EXISTS:
            return False
        if is_denial(cause):
            if not await _is_missing(admin, name):
                return False
            text = f"the topic {name} does not exist, and the user needs Create on it"
            raise UnusableTopic(text) from cause
        # The broker may reject the replication factor before it checks whether the topic exists.
        if name in await admin.list_topics(list_internal=True):
            return False
        raise UnusableTopic(f"the topic {name} can't be created: {cause}") from cause
    return True


async def _count_nodes(admin: Admin, topic: str) -> int:
    """Return the number of nodes, waiting until the cluster lists at least one broker.

    A broker that has just started responds before it lists any broker, even itself.
    """
    deadline = monotonic_ms() + NEW_TOPIC_MS
    while not (found := await admin.describe_cluster()).brokers:
        if monotonic_ms() >= deadline:
            raise UnusableTopic(f"the topic {topic} can't be created: the cluster lists no broker")
        await _sleep(100)
    return len({found.extra_brokers.get(each.id, each.id) for each in found.brokers})


async def _is_missing(admin: Admin, name: str) -> bool:
    """Whether the topic is known not to exist.

    Returns False if the admin client lacks the permission to describe the topic. The client that
    uses the topic may log in as a different user, who does have access.
    """
    try:
        await admin.describe_topics([name])
    except AdminError as error:
        return getattr(error.failures[name], "code", None) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return False


class CompactedTopic:
    """Appends records to a compacted topic, and follows the topic from its beginning.

    It creates a consumer for that. The admin client and the producer belong to the caller.
    """

    log = get_logger("barnabas.client")

    def __init__(
        self,
        topic: str,
        admin: Admin,
        producer: Producer[bytes, bytes] | None,
        settings: Mapping[str, object],
        layout: tuple[int, int | None, Mapping[str, str]],
    ) -> None:
        """Create the consumer from `settings`, without connecting.

        `layout` is the number of partitions, the replication factor and the configs to use if the
        topic must be created.
        """
        self.topic = topic
        self.partitions: list[tuple[str, int]] = []
        self._admin, self._producer, self._layout = admin, producer, layout
        reading = {"auto.offset.reset": "earliest", "isolation.level": "read_committed"}
        self._consumer: Consumer[bytes, bytes] = Consumer({**settings, **reading})
        self._reader: asyncio.Task[None] | None = None
        self.login_error: AuthenticationFailed | None = None
        """The login error while brokers refuse the consumer's login, and otherwise None.

        It comes from the consumer, because an idle producer would not notice the refusal.
        """
        self.forget: Callable[[], None] | None = None
        """An optional callback that discards the state built from the records.

        It is called when the brokers' disks were rolled back to an older copy. All records are then
        applied again.
        """
        self._epochs: dict[tuple[str, int], int] = {}
        self._rewinding = asyncio.Lock()

    async def start(self, apply: Apply, *, read_committed: bool = False) -> None:
        """Create the topic if necessary, and pass its existing records to `apply`.

        Later records are applied in the background as they are read. A record that `apply` can't
        parse is logged and skipped. If skipping is not safe, `apply` must catch the error itself.

        With `read_committed` this does not wait for open transactions. Raises `UnusableTopic`.
        """
        partitions, factor, configs = self._layout
        configs = {**configs, "cleanup.policy": "compact"}
        if not await ensure_topic(self._admin, self.topic, partitions, factor, configs):
            await self.check_compacted()
        await self._consumer.start()
        await self._until_known(self._assign)
        self._reader = asyncio.create_task(self._read(apply))
        await self._until_known(lambda: self.catch_up(read_committed=read_committed))

    async def _assign(self) -> None:
        numbers = await self._consumer.partitions_for(self.topic)
        self.partitions = [(self.topic, number) for number in numbers]
        await self._consumer.assign(self.partitions)

    async def _until_known(self, step: Callable[[], Awaitable[object]]) -> None:
        """Run `step`, and retry it for up to `NEW_TOPIC_MS` while the topic is unknown.

        Each broker learns of a new topic some time after the controller has created it.
        """
        deadline = monotonic_ms() + NEW_TOPIC_MS
        while True:
            try:
                await step()
                return
            except (KafkaError, AdminError) as error:
                causes = error.failures.values() if isinstance(error, AdminError) else [error]
                if any(getattr(cause, "code", None) != _UNKNOWN for cause in causes):
                    raise
                if monotonic_ms() >= deadline:
                    raise UnusableTopic(
                        f"the topic {self.topic} does not exist; create it, or allow its creation"
                    ) from error
            await _sleep(50)

    async def check_compacted(self) -> None:
        """Raise `UnusableTopic` unless the topic's `cleanup.policy` is exactly `compact`.

        The check is skipped if the admin client can't read the topic's configs.
        """
        resource = ConfigResource(ResourceType.TOPIC, self.topic)
        with suppress(AdminError):
            found = await self._admin.describe_configs([resource], ["cleanup.policy"])
            policy = found[resource]["cleanup.policy"].value
            if policy != "compact":
                raise UnusableTopic(
                    f"the topic {self.topic} has cleanup.policy={policy}, which would lose records; "
                    "set it to compact"
                )

    async def _read(self, apply: Apply) -> None:
        while True:
            wait_ms = 60_000 if self.login_error is None else 3_000
            try:
                events = await self._consumer.get_many(10_000, timeout_ms=wait_ms)
                self.login_error = None
            except (ClientError, KafkaError) as error:
                if isinstance(error, AuthenticationFailed):
                    self.login_error = error
                self.log.warning("Reading %s failed and is tried again: %s", self.topic, error)
                await _sleep(1000)
                continue
            for event in events:
                try:
                    apply(event.key or b"", event.value, event.offset)
                except (ValueError, TypeError, LookupError, AttributeError) as error:
                    place = f"{self.topic}-{event.partition} at offset {event.offset}"
                    self.log.warning("Ignoring the record in %s: %s", place, type(error).__name__)

    async def append(self, entries: Sequence[Entry]) -> None:
        """Write the records and wait until they are stored. They may not have been applied yet."""
        assert self._producer is not None
        for delivery in [self._producer.send(self.topic, v, key=k) for k, v in entries]:
            await delivery

    async def read_to_end(self) -> None:
        """Wait until all records stored before this call are applied.

        This includes waiting for open transactions to end.
        """
        await self.catch_up(read_committed=False)

    async def catch_up(self, *, read_committed: bool) -> list[int]:
        """Read to each partition's end, or to its last stable offset, and return those offsets."""
        latest = dict.fromkeys(self.partitions, OffsetSpec.LATEST)
        ends = await self._admin.list_offsets(latest, read_committed=read_committed)
        await self._rewind_if_rolled_back({name: end.leader_epoch for name, end in ends.items()})
        attempt = 0
        while any(self._consumer.position(name) < end.offset for name, end in ends.items()):
            self._check_reader()
            await _sleep(backoff_ms(attempt, 1, 100))
            attempt += 1
        self._check_reader()
        return [ends[name].offset for name in self.partitions]

    async def _rewind_if_rolled_back(self, epochs: dict[tuple[str, int], int]) -> None:
        """Read the topic again from its beginning if the brokers' disks were rolled back.

        A rollback to an older copy of the disks shows as a large jump in a partition's leader
        epoch.
        """
        async with self._rewinding:
            steps = (epoch - self._epochs.get(name, epoch) for name, epoch in epochs.items())
            if self.forget is not None and max(map(abs, steps), default=0) > ROLLBACK_EPOCHS // 2:
                await self._consumer.pause(*self.partitions)
                try:
                    await self._consumer.seek_to_beginning()
                    self.forget()
                finally:
                    await self._consumer.resume(*self.partitions)
            self._epochs = epochs

    def _check_reader(self) -> None:
        """Raise `ClientError` if the reading task has failed, such as by an error from `apply`.

        The consumer's position may then be past records that were never applied.
        """
        reader = self._reader
        if reader is not None and reader.done() and not reader.cancelled():
            error = reader.exception()
            raise ClientError(f"reading the topic {self.topic} has failed: {error!r}") from error

    async def close(self) -> None:
        """Stop reading. The caller must close the admin client and the producer."""
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.wait([self._reader])
        await self._consumer.stop()


async def _sleep(delay_ms: int) -> None:
    await HostClock(asyncio.get_running_loop()).sleep(delay_ms)
