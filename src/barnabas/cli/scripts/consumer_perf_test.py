"""The script `kafka-consumer-perf-test`. It measures Barnabas's consumer, in a group."""

from datetime import datetime
from typing import Any, Final, NamedTuple

from barnabas.cli.scripts.connecting import Target, pause, run, target, when_up
from barnabas.cli.scripts.consumer import KAFKA_DEFAULTS, subscription
from barnabas.cli.scripts.flags import CONNECTION, Flags
from barnabas.cli.scripts.output import say, warn
from barnabas.client.consumer.api import Consumer
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.host.random_ import HostRandom
from barnabas.operations.exits import Failure

_FLAGS: Final = f"""{CONNECTION} broker-list=HOST:PORT topic=NAME include=REGEX num-records=N
    messages=N group=ID from-latest timeout=MS fetch-size=BYTES socket-buffer-size=BYTES hide-header
    show-detailed-stats reporting-interval=MS consumer.config=FILE command-property=NAME=VALUE
    print-metrics threads=N"""
_SETTINGS: Final = {
    "group": "group.id",
    "fetch-size": "max.partition.fetch.bytes",
    "socket-buffer-size": "receive.buffer.bytes",
}
_TITLES: Final = (
    "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, "
    "fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec"
)


class _Totals(NamedTuple):
    """The counts up to the monotonic time `at_ms`."""

    at_ms: int
    records: int = 0
    megabytes: float = 0
    rebalance_ms: int = 0

    def time(self) -> str:
        moment = datetime.fromtimestamp((self.at_ms + wall_ms() - monotonic_ms()) / 1000)
        return f"{moment:%Y-%m-%d %H:%M:%S:%f}"[:-3]

    def since(self, start: _Totals) -> str:
        ms, records, megabytes, rebalance_ms = (a - b for a, b in zip(self, start, strict=True))
        seconds, fetching = max(ms, 1) / 1000, max(ms - rebalance_ms, 1) / 1000
        return (
            f"{self.megabytes:.4f}, {megabytes / seconds:.4f}, {self.records}, "
            f"{records / seconds:.4f}, {rebalance_ms}, {ms - rebalance_ms}, "
            f"{megabytes / fetching:.4f}, {records / fetching:.4f}"
        )


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Measure a consumer's throughput.", _FLAGS, arguments)
    flags.action("topic include", "--topic, --include")
    most = flags.number(flags.action("num-records messages", "--num-records, --messages")) or 0
    for old, new in (("messages", "num-records"), ("consumer.config", "command-config")):
        if old in flags:
            say(f"Warning: --{old} is deprecated. Use --{new} instead.")
    for name in flags.among("print-metrics threads"):
        warn(f"WARN --{name} has no effect.")
    run(_measure(flags, target(flags, "command-config consumer.config", "command-property"), most))
    return 0


async def _measure(flags: Flags, where: Target, most: int) -> None:
    # As in Java, a group in the settings is not used. The test would move that group's offsets.
    options: dict[str, object] = {"group.id": f"perf-consumer-{HostRandom().below(100_000)}"}
    options |= {name: flags.get(flag) for flag, name in _SETTINGS.items() if flag in flags}
    options["auto.offset.reset"] = "latest" if "from-latest" in flags else "earliest"
    defaults = {"client.id": "perf-consumer-client", **KAFKA_DEFAULTS}
    settings = where.settings("consumer", defaults, options)
    if "hide-header" not in flags:
        first = "time, threadId" if "show-detailed-stats" in flags else "start.time, end.time"
        say(f"{first}, {_TITLES}")
    consumer: Consumer[Any, Any] = await when_up(
        where, settings, lambda s: Consumer(s).start(), 60_000
    )
    try:
        await consumer.subscribe(subscription(flags))
        await _read(consumer, flags, most)
    except ValueError as error:
        raise Failure(str(error)) from None
    finally:
        await consumer.stop()


async def _read(consumer: Consumer[Any, Any], flags: Flags, most: int) -> None:
    timeout_ms, detailed = flags.number("timeout") or 10_000, "show-detailed-stats" in flags
    interval_ms = flags.number("reporting-interval") or 5_000
    now = start = reported = received = _Totals(monotonic_ms())
    while now.records < most and now.at_ms - received.at_ms <= timeout_ms:
        joined = bool(consumer.assignment())
        batch = await consumer.get_batch(
            most - now.records, timeout_ms=100 if joined else 5, merge=True
        )
        size = sum(map(len, filter(None, batch.keys + batch.values))) if batch else 0
        at_ms = monotonic_ms()
        now = _Totals(
            at_ms,
            now.records + len(batch or ()),
            now.megabytes + size / 2**20,
            now.rebalance_ms + (0 if joined or batch else at_ms - now.at_ms),
        )
        received = now if batch else received
        if detailed and batch and at_ms - reported.at_ms >= interval_ms:
            say(f"{now.time()}, 0, {now.since(reported)}")
            reported = now
        await pause(0)  # let a signal cancel the run even while records keep arriving
    if now.records < most:
        say(
            "WARNING: Exiting before consuming the expected number of records: timeout "
            f"({timeout_ms} ms) exceeded. You can use the --timeout option to increase the timeout."
        )
    if not detailed:
        say(f"{start.time()}, {now.time()}, {now.since(start)}")
