"""The script `kafka-producer-perf-test`. It measures Barnabas's producer, as `bench produce` does."""

import os
import re
from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from itertools import accumulate, count
from typing import Final

from barnabas.cli.bench.runs import Production, Values
from barnabas.cli.common.options import BOOTSTRAP_SERVERS
from barnabas.cli.scripts.connecting import Target, given_properties, with_cluster
from barnabas.cli.scripts.flags import Parser
from barnabas.cli.scripts.output import deprecated, error_text, say, warn
from barnabas.client.producer.settings import producer_settings
from barnabas.host.clock import monotonic_ms
from barnabas.host.random_ import HostRandom
from barnabas.operations.exits import Failure
from barnabas.operations.properties_file import read_text

_PERCENTILES: Final = (50, 95, 99, 99.9)


def main(arguments: list[str]) -> int:
    """Run the script."""
    given = _parse(arguments)
    pairs = [*given.producer_props, *given.command_property]
    settings = given_properties(given.command_config or given.old_config, pairs)
    if not (brokers := given.bootstrap_server or settings.get(BOOTSTRAP_SERVERS)):
        raise Failure("--bootstrap-server must be specified")
    where = Target(brokers, None, settings)
    made = producer_settings(
        where.settings("producer", {"client.id": "perf-producer-client"}, {}), {}
    )
    if made.producer.transactional_id is not None:
        raise Failure("This script uses no transactions; leave out transactional.id.")
    if not 0 <= given.record_size <= made.producer.max_request_size:
        raise Failure(
            f"--record-size must be from 0 to max.request.size, {made.producer.max_request_size}."
        )
    meter = _Meter(_payloads(given), given.reporting_interval)
    rate = max(given.throughput, 0)
    production = Production(given.topic, given.num_records, 0, rate, made.producer)
    production.next_value, production.on_delivery = meter.next_value, meter.delivered
    production.round_robin = where.round_robin
    result = with_cluster(where, production.run, config=made.client)
    meter.summarize(result.took_ns / 1e9)
    if production.error is not None:
        raise Failure(f"{result.failed} records were not sent: {error_text(production.error)}")
    return 0


def _parse(arguments: list[str]) -> Namespace:
    parser = Parser("kafka-producer-perf-test", description="Measure a producer's throughput.")
    parser.add_argument("--topic", required=True)
    parser.add_argument("--num-records", type=int, required=True)
    parser.add_argument("--throughput", type=float, required=True, help="Records a second, or -1.")
    payload = parser.add_mutually_exclusive_group(required=True)
    payload.add_argument("--record-size", type=int, default="0")
    payload.add_argument("--payload-file")
    payload.add_argument("--payload-monotonic", action="store_true")
    parser.add_argument("--payload-delimiter", default="\n")
    parser.add_argument("--bootstrap-server")
    files = parser.add_mutually_exclusive_group()
    files.add_argument("--command-config")
    files.add_argument("--producer.config", dest="old_config")
    for name in ("--command-property", "--producer-props"):
        parser.add_argument(name, nargs="+", action="extend", default=[], metavar="NAME=VALUE")
    parser.add_argument("--reporting-interval", type=int, default=5000, metavar="MS")
    parser.add_argument("--print-metrics", action="store_true", help="Has no effect.")
    given = parser.parse_args(arguments)
    if min(given.num_records, given.reporting_interval) < 1 or not abs(given.throughput) > 0:
        parser.error("--num-records, --reporting-interval and --throughput must be above 0")
    if given.producer_props:
        deprecated("producer-props", "command-property")
    if given.old_config:
        deprecated("producer.config", "command-config")
    if given.print_metrics:
        warn("WARN --print-metrics has no effect, because this producer lacks Java's metrics.")
    return given


def _payloads(given: Namespace) -> Callable[[], bytes]:
    chance, numbers = HostRandom(), count()
    if given.payload_monotonic:
        return lambda: b"%d" % next(numbers)
    if given.payload_file is None:
        return Values(given.record_size, chance).next
    say(f"Reading payloads from: {os.path.abspath(given.payload_file)}")
    try:
        texts = re.split(given.payload_delimiter, read_text(given.payload_file))
    except re.error as error:
        raise Failure(f"--payload-delimiter is an invalid regex: {error}") from None
    if not (values := [text.encode() for text in texts if text]):
        raise Failure(f"{given.payload_file} is empty.")
    say(f"Number of records read: {len(values)}")
    return lambda: values[chance.below(len(values))]


class _Meter:
    """Counts delivered records by their latency in ms, and reports at intervals."""

    def __init__(self, payloads: Callable[[], bytes], interval_ms: int) -> None:
        self._payloads, self._interval_ms = payloads, interval_ms
        self._earlier: Counter[int] = Counter()
        self._window: Counter[int] = Counter()
        self._window_start_ms = self._values = self._bytes = 0

    def next_value(self) -> bytes:
        value = self._payloads()
        self._window_start_ms = self._window_start_ms or monotonic_ms()
        self._values += 1
        self._bytes += len(value)
        return value

    def delivered(self, now_ns: int, sent_ns: list[int]) -> None:
        self._window.update([round((now_ns - each) / 1e6) for each in sent_ns])
        if (took_ms := monotonic_ms() - self._window_start_ms) >= self._interval_ms:
            say(f"{self._figures(self._window, took_ms / 1000, 1, 1)}.")
            self._earlier += self._window
            self._window, self._window_start_ms = Counter(), monotonic_ms()

    def summarize(self, seconds: float) -> None:
        counts = self._earlier + self._window
        times = sorted(counts)
        ranks = list(zip(times, accumulate(counts[ms] for ms in times), strict=True))
        percentiles = (
            f"{next(ms for ms, rank in ranks if rank > ranks[-1][1] * each / 100)} ms {each}th"
            for each in _PERCENTILES
        )
        say(f"{self._figures(counts, seconds, 6, 2)}, {', '.join(percentiles)}.")

    def _figures(self, counts: Counter[int], seconds: float, rate_digits: int, digits: int) -> str:
        records = counts.total()
        rate, mean = records / max(seconds, 1e-3), sum(ms * n for ms, n in counts.items()) / records
        return (
            f"{records} records sent, {rate:.{rate_digits}f} records/sec "
            f"({rate * self._bytes / self._values / 2**20:.2f} MB/sec), "
            f"{mean:.{digits}f} ms avg latency, {max(counts):.{digits}f} ms max latency"
        )
