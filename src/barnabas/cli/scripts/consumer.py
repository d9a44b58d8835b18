"""The script `kafka-console-consumer`. It commits a record's offset only after printing it."""

import math
import re
import sys
from collections.abc import Mapping
from typing import Any, Final

from barnabas.cli.scripts.connecting import Target, given_properties, pause, run, target, when_up
from barnabas.cli.scripts.flags import CONNECTION, Flags
from barnabas.cli.scripts.lines import Formatter
from barnabas.cli.scripts.output import error_text, warn
from barnabas.client.consumer.api import Consumer
from barnabas.client.consumer.records import Batch
from barnabas.client.errors import CannotConnect, ClientError, RequestTimedOut
from barnabas.host.random_ import HostRandom
from barnabas.host.system.stdio import has_lost_reader, is_closed_pipe
from barnabas.operations.exits import Failure
from barnabas.wire.errors import ErrorCode, KafkaError

_RENAMED: Final = {
    "consumer-property": "command-property",
    "consumer.config": "command-config",
    "property": "formatter-property",
}
_FLAGS: Final = f"""{CONNECTION} topic=NAME include=REGEX whitelist=REGEX group=ID partition=N
    offset=N|earliest|latest from-beginning max-messages=N timeout-ms=MS isolation-level=LEVEL
    skip-message-on-error new-consumer consumer.config=FILE command-property=NAME=VALUE
    consumer-property=NAME=VALUE formatter=CLASS formatter-config=FILE property=NAME=VALUE
    formatter-property=NAME=VALUE key-deserializer=CLASS value-deserializer=CLASS"""
_PIPE_CHECK_MS: Final = 500
_RESET: Final = "auto.offset.reset"
KAFKA_DEFAULTS: Final = {_RESET: "latest", "isolation.level": "read_uncommitted"}
"""The defaults of Kafka's consumer that differ from ours."""
_TERMINATING: Final = "ERROR Error processing message, terminating consumer process: "


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Print the records of topics.", _FLAGS, arguments)
    if len(flags.among("topic include whitelist")) != 1:
        flags.refuse("Exactly one of the following arguments is required: [topic], [include]")
    if "partition" in flags and "topic" not in flags:
        flags.refuse("The topic is required when partition is specified.")
    if "offset" in flags and "partition" not in flags:
        flags.refuse("The partition is required when offset is specified.")
    if "offset" in flags and "from-beginning" in flags:
        flags.refuse("Options from-beginning and offset cannot be specified together.")
    for old, new in _RENAMED.items():
        if old in flags:
            # This notice goes to stderr. Since 4.2, Kafka prints it among the records, which breaks
            # older pipelines.
            notice = "is deprecated and will be removed in a future version"
            warn(f"Option --{old} {notice}. Use --{new} instead.")
    where = target(flags, "command-config consumer.config", "consumer-property command-property")
    if sys.stdout is None:
        raise Failure("Standard output is closed.")
    run(ConsumerRun(flags, where).run())
    return 0


def _settings(flags: Flags, where: Target) -> dict[str, object]:
    defaults: dict[str, object] = {"client.id": "console-consumer", **KAFKA_DEFAULTS}
    options: dict[str, object] = {}
    groups = {name for name in (flags.get("group"), where.given.get("group.id")) if name}
    if len(groups) > 1:
        flags.refuse(f"The group ids do not match: {', '.join(sorted(groups))}")
    if groups and "partition" in flags:
        flags.refuse("Options group and partition cannot be specified together.")
    if groups:
        options["group.id"] = groups.pop()
    elif "partition" not in flags:
        options["group.id"] = f"console-consumer-{HostRandom().below(100_000)}"
        defaults["enable.auto.commit"] = "false"
    if "from-beginning" in flags and where.given.get(_RESET, "earliest") != "earliest":
        flags.refuse(f"--from-beginning contradicts {_RESET}={where.given[_RESET]}.")
    offset = (flags.get("offset") or "latest").lower()
    if not re.fullmatch(r"earliest|latest|[0-9]{1,18}", offset):
        flags.refuse(f"The offset '{offset}' is not 'earliest', 'latest' or a non-negative number.")
    if "from-beginning" in flags or offset == "earliest":
        options[_RESET] = "earliest"
    elif "partition" in flags and offset == "latest":
        options[_RESET] = "latest"
    if "isolation-level" in flags:
        options["isolation.level"] = flags.get("isolation-level")
    return where.settings("consumer", defaults, options)


def _formatter(flags: Flags) -> Formatter:
    name = flags.get("formatter") or "DefaultMessageFormatter"
    if name.endswith(".NoOpMessageFormatter"):
        return Formatter({"print.value": "false"}, terminal=False)
    if name.rpartition(".")[2] != "DefaultMessageFormatter":
        hint = (
            "It has DefaultMessageFormatter. To see committed offsets, use kafka-consumer-groups."
        )
        raise Failure(f"{name} is a Java class that this script lacks.", hint=hint)
    given = given_properties(
        flags.get("formatter-config"), flags.all("property formatter-property")
    )
    for field in ("key", "value"):
        if deserializer := flags.get(f"{field}-deserializer"):
            given[f"{field}.deserializer"] = deserializer
    return Formatter(given, terminal=sys.stdout.isatty())


def subscription(flags: Flags) -> list[str] | re.Pattern[str]:
    """The topic of --topic, or the pattern of --include. Raises `Failure`."""
    text = flags.get("include whitelist")
    try:
        return [flags.get("topic") or ""] if text is None else re.compile(text)
    except re.error:
        raise Failure(f"{text} is an invalid regex.") from None


class ConsumerRun:
    """One run of the script. It prints records, and reports their number at the end."""

    def __init__(self, flags: Flags, where: Target) -> None:
        self._flags = flags
        self._where = where
        self._settings = _settings(flags, where)
        self._formatter = _formatter(flags)
        self._subscription = subscription(flags)
        self._partition = flags.number("partition")
        most, timeout_ms = flags.number("max-messages"), flags.number("timeout-ms")
        self._most = math.inf if most is None or most == -1 else most
        self._timeout_ms = 1 << 40 if timeout_ms is None or timeout_ms < 0 else timeout_ms
        self._count = 0
        self._printed_all = True
        """Whether all records that the consumer has returned were printed."""

    async def run(self) -> None:
        """Print records until a limit is reached. As in Java, a timeout is not a failure."""
        try:
            consumer = await when_up(self._where, self._settings, self._start, self._timeout_ms)
            try:
                await self._read(consumer)
            finally:
                await consumer.stop(finished=self._printed_all)
        except OSError as error:
            if not is_closed_pipe(error):
                raise
            warn("Unable to write to standard out, closing consumer.")
        except (ClientError, KafkaError) as error:
            warn(_TERMINATING + error_text(error))
        finally:
            warn(f"Processed a total of {self._count} messages")

    async def _start(self, settings: Mapping[str, object]) -> Consumer[Any, Any]:
        consumer: Consumer[Any, Any] = await Consumer(settings).start()
        try:
            if self._partition is None:
                await consumer.subscribe(self._subscription)
            else:
                name = (self._flags.get("topic") or "", self._partition)
                offset = self._flags.get("offset") or ""
                await consumer.assign({name: int(offset)} if offset.isdigit() else [name])
        except BaseException as error:
            await consumer.stop(finished=False)
            if getattr(error, "code", None) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                # Java waits until the partition exists, so make `when_up` retry.
                raise CannotConnect(str(error)) from None
            if isinstance(error, ValueError):
                raise Failure(str(error)) from None
            raise
        return consumer

    async def _read(self, consumer: Consumer[Any, Any]) -> None:
        while self._count < self._most:
            limit = int(min(self._most - self._count, 10_000))
            batch = await self._next(consumer, limit)
            self._printed_all = False
            self._print(batch)
            self._printed_all = True
            await pause(0)  # let a signal cancel the run even while records keep arriving

    async def _next(self, consumer: Consumer[Any, Any], limit: int) -> Batch:
        """Wait for records. A closed pipe ends the wait, so that `| head` ends on a quiet topic."""
        for left_ms in range(max(self._timeout_ms, 1), 0, -_PIPE_CHECK_MS):
            if batch := await consumer.get_batch(
                limit, timeout_ms=min(left_ms, _PIPE_CHECK_MS), merge=True
            ):
                return batch
            if has_lost_reader(1):
                raise BrokenPipeError
        raise RequestTimedOut(f"no record within {self._timeout_ms} ms")

    def _print(self, batch: Batch) -> None:
        lines = []
        try:
            for event in batch.each():
                self._count += 1
                try:
                    lines.append(self._formatter.line(event, batch.timestamp_type))
                except Failure as error:
                    if "skip-message-on-error" not in self._flags:
                        raise
                    warn(f"ERROR Error processing message, skipping this message: {error}")
        finally:
            sys.stdout.buffer.write(b"".join(lines))
            sys.stdout.buffer.flush()
