"""Moves replicas between the log directories of this broker (AlterReplicaLogDirs).

A move copies the log's files to a `-future` folder in the target directory, while the partition
stays in service. When the copy has nearly caught up, the controller is given the new directory, and
`LogMove` switches the log over to the copy. Moves run one at a time.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import BALANCER_RATE
from barnabas.server.datapath.log.access import Work
from barnabas.server.log import names
from barnabas.server.log.moving import CHUNK_BYTES, POLL_MS, FileCopy, LogMove, SourceFailed
from barnabas.server.metadata.features import MV_DIRECTORY_ASSIGNMENT
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.assign_replicas_to_dirs_request import (
    AssignReplicasToDirsRequest,
    DirectoryData,
    PartitionData,
    TopicData,
)
from barnabas.wire.messages.assign_replicas_to_dirs_response import AssignReplicasToDirsResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.log.volume import Volume
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.replicas.replica_manager import ReplicaManager
    from barnabas.wire.partitions import TopicPartition

log = get_logger("barnabas.server")

RATE: Final = "replica.alter.log.dirs.io.max.bytes.per.second"
RETRY_MS: Final = 1_000


class Move:
    """One replica's move to the directory `target`. `path` is its `-future` folder there."""

    def __init__(
        self, key: TopicPartition, topic_id: bytes, target: LogDirectory, path: str
    ) -> None:
        self.key = key
        self.topic_id = topic_id
        self.target = target
        self.path = path
        self.copy: FileCopy | None = None
        #: The final switch to the copy has begun, so the move can no longer be cancelled.
        self.switching = False
        #: Whether the balancer has asked for the move, and no user has.
        self.automatic = False


class DirectoryMoves:
    """Runs the requested moves in order. Unfinished moves start again after a restart."""

    def __init__(
        self, node: NodeContext, replicas: ReplicaManager, channel: ControllerChannel
    ) -> None:
        self._node = node
        self._channel = channel
        self._replicas = replicas
        self._logs = replicas.logs
        self.moves: dict[TopicPartition, Move] = {}
        self._current: Move | None = None
        self._working = False

    async def resume(self) -> None:
        """Restart the moves whose `-future` folders were found at startup."""
        for home in self._logs.live:
            for path in list(home.futures):
                key = names.parse_partition(path.rpartition("/")[2].rpartition(".")[0])
                source = None if key is None else self._logs.homes.get(key)
                if key is not None and source is not None and source.offline is None:
                    await self.request(key, home.path)
                    home.futures.remove(path)
                    self._logs.remove_later(home, path, 0)

    async def request(
        self, key: TopicPartition, path: str, *, automatic: bool = False
    ) -> ErrorCode:
        """Queue a replica's move to the log directory `path`, and return the client's error code.

        Naming the replica's current directory cancels its move. A user's request also cancels the
        balancer's move, which is `automatic`.
        """
        logs = self._logs
        name = names.marked_name(*key, logs.random.bytes(16), names.FUTURE_DIR)
        if not name.startswith(f"{key[0]}-{key[1]}."):
            return ErrorCode.INVALID_TOPIC_EXCEPTION  # the folder's name would be too long
        target = next((home for home in logs.directories if home.path == path), None)
        if target is None:
            return ErrorCode.LOG_DIR_NOT_FOUND
        if target.offline is not None:
            return ErrorCode.KAFKA_STORAGE_ERROR
        if path in logs.cordoned and logs.homes.get(key) is not target:
            return ErrorCode.INVALID_REPLICA_ASSIGNMENT
        hosted = await self._replicas.partitions.open(*key)
        if hosted is ErrorCode.NOT_LEADER_OR_FOLLOWER:
            logs.replicas.of(key).preferred = target
            return ErrorCode.REPLICA_NOT_AVAILABLE
        if isinstance(hosted, ErrorCode):
            return hosted
        if automatic and self.moves:
            return ErrorCode.NONE
        self.cancel_automatic(lambda _: True)
        while (former := self.moves.get(key)) is not None and former.switching:
            await self._node.clock.sleep(POLL_MS)
        if former is not None and former.target is target:
            return ErrorCode.NONE
        if former is not None:
            del self.moves[key]
            if former is not self._current:
                self._discard(former)
        if logs.homes.get(key) is target:
            return ErrorCode.NONE
        move = Move(key, hosted.topic_id, target, f"{path}/{name}")
        move.automatic = automatic
        return await self._add(move)

    def cancel_automatic(self, of_topic: Callable[[str], bool]) -> None:
        """Cancel the balancer's move, if `of_topic` is true for its topic."""
        move = next(iter(self.moves.values()), None)  # it starts only when no other is queued
        if move is not None and move.automatic and not move.switching and of_topic(move.key[0]):
            del self.moves[move.key]
            if move is not self._current:
                self._discard(move)

    async def _add(self, move: Move) -> ErrorCode:
        disk = self._logs.disk
        self.moves[move.key] = move

        def make() -> None:
            disk.make_dirs(move.path)
            disk.sync_dir(move.target.path)

        try:
            await self._node.executor.run(make)
        except OSError as error:
            self._logs.failed(move.target, error)
            return ErrorCode.KAFKA_STORAGE_ERROR
        finally:
            if not self._working:
                self._working = True
                self._node.spawn(self._work())
        return ErrorCode.NONE

    def _discard(self, move: Move) -> None:
        if move.target.offline is None:
            self._logs.remove_later(move.target, move.path, 0)

    async def _work(self) -> None:
        try:
            while self.moves:
                move = self._current = next(iter(self.moves.values()))
                await self._move(move)
                if self.moves.get(move.key) is move:
                    del self.moves[move.key]
                self._discard(move)
                if (replica := self._logs.replicas.get(move.key)) is not None:
                    self._logs.report([replica])  # Its directory is final now.
        finally:
            self._working = False
            self._current = None

    def _wanted(self, move: Move, hosted: HostedPartition) -> bool:
        current = self.moves.get(move.key) is move and hosted.topic_id == move.topic_id
        return current and not hosted.gone and move.target.offline is None

    async def _move(self, move: Move) -> None:
        hosted = self._replicas.partitions.opened(*move.key)
        if hosted is None:
            return
        hosted.log.access.begin(Work.MOVE)
        try:
            while self._wanted(move, hosted):
                try:
                    if await self._attempt(move, hosted):
                        log.info("%s-%d is now in %s", *move.key, move.target.path)
                        return
                except (SourceFailed, KafkaError) as error:
                    if self._wanted(move, hosted):
                        log.warning("the move of %s-%d begins again: %s", *move.key, error)
                        await self._node.clock.sleep(RETRY_MS)
        except OSError as error:
            self._logs.failed(move.target, error)
        finally:
            hosted.log.access.end(Work.MOVE)

    async def _attempt(self, move: Move, hosted: HostedPartition) -> bool:
        """Copy the log and switch to the copy. Returns whether the move is complete.

        It is not if the log was truncated meanwhile, the move was cancelled, or the switch failed
        with an `OSError`.
        """
        own, run = hosted.log, self._node.executor.run
        while own.sync.held or not own.access.allows(Work.MOVE):
            await self._node.clock.sleep(POLL_MS)
        replaced = own.files.replaced

        def valid() -> bool:
            return (
                self._wanted(move, hosted)
                and own.files.replaced == replaced
                and own.access.allows(Work.MOVE)
            )

        copy = move.copy = FileCopy(own.disk, own.path, move.path)
        await run(copy.reset)
        await self._catch_up(copy, move.target.volume, valid, move.automatic)
        if valid():
            # As in Kafka, assign the target before the switch. The metadata must never name a
            # directory that the replica has already left.
            await self._assign(move)
            await self._catch_up(copy, move.target.volume, valid)
        if not valid():
            return False
        move.switching = True
        ended: asyncio.Future[BaseException | None] = asyncio.get_running_loop().create_future()
        job_done = self._replicas.begin_job()

        def done(error: BaseException | None) -> None:
            move.switching = False
            job_done()
            if not ended.done():
                ended.set_result(error)

        LogMove(self._logs, own, move.target, copy, done).start()
        error = await ended
        if error is not None and not isinstance(error, OSError):
            raise error
        return error is None

    async def _catch_up(
        self, copy: FileCopy, target: Volume, valid: Callable[[], bool], automatic: bool = False
    ) -> None:
        """Copy in passes until one pass has at most `CHUNK_BYTES` to do.

        Waits while the target's disk is full. The balancer's rate limits only the first pass of an
        `automatic` move, so that the move ends even if the partition is written faster.
        """
        node = self._node
        while valid():
            nbytes = await node.executor.run(partial(copy.plan, final=False))
            while not copy.pass_done and valid():
                if target.full:
                    await node.clock.sleep(RETRY_MS)
                    continue
                copied = await node.executor.run(copy.step)
                target.charge(copied)
                await self._rest(copied, valid, automatic)
            automatic = False
            if nbytes <= CHUNK_BYTES:
                return

    async def _rest(self, nbytes: float, valid: Callable[[], bool], automatic: bool) -> None:
        """Sleep long enough to copy `nbytes` at the configured rate, which may change meanwhile."""
        while nbytes > 0 and valid():
            rate = max(1, self._node.config.share(RATE))
            if automatic:
                rate = min(rate, self._node.config.share(BALANCER_RATE))
            delay_ms = min(int(nbytes * 1000 / rate), RETRY_MS)
            if not delay_ms:
                return
            await self._node.clock.sleep(delay_ms)
            nbytes -= rate * delay_ms / 1000

    async def _assign(self, move: Move) -> None:
        node, meta = self._node, move.target.meta
        if meta is None or meta.directory_id is None or self._logs.replicas.is_incomplete(move.key):
            return
        if node.image.features.version < MV_DIRECTORY_ASSIGNMENT:
            return
        topics = [TopicData(move.topic_id, [PartitionData(move.key[1])])]
        request = AssignReplicasToDirsRequest(
            node.node_id, node.broker_epoch, [DirectoryData(meta.directory_id, topics)]
        )
        response = await self._channel.send(request, AssignReplicasToDirsResponse)
        if response.error_code:
            raise KafkaError(
                ErrorCode.UNKNOWN_SERVER_ERROR, "the controller refused the assignment"
            )
