"""The script `kafka-console-producer`.

As in Java, a record that fails is only logged. With --sync, the failure ends the script.
"""

import asyncio
import itertools
import os
from collections.abc import AsyncIterator, Mapping
from typing import Any, Final

from barnabas.cli.records.stdin import chunks, opened
from barnabas.cli.scripts.connecting import Target, given_properties, run, target, when_up
from barnabas.cli.scripts.flags import Flags
from barnabas.cli.scripts.lines import LineReader, Parsed
from barnabas.cli.scripts.output import error_text, say, warn
from barnabas.client.errors import ClientError, RecordTooLarge
from barnabas.client.producer.api import Producer
from barnabas.client.producer.deliveries import Deliveries
from barnabas.host.clock import HostClock
from barnabas.operations.exits import Failure
from barnabas.wire.errors import ErrorCode, KafkaError

MAX_LINE_BYTES: Final = 256 * 1024 * 1024
_SETTINGS: Final = {
    "batch-size": "batch.size",
    "max-partition-memory-bytes": "batch.size",
    "max-block-ms": "max.block.ms",
    "max-memory-bytes": "buffer.memory",
    "message-send-max-retries": "retries",
    "metadata-expiry-ms": "metadata.max.age.ms",
    "request-required-acks": "acks",
    "request-timeout-ms": "request.timeout.ms",
    "retry-backoff-ms": "retry.backoff.ms",
    "socket-buffer-size": "send.buffer.bytes",
    "timeout": "linger.ms",
}
"""The producer setting that each of these flags stands for."""
_RENAMED: Final = {
    "producer-property": "command-property",
    "producer.config": "command-config",
    "property": "reader-property",
}
_FLAGS: Final = """bootstrap-server=HOST:PORT broker-list=HOST:PORT topic=NAME sync
    compression-codec=[CODEC] command-config=FILE producer.config=FILE reader-config=FILE
    command-property=NAME=VALUE producer-property=NAME=VALUE reader-property=NAME=VALUE
    property=NAME=VALUE """ + " ".join(f"{name}=N" for name in _SETTINGS)


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Send each line of the standard input to a topic.", _FLAGS, arguments)
    flags.require("topic")
    for old, new in _RENAMED.items():
        if old in flags:
            notice = "is deprecated and will be removed in a future version"
            say(f"Warning: --{old} {notice}. Use --{new} instead.")
    where = target(flags, "command-config producer.config", "producer-property command-property")
    options = {name: flags.get(flag) for flag, name in _SETTINGS.items() if flag in flags}
    if "compression-codec" in flags:
        options["compression.type"] = flags.get("compression-codec") or "gzip"
    defaults = {"client.id": "console-producer", "max.block.ms": 60_000}
    settings = where.settings("producer", defaults, options)
    if settings.get("transactional.id"):
        raise Failure("This script uses no transactions; leave out transactional.id.")
    pairs = flags.all("property reader-property")
    reader = LineReader(given_properties(flags.get("reader-config"), pairs))
    sender = Sender(where, settings, flags.get("topic") or "", sync="sync" in flags)
    run(_produce(reader, sender))
    return 0


class Sender:
    """Sends records to a topic.

    It connects when the first record is sent. If that fails, it tries again with the next records.
    """

    def __init__(
        self, where: Target, settings: Mapping[str, object], topic: str, *, sync: bool
    ) -> None:
        self._where = where
        self._settings = settings
        self._topic = topic
        self._sync = sync
        self._turns = itertools.count()
        self._producer: Producer[Any, Any] | None = None

    async def send(self, records: list[Parsed]) -> None:
        """Queue the records. With --sync, deliver each before the next, and raise its error."""
        if self._sync:
            for record in records:
                await (await self._queue([record]))
        elif self._where.round_robin and len(records) > 1:
            for record in records:
                await self.send([record])
        elif records:
            try:
                (await self._queue(records)).add_done_callback(self._delivered)
            except (ClientError, KafkaError) as error:
                # None of the records was queued. Send them one by one, so that only the large ones
                # fail.
                if isinstance(error, RecordTooLarge) and len(records) > 1:
                    for record in records:
                        await self.send([record])
                else:
                    self._log(len(records), error)

    async def _queue(self, records: list[Parsed]) -> Deliveries:
        limit_ms = int(str(self._settings["max.block.ms"]))
        if self._producer is None:
            started = await when_up(self._where, self._settings, _start, limit_ms)
            self._producer = started
        keys, values, headers = zip(*records, strict=True)
        try:
            partition = None
            if self._where.round_robin:
                partition = next(self._turns) % await self._producer.partitions_for(self._topic)
            return await self._producer.send_many(
                self._topic, values, keys=keys, headers=headers, partition=partition
            )
        except ValueError as error:  # the topic's name is invalid
            raise KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, str(error)) from None

    def _delivered(self, deliveries: Deliveries) -> None:
        if (error := deliveries.exception()) is not None:
            self._log(deliveries.failed(), error)

    def _log(self, count: int, error: Exception) -> None:
        what = "message" if count == 1 else f"{count} messages"
        warn(f"ERROR Error when sending {what} to topic {self._topic}: {error_text(error)}")

    async def close(self) -> None:
        """Deliver the queued records and close the producer."""
        if self._producer is not None:
            await self._producer.close()


async def _start(settings: Mapping[str, object]) -> Producer[Any, Any]:
    return await Producer(settings).start()


async def _produce(reader: LineReader, sender: Sender) -> None:
    try:
        async for lines in _lines():
            records = []
            try:
                for line in lines:
                    records.append(reader.parse(line))
            finally:  # if a line is invalid, still send the lines before it
                await sender.send(records)
    finally:
        await sender.close()


async def _lines() -> AsyncIterator[list[bytes]]:
    """Yield the lines of standard input as they arrive. A line ends with LF, CR or CRLF."""
    with opened("-", twice=False) as fd:
        prompts = os.isatty(fd) and os.isatty(1)
        print(">" * prompts, end="", flush=True)
        pending = bytearray()
        async for chunk, last in chunks(fd, HostClock(asyncio.get_running_loop())):
            pending += chunk
            # A CR at the very end does not end a line yet, because it may be the first half of
            # CRLF.
            start = max(len(pending) - len(chunk) - 1, 0)
            end = max(pending.rfind(b"\n", start), pending.rfind(b"\r", start, -1)) + 1
            end = len(pending) if last else end
            lines = bytes(pending[:end]).splitlines()
            del pending[:end]
            yield lines
            if len(pending) > MAX_LINE_BYTES:
                raise Failure(f"A line of the input is longer than {MAX_LINE_BYTES >> 20} MiB.")
            print(">" * prompts * len(lines), end="", flush=True)
