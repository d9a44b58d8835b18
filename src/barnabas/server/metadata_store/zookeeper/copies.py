"""Mirrors topics, their configs and the members of consumer groups in znodes, for tools to read.

These znodes are only copies. They follow the real state with a short delay, and editing them has no
effect on the cluster.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from barnabas.server.metadata.image import MetadataImage, Topic
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.metadata_store.zookeeper import znodes
from barnabas.server.metadata_store.zookeeper.log import Deposed, LogWriter
from barnabas.server.metadata_store.zookeeper.port import (
    Check,
    Create,
    Delete,
    Disconnected,
    Operation,
    Rejected,
    SetData,
    ZooKeeperError,
)
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.server.metadata_store.zookeeper.znodes import CONSUMERS, TOPIC_CONFIGS, TOPICS
from barnabas.telemetry import get_logger

log = get_logger("barnabas.zookeeper")

Members: TypeAlias = Mapping[str, Mapping[str, frozenset[str]]]
"""Maps a group id to its member ids, and each member id to the topics that it subscribes to."""

TOPIC_DELAY_MS: Final = 100
MEMBER_INTERVAL_MS: Final = 1_000
DENIED_PAUSE_MS: Final = 60_000
#: A multi (ZooKeeper transaction) is kept small, so that it never delays a log append for long.
OPERATIONS_PER_MULTI: Final = 100
MAX_BYTES: Final = 400 * 1024
"""The largest copy that is written; a larger one is left empty. A multi is also sent as soon as it
reaches this size.
"""
#: Clients choose the names of groups and members, and how many there are. These limits keep the
#: copies from filling ZooKeeper's heap.
MAX_NAME_LENGTH: Final = 500
MAX_MEMBERS: Final = 10_000
MAX_SUBSCRIPTIONS: Final = 100


class TopicCopies:
    """Keeps /brokers/topics and /config/topics up to date, for the controller of one epoch."""

    def __init__(self, tree: Tree, writer: LogWriter, image: Callable[[], MetadataImage]) -> None:
        self.changed = asyncio.Event()
        self._tree = tree
        self._writer = writer
        self._image = image
        self._written: dict[str, tuple[Topic, Mapping[str, str]]] = {}
        #: The topics whose znodes must be read before they are written, because their content is
        #: unknown. It is None until the existing topics have been listed.
        self._unknown: set[str] | None = None

    async def run(self) -> None:
        """Update the copies after each change, until cancelled. Raises `Deposed`."""
        while True:
            await self._tree.clock.sleep(TOPIC_DELAY_MS)
            self.changed.clear()
            try:
                await self._update(self._image())
            except Disconnected, Rejected:
                self._unknown = None
            except ZooKeeperError as error:
                log.warning("the copies in %s are not updated: %s", TOPICS, error)
                self._unknown = None
                await self._tree.clock.sleep(DENIED_PAUSE_MS)
            else:
                await self.changed.wait()

    async def _update(self, image: MetadataImage) -> None:
        tree = self._tree
        if self._unknown is None:
            self._written.clear()
            await tree.ensure([TOPICS, TOPIC_CONFIGS])
            self._unknown = {*await tree.children(TOPICS), *await tree.children(TOPIC_CONFIGS)}
        for name in sorted({*image.topics.by_name, *self._written, *self._unknown}):
            topic = image.topics.by_name.get(name)
            wanted = None if topic is None else (topic, image.configs.of(TOPIC, name))
            written = self._written.get(name)
            if name in self._unknown:
                there = await _read_all(tree, [f"{TOPICS}/{name}", f"{TOPIC_CONFIGS}/{name}"])
            elif written != wanted:
                there = self._znodes(written)
            else:
                continue
            await _write(tree, _difference(there, self._znodes(wanted)), self._writer.fence)
            self._unknown.discard(name)
            if wanted is None:
                self._written.pop(name, None)
            else:
                self._written[name] = wanted

    def _znodes(self, state: tuple[Topic, Mapping[str, str]] | None) -> dict[str, bytes]:
        if state is None:
            return {}
        topic, configs = state
        partitions = f"{TOPICS}/{topic.name}/partitions"
        found = {
            f"{TOPIC_CONFIGS}/{topic.name}": znodes.config_body(configs),
            f"{TOPICS}/{topic.name}": znodes.topic_body(topic),
            partitions: b"",
        }
        for index, partition in topic.partitions.items():
            found[f"{partitions}/{index}"] = b""
            found[f"{partitions}/{index}/state"] = znodes.state_body(partition, self._writer.epoch)
        return {path: data if len(data) <= MAX_BYTES else b"" for path, data in found.items()}


class MemberCopies:
    """Keeps /consumers/<group>/ids/<member> up to date, for this coordinator's groups.

    The members' znodes are ephemeral, so they disappear when the coordinator's session ends.
    """

    def __init__(self, tree: Tree, members: Callable[[], Awaitable[Members]]) -> None:
        self._tree = tree
        self._members = members
        self._session = 0
        #: The members last written for each group; None if the group's znodes are in an unknown
        #: state.
        self._written: dict[str, Mapping[str, frozenset[str]] | None] = {}

    async def run(self) -> None:
        """Update the copies every `MEMBER_INTERVAL_MS`, until cancelled."""
        while True:
            await self._tree.clock.sleep(MEMBER_INTERVAL_MS)
            try:
                with suppress(Disconnected):
                    await self._update(_bounded(await self._members()))
            except ZooKeeperError as error:
                log.warning("the copies in %s are not updated: %s", CONSUMERS, error)
                await self._tree.clock.sleep(DENIED_PAUSE_MS)

    async def _update(self, groups: Members) -> None:
        if self._tree.client.session not in (0, self._session):
            self._session = self._tree.client.session
            self._written = dict.fromkeys([*self._written, *await self._tree.children(CONSUMERS)])
        for group in sorted({*groups, *self._written}):
            wanted, written = groups.get(group, {}), self._written.get(group)
            if written != wanted:
                self._written[group] = None
                with suppress(Rejected):  # the former coordinator may be writing too
                    await self._update_group(f"{CONSUMERS}/{group}", written or {}, wanted)
                    self._written[group] = wanted
                    if not wanted:
                        del self._written[group]

    async def _update_group(
        self, path: str, written: Mapping[str, frozenset[str]], wanted: Mapping[str, frozenset[str]]
    ) -> None:
        tree, ids = self._tree, f"{path}/ids"
        if wanted and not written:
            await tree.ensure([ids])
        operations: list[Operation] = []
        there = await tree.children(ids)
        for member in there:
            if member not in written and not wanted:
                found = await tree.get(f"{ids}/{member}")
                if found is None or found.owner != self._session:
                    continue
            if member not in written or written[member] != wanted.get(member):
                operations.append(Delete(f"{ids}/{member}"))
        kept = {member for member in there if written.get(member) == wanted.get(member)}
        for member, topics in wanted.items():
            if member not in kept:
                body = znodes.consumer_body(topics, tree.clock.wall_ms())
                operations.append(Create(f"{ids}/{member}", body, ephemeral=True))
        await _write(tree, operations)
        if not wanted:
            with suppress(Rejected):  # another coordinator may have members in this group
                await tree.multi(Delete(ids), Delete(path))


def _bounded(groups: Members) -> Members:
    """Escape the ids in `groups` as znode names, and drop whatever exceeds the `MAX_` limits."""
    found: dict[str, dict[str, frozenset[str]]] = {}
    room = MAX_MEMBERS
    for group_id, members in groups.items():
        for member_id, topics in members.items():
            group, member = znodes.name_of(group_id), znodes.name_of(member_id)
            if room and max(len(group), len(member)) <= MAX_NAME_LENGTH:
                room -= 1
                named = sorted(each for each in topics if len(each) <= MAX_NAME_LENGTH)
                found.setdefault(group, {})[member] = frozenset(named[:MAX_SUBSCRIPTIONS])
    return found


async def _read_all(tree: Tree, paths: Iterable[str]) -> dict[str, bytes]:
    """Read these znodes and all their descendants, as a map from path to data."""
    found: dict[str, bytes] = {}
    waiting = list(paths)
    while waiting:
        path = waiting.pop()
        if (znode := await tree.get(path)) is not None:
            found[path] = znode.data
            waiting += [f"{path}/{name}" for name in await tree.children(path)]
    return found


def _difference(there: Mapping[str, bytes], wanted: Mapping[str, bytes]) -> list[Operation]:
    """The operations that turn the existing znodes (the argument `there`) into those in `wanted`.

    `wanted` must list parents before their children.
    """
    operations: list[Operation] = [
        Delete(path) for path in sorted(there.keys() - wanted.keys(), reverse=True)
    ]
    for path, data in wanted.items():
        if path not in there:
            operations.append(Create(path, data))
        elif there[path] != data:
            operations.append(SetData(path, data))
    return operations


async def _write(tree: Tree, operations: Sequence[Operation], *fence: Check) -> None:
    multi: list[Operation] = []
    size = 0
    for number, operation in enumerate(operations, 1):
        multi.append(operation)
        size += len(operation.path) + len(getattr(operation, "data", b""))
        if size >= MAX_BYTES or len(multi) == OPERATIONS_PER_MULTI or number == len(operations):
            try:
                await tree.multi(*fence, *multi)
            except Rejected as error:
                if error.index < len(fence):
                    raise Deposed from error
                raise
            multi, size = [], 0
