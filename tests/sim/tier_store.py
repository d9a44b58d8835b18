"""An object store for simulated brokers, which can be slow, fail and lie."""

import errno
from dataclasses import dataclass
from random import Random

from barnabas.ports import ObjectInfo
from barnabas.testing.sim import SimHost, SimWorld
from tests.backup.memory_store import MemoryObjectStore


@dataclass
class StoreFaults:
    """`fails` and `lies` are chances for each call."""

    latency_ms: int = 2
    fails: float = 0.0
    lies: float = 0.0


class SimStore:
    """One broker's way to a shared `bucket`.

    A call that fails may have had its effect, or may have it seconds later. One that lies reports
    success, and drops or changes bytes, or leaves keys out.
    """

    url = "sim://bucket"

    def __init__(self, world: SimWorld, host: SimHost, bucket: MemoryObjectStore) -> None:
        self.faults = StoreFaults()
        self._world, self._host, self._bucket = world, host, bucket
        self._random = Random(f"{world.seed}/{host.name}/store")

    def put(self, key, chunks):
        data = b"".join(chunks)
        if self._begin(lambda: self._bucket.put(key, [data])):
            if self._random.randrange(2):
                self._bucket.put(key, [self._spoil(data)])
        else:
            self._bucket.put(key, [data])

    def get(self, key, start=0, length=None):
        lies = self._begin()
        if lies and self._random.randrange(3) == 0:
            raise FileNotFoundError(errno.ENOENT, "No such object", key)
        data = self._bucket.get(key, start, length)
        return self._spoil(data) if lies else data

    def head(self, key):
        self._begin()
        return self._bucket.head(key)

    def list(self, folder=""):
        lies = self._begin()
        found: list[ObjectInfo] = list(self._bucket.list(folder))
        return iter([each for each in found if not lies or self._random.randrange(4)])

    def delete(self, key):
        if not self._begin(lambda: self._bucket.delete(key)):
            self._bucket.delete(key)

    def _begin(self, effect=None) -> bool:
        """Take time, perhaps fail; whether to lie."""
        draw, faults = self._random, self.faults
        self._host.disk.elapsed_us += draw.randint(500, 1000) * faults.latency_ms
        if draw.random() < faults.fails:
            if effect is not None and faults.fails < 1 and draw.randrange(2):
                self._world.loop.call_later(draw.choice((0, draw.uniform(0, 3))), effect)
            raise OSError(errno.EIO, "the store is away")
        return draw.random() < faults.lies

    def _spoil(self, data: bytes) -> bytes:
        if not data:
            return data
        at = self._random.randrange(len(data))
        flipped = bytes([data[at] ^ 1]) + data[at + 1 :]
        return data[:at] + self._random.choice((b"", flipped))
