"""One seed of tiered storage: writes and reads while the store and the brokers fail.

python -m tests.sim.tier_run SEED...     these runs, with their story if it is one
"""

import asyncio
import sys
from contextlib import suppress
from random import Random
from unittest.mock import patch

from barnabas.client.errors import ClientError
from barnabas.server.log import manager
from barnabas.server.log.truncation import truncate_to
from barnabas.server.tiers import layout, upload
from barnabas.wire.errors import ErrorCode
from tests.sim.tier_cluster import ABORT_KEY, Read, Tiered, tiered
from tests.sim.tier_store import StoreFaults

FAULTS_S = 12
VALUE_BYTES = 300
RETENTION_BYTES = 12_000
#: A request to a broker that is gone, or while there is no leader or controller.
AWAY = (ClientError, TimeoutError, KeyError, AttributeError, RuntimeError)
STORE_FAULTS = {
    "healthy store": StoreFaults(),
    "store is away": StoreFaults(fails=1),
    "store fails": StoreFaults(fails=0.2),
    "store lies": StoreFaults(lies=0.2),
    "slow store": StoreFaults(latency_ms=700),
    "flaky store": StoreFaults(latency_ms=50, fails=0.05, lies=0.05),
}
RESTARTS = ("stop", "kill", "power_loss")


class TierSeed:
    """Every third seed has unclean elections, and every fourth a retention by size."""

    KINDS = (*STORE_FAULTS, *RESTARTS, "new disk", "isolate", "unclean election", "trim")

    def __init__(self, seed: int, *, verbose: bool = False) -> None:
        self.seed, self.verbose = seed, verbose
        self.pick = Random(f"{seed}/tiers")
        self.unclean, self.expires = seed % 3 == 2, seed % 4 == 3
        self.acked: dict[int, bytes] = {}
        #: Every batch that a replica has served, by leader epoch and offset.
        self.served: dict[tuple[int, int], bytes] = {}
        self.trimmed = self.truncated_bytes = 0
        self.over = False
        self.fired: set[str] = set()

    def execute(self) -> None:
        """Raises `AssertionError` for a violation."""
        mode = {"barnabas.ack.mode": "page-cache" if self.seed % 5 == 4 else "synced"}
        # With small chunks, an upload can fail in the middle of a segment.
        chunks = patch.multiple(upload, CHUNK_BYTES=1_000, BLOCK_BYTES=4_096)
        with chunks, patch.object(manager, "truncate_to", self._truncate_to):
            self.world = tiered(self._main, mode, brokers=3, seed=self.seed)

    def _truncate_to(self, log, *arguments) -> None:
        """A deposed leader's retention has counted these bytes, as Kafka's does."""
        before = log.size()
        truncate_to(log, *arguments)
        self.truncated_bytes = max(self.truncated_bytes, before - log.size())

    def say(self, text: str) -> None:
        if self.verbose:
            print(f"{self.t.world.loop.now_us / 1e6:7.2f} {text}")

    def _fire(self, kind: str, detail: object) -> None:
        self.fired.add(kind)
        self.say(f"{kind}: {detail}")

    async def _main(self, t: Tiered) -> None:
        self.t, pick = t, self.pick
        await t.create(
            internal_segment_bytes=pick.choice(("1200", "3000")),
            local_retention_bytes=pick.choice(("1", "2000")),
            retention_bytes=str(RETENTION_BYTES if self.expires else -1),
            min_insync_replicas="1" if self.unclean else "2",
            unclean_leader_election_enable=str(self.unclean).lower(),
        )
        clients = asyncio.gather(self._write(), self._read())
        faults = [self._store, self._store, self._restart, self._isolate, self._trim]
        faults += [self._elect_unclean] * 2 if self.unclean else [self._new_disk]
        end_us = t.world.loop.now_us + FAULTS_S * 1e6
        while t.world.loop.now_us < end_us and not clients.done():
            await asyncio.sleep(pick.uniform(0.2, 1))
            await pick.choice(faults)()
        self.over = True
        await clients
        t.set_faults()
        await t.cluster.healthy(60)
        for producer in (1, 2):
            t.leader.hang_up()
            assert await t.end(producer, 1000, commit=False) == ErrorCode.NONE
        await asyncio.sleep(8)
        for machine in t.cluster.brokers:
            machine.kill()
            machine.start()
        await asyncio.sleep(2)
        await t.cluster.healthy(60)
        await asyncio.sleep(2)
        await self._check()
        await t.delete()
        emptied = await t.cluster.until(lambda: t.keys("") == t.keys(".json")[-1:])
        assert emptied, f"objects of a deleted topic stay: {t.keys('')}"

    # -- clients --

    async def _write(self) -> None:
        """Plain records, and two producers whose transactions overlap and span segments."""
        t, pick = self.t, Random(f"{self.seed}/writer")
        epochs, sequences, number = {1: 0, 2: 0}, {1: 0, 2: 0}, 0
        while not self.over:
            await asyncio.sleep(pick.uniform(0.02, 0.15))
            producer, number = pick.randrange(3), number + 1
            value, done = (b"%d." % number).ljust(VALUE_BYTES, b"x"), False
            with suppress(*AWAY):
                async with asyncio.timeout(1):
                    if producer and (sequences[producer] < 0 or pick.randrange(3) == 0):
                        commit = sequences[producer] >= 0 and pick.randrange(2) == 0
                        if done := not await t.end(producer, epochs[producer], commit=commit):
                            epochs[producer], sequences[producer] = epochs[producer] + 1, 0
                        continue
                    if producer:
                        who = (producer, epochs[producer], sequences[producer])
                        sequences[producer] = -1
                        answer = await t.transact(*who, value)
                        sequences[producer] = -1 if answer.error_code else who[2] + 1
                    else:
                        answer = await t.leader.produce("t", t.leader.batch(value))
                    if done := not answer.error_code:
                        self.acked[answer.base_offset] = value
            if not done:
                for session in t.sessions.values():
                    session.hang_up()

    async def _read(self) -> None:
        """Whatever any replica serves at any time must be right."""
        t, pick = self.t, Random(f"{self.seed}/reader")
        while not self.over:
            await asyncio.sleep(0.2)
            with suppress(*AWAY):
                node = pick.choice(list(t.sessions))
                log = t.log(node)
                offset = pick.randint(log.earliest_offset, max(log.earliest_offset, log.end_offset))
                async with asyncio.timeout(1):
                    self._note((await t.fetch(node, offset))[0])

    def _note(self, batches: list[Read]) -> None:
        for each in batches:
            place = (each.header.leader_epoch, each.header.base_offset)
            assert self.served.setdefault(place, each.value) == each.value, f"{place} has changed"

    # -- faults --

    async def _store(self) -> None:
        pick = self.pick
        kind, faults = pick.choice(list(STORE_FAULTS.items()))
        nodes = pick.sample(sorted(self.t.stores), pick.choice((1, 3, 3)))
        self._fire(kind, nodes)
        for node in nodes:
            self.t.stores[node].faults = faults

    def _victim(self):
        leader = self.t.state.leader
        return self.t.cluster[self.pick.choice([1, 2, 3, *[leader] * 2 * (leader > 0)])]

    async def _restart(self) -> None:
        machine, how = self._victim(), self.pick.choice(RESTARTS)
        self._fire(how, machine.name)
        if how == "stop":
            await machine.stop()
        else:
            getattr(machine, how)()
        await asyncio.sleep(self.pick.uniform(0, 2))
        machine.start()
        await self.t.cluster.until(lambda: not self.t.cluster.unhealthy(), 5)

    async def _new_disk(self) -> None:
        machine = self._victim()
        if not self.t.cluster.unhealthy():
            self._fire("new disk", machine.name)
            machine.erase()
            machine.format()
            machine.start()
            await asyncio.sleep(2)

    async def _isolate(self) -> None:
        """It still reaches the store, and clients reach it."""
        machine = self._victim()
        self._fire("isolate", machine.name)
        self.t.cluster.isolate(machine)
        await asyncio.sleep(self.pick.uniform(1, 3))
        self.t.world.network.heal()

    async def _elect_unclean(self) -> None:
        """The leader goes on alone and tiers what it writes. Then the others go on without it."""
        cluster, leader = self.t.cluster, self.t.state.leader
        others = [machine for machine in cluster.brokers if machine.id != leader]
        if len(others) == 3:
            return
        self._fire("unclean election", f"n{leader} goes on alone, and is lost")
        for machine in others:
            machine.kill()
        await asyncio.sleep(self.pick.uniform(2, 4))
        if self.pick.randrange(3) == 0:
            await self._trim()
            await asyncio.sleep(1)
        cluster[leader].kill()
        for machine in others:
            machine.start()
        await cluster.until(lambda: self.t.state.leader not in (-1, leader), 40)
        await asyncio.sleep(self.pick.uniform(0, 2))
        cluster[leader].start()

    async def _trim(self) -> None:
        offset = self.pick.randint(0, max(self.acked, default=0) * 2 // 3)
        self._fire("trim", offset)
        self.trimmed = max(self.trimmed, offset)
        with suppress(*AWAY):
            async with asyncio.timeout(1):
                await self.t.trim(offset)

    # -- what must hold --

    async def _check(self) -> None:
        t = self.t
        log = t.log(t.state.leader)
        for node in t.sessions:
            own = t.log(node)
            batches = await t.read_all(node, partition_max_bytes=self.pick.choice((700, 1 << 20)))
            self._note(batches)
            offsets = [each.header.base_offset for each in batches]
            assert offsets == list(range(own.earliest_offset, log.end_offset)), "offsets are lost"
            for each in batches:
                epoch, offset = each.header.leader_epoch, each.header.base_offset
                assert own.epochs.epoch_for_offset(offset) == epoch, (
                    f"{offset} is of another branch"
                )
                assert log.epochs.epoch_for_offset(offset) in (epoch, -1), "replicas differ"
                assert self.unclean or self.acked.get(offset, each.value) == each.value
            assert len(own.bases) <= 5, f"broker {node} keeps {len(own.bases)} segments"
            assert _sequences(own) == _sequences(log), "the replicas know other producers"
            if not self.unclean:
                assert max(self.acked, default=-1) < own.end_offset, "the end is lost"
                kept = sum(each.header.size for each in batches)
                expired = self.expires and kept + self.truncated_bytes >= RETENTION_BYTES
                assert own.earliest_offset <= self.trimmed or expired, "the start is lost"
                _check_isolation(batches)
        self._check_store(log)

    def _check_store(self, log) -> None:
        folder = self.t.keys(".leader")[0].rpartition("/")[0]
        segments = layout.parse_listing(folder, self.t.bucket.list(folder)).segments.values()
        self.say(f"{len(segments)} remote segments, offsets {log.earliest_offset}-{log.end_offset}")
        for each in segments:
            assert each.end > log.earliest_offset, f"{each.stem} has expired"
            assert each.complete, f"a failed upload stays: {each.stem}"


def _sequences(log) -> dict[int, tuple[int, int]]:
    return {key: (e.epoch, e.txn_first_offset) for key, e in log.producers.producers.items()}


def _check_isolation(batches: list[Read]) -> None:
    """The next marker of its producer decides whether a record is shown."""
    aborts: dict[int, bool] = {}
    for each in reversed(batches):
        if each.header.is_control:
            aborts[each.header.producer_id] = each.key == ABORT_KEY
        else:
            expected = aborts.get(each.header.producer_id, False)
            assert each.hidden == expected, f"read_committed is wrong at {each.header.base_offset}"


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        try:
            (run := TierSeed(int(argument), verbose=len(sys.argv) == 2)).execute()
            print(argument, run.world.trace_hash())
        except AssertionError as violation:
            print(argument, "FAILED:", violation)
