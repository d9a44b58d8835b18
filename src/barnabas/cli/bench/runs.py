"""The three measurements of `barnabas bench`: producing, consuming and end-to-end latency."""

from collections.abc import Callable
from typing import Final, NamedTuple

from barnabas.cli.common.progress import ProgressBar
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.sender import Sender
from barnabas.metrics.timers import Times, quantile_ns
from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Random
from barnabas.wire.partitions import TopicPartition

_POOL_BYTES: Final = 1 << 20
_POLL_MS: Final = 500
_WAIT_MS: Final = 30_000
#: How many records are sent before the event loop gets control back.
_YIELD_EVERY: Final = 64
#: How long a producer with a rate limit sleeps before it checks the clock again.
_PACE_MS: Final = 5
QUANTILES: Final = (("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999))


class Result(NamedTuple):
    """The measurements of one run. `nbytes` counts only the bytes of keys and values."""

    records: int
    failed: int
    nbytes: int
    took_ns: int
    latency: Times | None
    longest_ns: int = 0

    def plain(self) -> dict[str, float]:
        """Return the figures to print, by name, for both the table and JSON or YAML."""
        seconds = max(self.took_ns, 1) / 1e9
        found: dict[str, float] = {
            "records": self.records,
            "failed": self.failed,
            "seconds": round(seconds, 3),
            "records_per_second": round(self.records / seconds, 1),
            "megabytes_per_second": round(self.nbytes / seconds / 1e6, 3),
        }
        times = self.latency
        if times is not None and times.count:
            found["latency_ms_mean"] = round(times.total_ns / times.count / 1e6, 3)
            for name, share in QUANTILES:
                at_most = min(quantile_ns(times.counts, share), self.longest_ns)
                found[f"latency_ms_{name}"] = round(at_most / 1e6, 3)
            found["latency_ms_max"] = round(self.longest_ns / 1e6, 3)
        return found


class Values:
    """Generates record values of random letters, like those of Kafka's producer benchmark.

    Each value is a slice of one buffer that is filled at the start.
    """

    def __init__(self, size: int, chance: Random) -> None:
        letters = bytes(65 + number % 26 for number in range(256))
        self._pool = chance.bytes(max(_POOL_BYTES, 2 * size)).translate(letters)
        self._size = size
        self._at = 0

    def next(self) -> bytes:
        """Return the next value."""
        self._at = (self._at + 4099) % (len(self._pool) - self._size + 1)
        return self._pool[self._at : self._at + self._size]


class Production:
    """A producer benchmark that sends `records` values of `size` bytes.

    It sends at most `rate` records a second. A rate of 0 means no limit.
    """

    def __init__(
        self, topic: str, records: int, size: int, rate: float, config: ProducerConfig
    ) -> None:
        self._topic = topic
        self._records = records
        self._size = size
        self._rate = rate
        self._config = config
        self._times = Times()
        self._longest = 0
        self._sent: dict[ProducerBatch, list[int]] = {}
        self._delivered = self._failed = 0
        self.error: Exception | None = None
        """The first error of a record that was not delivered."""
        self.next_value: Callable[[], bytes] | None = None
        """Makes the values, instead of `Values`."""
        self.on_delivery: Callable[[int, list[int]], None] = lambda _now, _sent: None
        """Gets the time of a batch's delivery, and that at which each record was sent, in ns."""
        self.round_robin = False

    async def run(self, cluster: Cluster) -> Result:
        """Send all records and wait for their acknowledgements.

        If no record was delivered, the first error is raised.
        """
        now_ns = self._now_ns = cluster.ports.clock.monotonic_ns
        async with Sender(cluster, self._config) as producer:
            producer.on_batch = self._settled
            await producer.prepare(self._topic)
            began = now_ns()
            with ProgressBar(
                f"to {self._topic}",
                self._records,
                cluster.ports.clock.monotonic_ms,
                as_bytes=False,
                hidden=False,
            ) as self._bar:
                await self._send(cluster, producer, began)
                await producer.flush()
            took = now_ns() - began
        if self.error is not None and not self._delivered:
            raise self.error
        nbytes = self._delivered * self._size
        return Result(self._delivered, self._failed, nbytes, took, self._times, self._longest)

    async def _send(self, cluster: Cluster, producer: Sender, began: int) -> None:
        next_value = self.next_value or Values(self._size, cluster.ports.random).next
        partitions = await producer.prepare(self._topic) if self.round_robin else 0
        now_ns, sent = self._now_ns, self._sent
        for number in range(self._records):
            if number % _YIELD_EVERY == 0:
                await cluster.ports.clock.sleep(0)  # let responses be read
            if self._rate:
                while number > (now_ns() - began) * self._rate // 1_000_000_000:
                    await cluster.ports.clock.sleep(_PACE_MS)
            value, partition = next_value(), number % partitions if partitions else None
            stamp = now_ns()
            while (delivery := producer.try_send(self._topic, value, None, partition)) is None:
                await producer.room()
            batch = delivery.batch
            if batch in sent:
                sent[batch].append(stamp)
            elif batch.done:
                self._note(batch, [stamp])
            else:
                sent[batch] = [stamp]

    def _settled(self, batch: ProducerBatch) -> None:
        stamps = self._sent.pop(batch, None)
        if stamps is not None:
            self._note(batch, stamps)

    def _note(self, batch: ProducerBatch, stamps: list[int]) -> None:
        """Count the records of a finished batch. `stamps` has the time at which each was sent."""
        if batch.error is not None:
            self._failed += len(stamps)
            self.error = self.error or batch.error
            return
        now = self._now_ns()
        self._delivered += len(stamps)
        self._longest = max(self._longest, now - stamps[0])
        for stamp in stamps:
            self._times.add(now - stamp)
        self._bar.advance(len(stamps))
        self.on_delivery(now, stamps)


async def consume(cluster: Cluster, topic: str, limit: int | None) -> Result:
    """Read a topic from its beginning to its current end, or up to about `limit` records."""
    clock = cluster.ports.clock
    state = await cluster.topic(topic)
    names: list[TopicPartition] = [(topic, index) for index in sorted(state.partitions)]
    ends = {
        n: at.offset
        for n, at in (await list_offsets(cluster, dict.fromkeys(names, LATEST))).items()
    }
    found = await list_offsets(cluster, dict.fromkeys(names, EARLIEST))
    starts = {name: at.offset for name, at in found.items() if at.offset < ends[name]}
    total = sum(ends[name] - start for name, start in starts.items())
    records = nbytes = 0
    began = clock.monotonic_ns()
    async with Fetcher(cluster) as fetcher:
        await fetcher.assign(starts)
        with ProgressBar(
            f"from {topic}", total, clock.monotonic_ms, as_bytes=False, hidden=False
        ) as bar:
            while fetcher.positions() and (limit is None or records < limit):
                batch = await fetcher.poll(_POLL_MS)
                if batch is not None:
                    records += len(batch.records)
                    nbytes += sum(len(r.key or b"") + len(r.value or b"") for r in batch.records)
                    bar.advance(len(batch.records))
                for name, position in fetcher.positions().items():
                    if position >= ends[name]:
                        fetcher.drop(*name)
        took = clock.monotonic_ns() - began
    return Result(records, 0, nbytes, took, None)


async def round_trips(cluster: Cluster, topic: str, records: int, size: int) -> Result:
    """Measure end-to-end latency, with one record in flight at a time. Raises `Failure`."""
    clock = cluster.ports.clock
    values, times, longest = Values(size, cluster.ports.random), Times(), 0
    await cluster.topic(topic, create=True)
    # The producer gets separate connections. On a shared connection, each record would wait behind
    # the consumer's long poll.
    addresses = [(node.host, node.port) for node in cluster.metadata.nodes.values()]
    async with (
        Cluster(cluster.ports, addresses, cluster.config) as other,
        Sender(other, ProducerConfig(linger_ms=0)) as producer,
    ):
        await producer.prepare(topic)
        name = (topic, 0)
        end = (await list_offsets(cluster, {name: LATEST}))[name].offset
        began = clock.monotonic_ns()
        async with Fetcher(cluster) as fetcher:
            await fetcher.assign({name: end})
            with ProgressBar(
                f"through {topic}", records, clock.monotonic_ms, as_bytes=False, hidden=False
            ) as bar:
                for _ in range(records):
                    value = values.next()
                    sent = clock.monotonic_ns()
                    await producer.send(topic, value, partition=0)
                    batch = await fetcher.poll(_WAIT_MS)
                    if batch is None or batch.records[-1].value != value:
                        raise Failure(
                            f"{topic}-0 returned other records than were sent.",
                            Exit.FAILED,
                            "Use a topic to which nobody else writes.",
                        )
                    took = clock.monotonic_ns() - sent
                    times.add(took)
                    longest = max(longest, took)
                    bar.advance(1)
        spent = clock.monotonic_ns() - began
    return Result(records, 0, records * size, spent, times, longest)
