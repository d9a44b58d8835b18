"""The commands and options of `barnabas bench`. The measurements are in `runs.py`."""

import click

from barnabas.cli.bench.runs import Production, Result, consume, round_trips
from barnabas.cli.common.client_settings import producer_configs
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, table
from barnabas.cli.common.session import with_cluster
from barnabas.cli.records.produce import producer_options
from barnabas.operations.exits import Failure

_RECORD_MAX = 64 * 1024 * 1024


@click.group("bench")
def command() -> None:
    """Measure a cluster's throughput and latency with Barnabas's Python client.

    The client itself needs a processor core, so its results are a lower bound on what the cluster
    can do. Latencies are counted in histogram buckets, so a percentile can be off by up to 9 %.
    """


_size = click.option(
    "--size",
    type=click.IntRange(1, _RECORD_MAX),
    default=100,
    show_default=True,
    help="The size of each record's value, in bytes.",
)


@command.command(
    epilog=examples(
        "barnabas bench produce load --records 1000000",
        "barnabas bench produce load --size 1000 --rate 5000 --acks 1 -o json",
        "barnabas bench produce load --compression zstd --batch-size 65536 --linger-ms 20",
    )
)
@click.argument("topic")
@click.option("--records", type=click.IntRange(1), default=100_000, show_default=True)
@_size
@click.option(
    "--rate",
    type=click.IntRange(0),
    default=0,
    help="The most records to send a second. 0 means no limit.",
)
@producer_options
@bootstrap_option
@output_option
def produce(
    topic: str,
    records: int,
    size: int,
    rate: int,
    acks: str | None,
    compression: str | None,
    batch_size: int | None,
    linger_ms: int | None,
    bootstrap: str,
    output: str,
) -> None:
    """Send random records to TOPIC, and print the throughput and acknowledgement latency."""
    client, config = producer_configs(
        bootstrap, acks, compression, batch_size, linger_ms, record_bytes=size
    )
    job = Production(topic, records, size, rate, config)
    result = with_cluster(bootstrap, job.run, config=client)
    _print(result, output)
    if result.failed:
        raise Failure(f"{result.failed} records were not delivered.")


@command.command("consume", epilog=examples("barnabas bench consume load -o json"))
@click.argument("topic")
@click.option("--records", type=click.IntRange(1), help="Stop after about this many.")
@bootstrap_option
@output_option
def consume_command(topic: str, records: int | None, bootstrap: str, output: str) -> None:
    """Read TOPIC from its beginning to its current end, and print the throughput."""
    _print(with_cluster(bootstrap, lambda cluster: consume(cluster, topic, records)), output)


@command.command(epilog=examples("barnabas bench latency probe --records 1000"))
@click.argument("topic")
@click.option("--records", type=click.IntRange(1), default=1000, show_default=True)
@_size
@bootstrap_option
@output_option
def latency(topic: str, records: int, size: int, bootstrap: str, output: str) -> None:
    """Measure the latency from producer to consumer.

    The command sends a record to partition 0 of TOPIC, waits until a consumer has received it, and
    then sends the next.
    """
    _print(with_cluster(bootstrap, lambda c: round_trips(c, topic, records, size)), output)


def _print(result: Result, output: str) -> None:
    plain = result.plain()
    if output != "table":
        emit(plain, output)
        return
    table(
        ["", "VALUE"],
        [(name.replace("_", " "), f"{value:,}") for name, value in plain.items()],
        right=["VALUE"],
    )
