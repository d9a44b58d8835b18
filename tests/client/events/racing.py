"""Writers that race for a few keys of an event store, and note every call for the checker.

`python -m tests.client.events.racing ADDRESSES TOPIC NAME FOLDER` is one process of them. It runs
until FOLDER has a file named "stop", and then pickles its journal there.
"""

import asyncio
import pickle
import sys
import time
from collections import Counter
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

from barnabas import ClientError, KafkaError
from barnabas.events import Conflict, EventStore, OutcomeUnknown
from barnabas.testing.checkers import Violation
from barnabas.testing.checkers.stores import AppendCall, Logged, ReadCall, check_store

KEYS = ("ann", "bob", "cyd", "dee")
PATIENT_MS = 60_000


def logged(partition, offset, key, headers, value):
    version = int(dict(headers)["barnabas.version"])
    return Logged(partition, offset, key.decode(), version, value.decode())


class Journal:
    def __init__(self):
        self.appends, self.reads = [], []
        self.repeats = Counter()
        """The outcomes of the appends that were repeated after `OutcomeUnknown`."""
        self.replays = []
        """The first and a later result of commands that came again, with newer versions."""

    def add(self, other):
        self.appends += other.appends
        self.reads += other.reads
        self.repeats += other.repeats
        self.replays += other.replays

    @property
    def outcomes(self):
        return Counter(call.outcome for call in self.appends)

    def check(self, log):
        wrong = [each for each in self.replays if each[0] != each[1]]
        found = [Violation("repeat", f"{first} became {later}") for first, later in wrong]
        return found + check_store(sorted(log), self.appends, self.reads)


class Writer:
    """Reads a key, and appends to it. Some calls have little time, so that they end in doubt."""

    def __init__(self, name, store, journal, pick, now):
        self.name, self.store, self.journal, self.pick, self.now = name, store, journal, pick, now
        self.versions, self.commands = Counter(), []

    async def run(self, is_over, longest_pause_s):
        pick = self.pick
        for number in count():
            if is_over():
                return
            is_transfer = self.store.partitions == 1 and pick.random() < 0.2
            keys = pick.sample(KEYS, 1 + is_transfer)
            # A writer that remembers the versions appends at once, also to a new leader.
            for key in keys if pick.random() < 0.7 else ():
                await self.read(key)
            changes = {
                key: (
                    self.versions[key],
                    [f"{self.name}/{number}/{key}/{n}" for n in range(pick.randint(1, 3))],
                )
                for key in keys
            }
            await self.append(changes, f"{self.name}/{number}" if pick.random() < 0.5 else None)
            if self.commands and pick.random() < 0.3:
                await self.replay(*pick.choice(self.commands))
            await asyncio.sleep(pick.uniform(0, longest_pause_s))

    async def watch(self, is_over, longest_pause_s):
        """Only read. Such a client stays with a deposed leader for as long as that answers."""
        while not is_over():
            await self.read(self.pick.choice(KEYS))
            await asyncio.sleep(self.pick.uniform(0, longest_pause_s))

    def timeout_ms(self):
        return self.pick.choice((300, 2_000, PATIENT_MS))

    async def read(self, key):
        start, after = self.now(), max(self.versions[key] - self.pick.choice((0, 0, 5, 50)), 0)
        try:
            history = await self.store.read(key, after=after, timeout_ms=self.timeout_ms())
        except (ClientError, KafkaError) as error:
            assert_passing(error)
            return
        values = [event.value.decode() for event in history]
        self.journal.reads.append(ReadCall(start, self.now(), key, history.version, after, values))
        self.versions[key] = history.version

    async def replay(self, id, changes, first):
        again = {key: (self.versions[key], values) for key, (_, values) in changes.items()}
        try:
            later = await self.store.append_all(again, id=id, timeout_ms=self.timeout_ms())
        except (Conflict, ValueError) as error:
            later = str(error)
        except (ClientError, KafkaError) as error:
            assert_passing(error)
            return
        self.journal.replays.append((first, later))

    async def append(self, changes, id):
        start, position, is_in_doubt = self.now(), (), False
        encoded = {key: (at, [v.encode() for v in values]) for key, (at, values) in changes.items()}
        while True:
            try:
                done = await self.store.append_all(encoded, id=id, timeout_ms=self.timeout_ms())
                outcome, versions = "stored", {key: each.version for key, each in done.items()}
                position = next(iter(done.values()))[1:]
                self.commands += [(id, encoded, done)] * (id is not None)
            except Conflict as conflict:
                outcome, versions = "conflict", {conflict.key: conflict.actual}
            except ValueError as error:  # A retry was taken for other events.
                self.journal.replays.append((changes, str(error)))
                outcome, versions = "refused", {}
            except OutcomeUnknown as unknown:
                outcome, versions, id, is_in_doubt = "unknown", {}, unknown.id, True
            except (ClientError, KafkaError) as error:
                assert_passing(error)
                outcome, versions = "unknown" if is_in_doubt else "refused", {}
            if outcome != "unknown" or self.pick.random() < 0.1:
                break
        self.journal.repeats[outcome] += is_in_doubt
        self.journal.appends.append(
            AppendCall(start, self.now(), changes, outcome, versions, position)
        )
        for key, version in versions.items():
            self.versions[key] = max(version, self.versions[key])


def assert_passing(error):
    """Faults may delay a call until its time limit, but never get it refused for good."""
    if isinstance(error, KafkaError):
        assert error.code.retriable, error
        assert "created again" not in str(error)
    else:
        assert type(error) is not ClientError, error


async def main(addresses, topic, name, folder):
    journal, pick = Journal(), Random(name)

    async def report():
        while True:
            (folder / f"{name}.new").write_text(str(journal.outcomes["stored"]))
            (folder / f"{name}.new").replace(folder / f"{name}.stored")
            await asyncio.sleep(0.1)

    async with EventStore(topic, bootstrap_servers=addresses, create=False) as store:
        reporting = asyncio.create_task(report())
        writers = [Writer(f"{name}.{n}", store, journal, pick, time.monotonic) for n in range(4)]
        await asyncio.gather(*(each.run((folder / "stop").exists, 0.02) for each in writers))
        reporting.cancel()
        with suppress(asyncio.CancelledError):
            await reporting
    (folder / f"{name}.journal").write_bytes(pickle.dumps(vars(journal)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:4], Path(sys.argv[4])))
