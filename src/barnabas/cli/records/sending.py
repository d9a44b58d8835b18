"""Runs the producer of `barnabas produce`: validates the input, then sends its records."""

import os
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

from barnabas.cli.common.output import note
from barnabas.cli.common.positions import looks_like_seconds
from barnabas.cli.common.progress import ProgressBar
from barnabas.cli.records import stdin
from barnabas.cli.records.formats import BadInput, NewRecord, too_long
from barnabas.cli.records.inputs import Input
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.sender import Sender
from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Clock
from barnabas.serialization.text import TextError, WrongEncoding
from barnabas.wording import counted


@dataclass(slots=True)
class Tally:
    """The results of a run: delivered and failed records, the first error, and the last offsets."""

    delivered: int = 0
    failed: int = 0
    error: Exception | None = None
    took_ms: int = 0
    last_offsets: dict[int, int] = field(default_factory=dict)

    def count(self, batch: ProducerBatch) -> None:
        """Count a batch's result, or those of its parts if it was split."""
        for part, _, count in batch.pieces(0, batch.count):
            if part.error is not None:
                self.failed += count
                self.error = self.error or part.error
                continue
            self.delivered += count
            if part.base_offset >= 0:
                last = part.base_offset + count - 1
                self.last_offsets[part.partition] = max(
                    last, self.last_offsets.get(part.partition, -1)
                )


@dataclass
class SendJob:
    """One run of `produce`, which sends the records in the file or pipe `fd`.

    If `survey` is given, that parser reads the entire input first, to find the numeric columns.
    """

    fd: int
    topic: str
    new_input: Callable[[], Input]
    config: ProducerConfig
    key: bytes | None = None
    partition: int | None = None
    ignore_partition: bool = False
    survey: Input | None = None
    source: Input | None = None
    tally: Tally = field(default_factory=Tally)
    _partitions: int = 0
    _taken: int = 0
    _moved: bool = False
    _in_seconds: bool = False

    async def run(self, cluster: Cluster) -> None:
        """Send the input up to its end, or up to the first record that can't be sent.

        A file is validated completely before anything is sent. A pipe is validated chunk by chunk.
        """
        clock, fd = cluster.ports.clock, self.fd
        begun = clock.monotonic_ms()
        try:
            if self.survey or (stdin.size(fd) or 0) > stdin.FIRST_BYTES:
                start = os.lseek(fd, 0, os.SEEK_CUR)
                async for _ in self._read(self.survey or self.new_input(), clock, "checking"):
                    pass
                os.lseek(fd, start, os.SEEK_SET)
            await self._produce(cluster)
        except (BadInput, TextError) as error:
            where = " at" if str(error).startswith("line") else ":"
            sent = f"Only the first {counted(self._taken, 'record')} went out."
            hint = sent if self._taken else "Nothing was sent."
            if isinstance(error, WrongEncoding):
                hint += (
                    " --encoding names another encoding, such as cp1252 or utf-16-le."
                    " --whole sends the input as it is, as one record."
                )
            raise Failure(f"The input is wrong{where} {error}.", Exit.USAGE, hint) from None
        finally:
            self.tally.took_ms = clock.monotonic_ms() - begun

    async def _produce(self, cluster: Cluster) -> None:
        source = self.source = self.new_input()
        bad = None
        async with Sender(cluster, self.config) as producer:
            producer.on_batch = self.tally.count
            # Turn off the producer's warning about timestamps that seem to be in seconds.
            # `_see_timestamp` checks every record for that mistake instead.
            producer.warns_of_seconds = False
            try:
                async for records in self._read(source, cluster.ports.clock, f"to {self.topic}"):
                    # Prepare the topic only after the first chunk has parsed, so that bad input
                    # creates no topic.
                    if not self._partitions:
                        await self._prepare(producer)
                    while source.warnings:
                        note(f"warning: {source.warnings.pop(0)}")
                    await self._send(producer, records)
                    if self.tally.error is not None:
                        break
            except (BadInput, TextError) as error:
                # Raise the error later, once the records that are already queued have been
                # delivered.
                bad = error
        if bad is not None:
            raise bad

    async def _prepare(self, producer: Sender) -> None:
        self._partitions = await producer.prepare(self.topic)
        if self.partition is not None and self.partition >= self._partitions:
            raise Failure(
                f"Topic {self.topic} has partitions 0 to {self._partitions - 1}, "
                f"not {self.partition}.",
                Exit.NOT_FOUND,
            )

    async def _read(
        self, source: Input, clock: Clock, title: str
    ) -> AsyncIterator[list[NewRecord]]:
        fd, typed = self.fd, os.isatty(self.fd)
        limit = self.config.max_request_size
        with ProgressBar(
            title, stdin.size(fd), clock.monotonic_ms, as_bytes=True, hidden=typed
        ) as bar:
            async for chunk, final in stdin.chunks(fd, clock):
                bar.advance(len(chunk))
                records = source.feed(chunk, final)
                if any(len(record.value or b"") > limit for record in records):
                    raise TextError(f"a record is {too_long(limit)}")
                yield records

    async def _send(self, producer: Sender, records: list[NewRecord]) -> None:
        topic, fixed_key = self.topic, self.key
        for key, value, headers, timestamp, wanted in records:
            key = key if fixed_key is None else fixed_key
            partition = self.partition if wanted is None else self._place(wanted, key)
            if timestamp is not None:
                self._see_timestamp(timestamp)
            while producer.try_send(topic, value, key, partition, timestamp, headers) is None:
                await producer.room()
            self._taken += 1

    def _place(self, wanted: int, key: bytes | None) -> int | None:
        """Return the partition for a record whose input names one, or None to let the producer
        choose.
        """
        if self.partition is not None or self.ignore_partition:
            return self.partition
        if wanted < self._partitions:
            return wanted
        if not self._moved:
            self._moved = True
            note(
                f"warning: {self.topic} has no partition {wanted}, so such records go to others; "
                "--ignore-partition places all records by their keys"
            )
        return wanted % self._partitions if key is None else None

    def _see_timestamp(self, timestamp: int) -> None:
        if not self._in_seconds and looks_like_seconds(timestamp):
            self._in_seconds = True
            note(
                f"warning: the timestamp {timestamp} looks like seconds. Kafka counts milliseconds, "
                "so this is in 1970."
            )
