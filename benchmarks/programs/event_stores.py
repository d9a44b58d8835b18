"""A client of an event store. Each line of input is a round; each line of output, its values.

The arguments are a class of this module, the server's address, and a folder with the peer's wheels.
"""

import asyncio
import json
import os
import random
import site
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from uuid import UUID, uuid4

import uvloop

from barnabas import events, sync

VALUE = os.urandom(100).hex().encode()
EVENTS_OF_A_KEY = 20
Step = tuple[UUID, int]
"""A key, and the version at which an event is appended to it."""


class Threaded:
    """A blocking client. Each writer is a thread."""

    def append(self, key: UUID, version: int) -> None:
        raise NotImplementedError

    def load(self, key: UUID) -> int:
        raise NotImplementedError

    def write(self, writers: list[list[Step]]) -> None:
        with ThreadPoolExecutor(len(writers)) as pool:
            list(pool.map(lambda steps: [self.append(*each) for each in steps], writers))

    def read(self, keys: list[UUID]) -> list[int]:
        return [self.load(key) for key in keys]


class Blocking(Threaded):
    def __init__(self, address: str) -> None:
        self.store = sync.EventStore("blocking", bootstrap_servers=address)

    def append(self, key: UUID, version: int) -> None:
        self.store.append(str(key), [VALUE], expected=version)

    def load(self, key: UUID) -> int:
        return len(self.store.read(str(key)))


class Peer(Threaded):
    """The recorder with which an application of `eventsourcing` stores its events."""

    def __init__(self, address: str) -> None:
        from eventsourcing.persistence import StoredEvent
        from eventsourcing.postgres import PostgresApplicationRecorder, PostgresDatastore

        host, port = address.split(":")
        database = PostgresDatastore("postgres", host, port, "postgres", "", pool_size=8)
        self.recorder, self.event = PostgresApplicationRecorder(database), StoredEvent
        self.recorder.create_table()

    def append(self, key: UUID, version: int) -> None:
        self.recorder.insert_events([self.event(key, version + 1, "bank:Deposited", VALUE)])

    def load(self, key: UUID) -> int:
        return len(self.recorder.select_events(key))


class Asyncio:
    """Each writer is a task."""

    def __init__(self, address: str) -> None:
        self.run = asyncio.Runner(loop_factory=uvloop.new_event_loop).run
        self.store = self.run(events.EventStore("asyncio", bootstrap_servers=address).start())

    def write(self, writers: list[list[Step]]) -> None:
        async def one(steps: list[Step]) -> None:
            for key, version in steps:
                await self.store.append(str(key), [VALUE], expected=version)

        async def together() -> None:
            await asyncio.gather(*map(one, writers))

        self.run(together())

    def read(self, keys: list[UUID]) -> list[int]:
        async def each() -> list[int]:
            return [len(await self.store.read(str(key))) for key in keys]

        return self.run(each())


def main(kind: str, address: str, wheels: str) -> None:
    site.addsitedir(wheels)
    client, keys = globals()[kind](address), []
    for line in sys.stdin:
        writers, count = json.loads(line)
        if writers:
            each = max(count // writers // EVENTS_OF_A_KEY, 1)
            own = [[uuid4() for _ in range(each)] for _ in range(writers)]
            steps = [[(k, v) for v in range(EVENTS_OF_A_KEY) for k in some] for some in own]
            keys += [key for some in own for key in some]
            count = sum(map(len, steps))
        chosen = [] if writers else random.choices(keys, k=count)
        began, cpu = time.monotonic(), time.process_time()
        if writers:
            client.write(steps)
        elif set(client.read(chosen)) != {EVENTS_OF_A_KEY}:
            sys.exit("a history is not complete")
        seconds, cpu = time.monotonic() - began, time.process_time() - cpu
        print(json.dumps({"count": count, "seconds": seconds, "cpu": cpu}), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
