"""`Partitions`: the table of this node's open partitions. It opens a partition on first use."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.log.local_replica import LocalReplica, LocalReplicas
from barnabas.shielding import shield
from barnabas.wire.errors import ErrorCode, KafkaError

Found = HostedPartition | ErrorCode | None
"""The result of a lookup: the partition, or the error for the client.

`None` means that the partition belongs to this node but is not open yet.
"""


class Partitions:
    """All open partitions of this node, by topic name and index.

    `locate` returns NONE if a partition belongs to this node, and otherwise the error for the
    client. `load` opens a partition's log, or raises `KafkaError`.
    """

    def __init__(
        self,
        replicas: LocalReplicas,
        locate: Callable[[str, int], ErrorCode],
        load: Callable[[LocalReplica], Awaitable[HostedPartition]],
    ) -> None:
        self.replicas = replicas
        self._locate = locate
        self._load = load
        #: Called with each partition before it is served.
        self.on_open: Callable[[HostedPartition], None] = lambda _: None
        #: Called with each partition that is no longer served.
        self.on_drop: Callable[[HostedPartition], None] = lambda _: None
        #: The open partitions by topic and index. The data path looks here before it calls `get`.
        self.by_topic: dict[str, dict[int, HostedPartition]] = {}
        #: The partitions on which an acknowledgement has been waiting since the last `expire`.
        self._awaited: dict[HostedPartition, None] = {}
        #: A future for each partition that is being opened. It serves as a lock on the name.
        self._opening: dict[tuple[str, int], asyncio.Future[None]] = {}

    def __iter__(self) -> Iterator[HostedPartition]:
        return iter([hosted for topic in self.by_topic.values() for hosted in topic.values()])

    def __len__(self) -> int:
        return sum(map(len, self.by_topic.values()))

    def opened(self, topic: str, index: int) -> HostedPartition | None:
        """The partition if it is already open, otherwise None."""
        hosted = self.by_topic.get(topic)
        return None if hosted is None else hosted.get(index)

    def get(self, topic: str, index: int) -> Found:
        """Look up a partition without opening it. Returns None if it needs `open`."""
        hosted = self.opened(topic, index)
        if hosted is not None:
            return hosted
        replica = self.replicas.get((topic, index))
        return self._locate(topic, index) or (None if replica is None else replica.refusal)

    async def open(self, topic: str, index: int) -> HostedPartition | ErrorCode:
        """Return the partition, opening it if necessary, or the error for the client."""
        key = (topic, index)
        while (opening := self._opening.get(key)) is not None:
            await shield(opening)
        found = self.get(topic, index)
        if found is not None:
            return found
        opening = self._opening[key] = asyncio.get_running_loop().create_future()
        replica = self.replicas.of(key)
        try:
            hosted = await self._load(replica)
        except KafkaError as error:
            replica.refusal = error.code  # so that not every request tries again
            return error.code
        else:
            self.by_topic.setdefault(topic, {})[index] = hosted
            hosted.awaited = self._awaited
            self.on_open(hosted)
            return hosted
        finally:
            del self._opening[key]
            opening.set_result(None)

    def drop(self, topic: str, index: int, error: ErrorCode) -> None:
        """Stop serving a partition; `error` is what its waiting clients get."""
        if (replica := self.replicas.get((topic, index))) is not None:
            replica.end_withdrawal()
        hosted = self.opened(topic, index)
        if hosted is not None:
            del self.by_topic[topic][index]
            if not self.by_topic[topic]:
                del self.by_topic[topic]
            hosted.stop(error)
            self.on_drop(hosted)

    def close(self) -> None:
        """Refuse all further appends, including queued requests of disconnected clients."""
        self._locate = lambda _topic, _index: ErrorCode.NOT_LEADER_OR_FOLLOWER
        for hosted in self:
            hosted.stop(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def progress(self) -> None:
        """Complete the acknowledgements that were waiting only for the broker's lease.

        The lease is the controller's promise not to fence this broker for silence. Without it, even
        acks=1 waits for the commit (`datapath/state/lease.py`). This method is called when the
        broker holds a lease again.
        """
        for hosted in list(self._awaited):
            if hosted.waiting:
                hosted.progress()

    def expire(self, now_ms: int) -> None:
        """Fail the acknowledgements that have timed out. Idle partitions are not visited."""
        for hosted in list(self._awaited):
            if hosted.waiting:
                hosted.expire(now_ms)
            else:
                self._awaited.pop(hosted, None)
