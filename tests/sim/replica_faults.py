"""Three simulated brokers with one partition `t-0`, and what can be done to its files."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from barnabas.client.errors import ClientError
from barnabas.records.batch import iter_batches
from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import create_topics_request as creation
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from tests.server.calm import Session, records
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, SimCluster
from tests.sim.node_host import DATA

PATH = f"{DATA}/t-0"
SEGMENT_BYTES = 32_000
VALUE_BYTES = 5_000
"""Six batches to a segment."""
SETTINGS = {
    "barnabas.disk.route": "segments",  # Tests damage a record's file right after its write.
    "min.insync.replicas": "2",
    "barnabas.scrub.interval.ms": "2000",
    "auto.leader.rebalance.enable": "false",
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
}


class Trio:
    """`acked` are the values that were acknowledged, in order."""

    def __init__(self, world: SimWorld, cluster: SimCluster) -> None:
        self.world, self.cluster = world, cluster
        self.sessions = {m.id: Session(world, m) for m in cluster.brokers}
        self.acked: list[bytes] = []

    @property
    def state(self):
        """The partition in the active controller's metadata."""
        return self.cluster.active.store.image.topics.partition("t", 0)

    def broker(self, node: int):
        return self.cluster[node].node.broker

    def log(self, node: int):
        return self.broker(node).partitions.opened("t", 0).log

    def disk(self, node: int):
        return self.cluster[node].host.disk

    async def create(self, replicas=(1, 2, 3), **configs: str) -> None:
        configs = {"internal_segment_bytes": str(SEGMENT_BYTES), **configs}
        made = [creation.CreatableTopicConfig(k.replace("_", "."), v) for k, v in configs.items()]
        layout = [creation.CreatableReplicaAssignment(0, list(replicas))]
        request = creation.CreateTopicsRequest(
            [creation.CreatableTopic("t", -1, -1, layout, made)], 5000
        )
        (found,) = (await self.sessions[1].ask(request, CreateTopicsResponse)).topics
        assert found.error_code == ErrorCode.NONE, found.error_message
        for session in self.sessions.values():
            session.ids["t"] = found.topic_id
        await asyncio.sleep(0.5)

    async def write(self, count: int, size: int = VALUE_BYTES) -> None:
        for _ in range(count):
            session = self.sessions[self.state.leader]
            value = (b"%d." % len(self.acked)).ljust(size, b"x")
            assert (await session.produce("t", session.batch(value))).error_code == ErrorCode.NONE
            self.acked.append(value)

    async def seconds_until_writable(self) -> float:
        """As a producer that gives each attempt a second."""
        began = self.world.loop.now_us
        while self.world.loop.now_us - began < 60e6:
            session = self.sessions.get(self.state.leader)
            try:
                async with asyncio.timeout(1):
                    if session and not (await session.produce("t", session.batch(b"w"))).error_code:
                        break
            except TimeoutError, ClientError:
                session.hang_up()
            await asyncio.sleep(0.1)
        return (self.world.loop.now_us - began) / 1e6

    async def read(self, node: int, offset: int = 0) -> tuple[list[bytes], int]:
        """What one replica serves from `offset` on, and the error that ends it."""
        session, values = self.sessions[node], []
        session.hang_up()
        while True:
            found = await session.fetch("t", offset, version=13, replica_id=-2)
            batch = records(found.records)
            if found.error_code or not batch:
                return values, found.error_code
            values += [record.value for record in batch]
            offset = batch[-1].offset + 1

    async def healed(self, seconds: float = 60) -> None:
        """Every replica is in sync, knows of no damage, and serves all that was acknowledged."""
        await self.cluster.healthy(seconds)
        replicas = self.state.replicas
        healers = [self.broker(node).replication.healer for node in replicas]
        assert await self.cluster.until(lambda: not any(each.cases for each in healers), seconds)
        await asyncio.sleep(1)
        await self.cluster.healthy(seconds)
        await asyncio.sleep(1)
        for node in replicas:
            values, error = await self.read(node)
            assert (brief(values), error) == (brief(self.acked), 0), node
            assert values == self.acked

    async def scrubbed(self) -> None:
        """Wait for a whole pass of the scrub on every broker."""
        for machine in self.cluster.brokers:
            scrubber = self.broker(machine.id).replication.healer.scrubber
            goal = scrubber.passes_total + 1
            assert await self.cluster.until(lambda: scrubber.passes_total >= goal, 120)  # noqa: B023

    # -- files --

    def segments(self, node: int) -> list[str]:
        return [f"{PATH}/{n}" for n in self.disk(node).list_dir(PATH) if n.endswith(".log")]

    def content(self, node: int, path: str) -> bytes:
        file = self.disk(node).open(path)
        try:
            return file.pread(file.size(), 0)
        finally:
            file.close()

    def place(self, node: int, offset: int) -> tuple[str, int]:
        """The file and position of the batch that begins at `offset`."""
        path = [p for p in self.segments(node) if int(p[-24:-4]) <= offset][-1]
        batches = iter_batches(self.content(node, path))
        return path, next(at for at, header in batches if header.base_offset == offset)

    def flip(self, node: int, offset: int, byte: int = 70, bit: int = 0) -> None:
        path, position = self.place(node, offset)
        self.disk(node).flip_bit(path, position + byte, bit)

    def remove(self, node: int, index: int) -> None:
        stem = self.segments(node)[index][-24:-4]
        for name in self.disk(node).list_dir(PATH):
            if name.startswith(stem):
                self.disk(node).unlink(f"{PATH}/{name}")
        self.disk(node).sync_dir(PATH)

    def shorten(self, node: int, offset: int, keep: int = 0) -> None:
        """Cut a segment `keep` bytes into the batch at `offset`."""
        path, position = self.place(node, offset)
        self.disk(node).damage(path, lambda data: data.__delitem__(slice(position + keep, None)))


def brief(values: list[bytes]) -> list[bytes]:
    return [value[:6] for value in values]


def in_trio(
    scenario: Callable[[Trio], Awaitable[None]],
    settings: Mapping[str, str] | None = None,
    *,
    seed: int = 1,
    combined: bool = False,
) -> None:
    """Brokers 1 to 3 and the controller 4; or, `combined`, three nodes with both roles."""
    world = SimWorld(seed)
    roles = [BOTH] * 3 if combined else [BROKER] * 3 + [CONTROLLER]
    cluster = SimCluster(world, roles, {**SETTINGS, **(settings or {})})

    async def main() -> None:
        cluster.format()
        for machine in cluster.machines:
            machine.start()
        await cluster.healthy()
        trio = Trio(world, cluster)
        await scenario(trio)
        assert not cluster.violations
        for session in trio.sessions.values():
            session.hang_up()
        for machine in cluster.machines:
            machine.kill()

    world.run(main())
