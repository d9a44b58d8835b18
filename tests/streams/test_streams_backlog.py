"""An uneven backlog through a repartition topic, in real processes and also on Apache Kafka."""

import subprocess
import sys
import time
from pathlib import Path

import pytest

from barnabas.sync import Producer
from tests.streams.running import read

pytestmark = pytest.mark.processes

PROGRAM = """
import sys
from datetime import timedelta
from barnabas.serialization import String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows

servers, name, guarantee, state = sys.argv[1:]
builder = StreamsBuilder()
grouped = builder.stream(name, key=String(), value=String()).group_by(lambda _, country: country)
hours = grouped.windowed_by(TimeWindows(timedelta(hours=1), grace=timedelta(0)), emit="on_window_close").count()
hours.to_stream().select_key(lambda window, _: str(window.start_ms)).to(f"{name}-hours")
KafkaStreams(
    builder.build(),
    application_id=name,
    bootstrap_servers=servers,
    processing_guarantee=guarantee,
    processes=2,
    state_dir=state,
    source_idle_ms=200,
).run(until_drained=True)
"""
HOUR = 3_600_000


@pytest.mark.slow
@pytest.mark.parametrize("guarantee", ["exactly_once_v2", "at_least_once"])
def test_a_day_of_input_is_counted_in_full_without_any_grace(node, guarantee, tmp_path: Path):
    name, start = f"backlog-{guarantee}", (int(time.time() * 1000) // HOUR - 25) * HOUR
    node.create_topic(name, 4)
    node.create_topic(f"{name}-hours", 1)
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        for partition, per_hour in enumerate((1, 10, 100)):  # The fourth stays empty.
            times = range(start, start + 24 * HOUR + 1, HOUR // per_hour)
            values = [b"DE"] * len(times)
            producer.send_many(name, values, partition=partition, timestamps_ms=list(times))
    command = [sys.executable, "-c", PROGRAM, node.bootstrap_servers, name, guarantee, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)
    assert done.returncode == 0, done.stderr
    counts = read(node, f"{name}-hours", 1, lambda found: len(found) == 24)
    assert [int.from_bytes(count) for count in counts.values()] == [111] * 24


SORTING = """
import pathlib, re, sys
from barnabas.serialization import String
from barnabas.streams import KafkaStreams, StreamsBuilder

servers, name, state = sys.argv[1:]

def later(before, value):
    assert before < value, "out of order"
    return value

builder = StreamsBuilder()
builder.stream(name, key=String(), value=String()).group_by(lambda _, v: v[-2:]).reduce(later)
settings = {"application_id": name, "bootstrap_servers": servers, "state_dir": state}
KafkaStreams(builder.build(), **settings).run(until_drained=True)
print(re.search(r"VmHWM:\\s*(\\d+)", pathlib.Path("/proc/self/status").read_text())[1])
"""


@pytest.mark.release
def test_memory_stays_flat_with_a_backlog_ten_times_as_long(node, tmp_path: Path):
    """Each partition begins where the one before it ends, so most records have to wait."""

    def peak_kb(per_partition):
        name, start = f"sorted-{per_partition}", int(time.time() * 1000) - HOUR
        node.create_topic(name, 3)
        with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
            for first in range(0, 3 * per_partition, 10_000):
                times = list(range(start + first, start + first + 10_000))
                values, partition = [b"%0100d" % each for each in times], first // per_partition
                producer.send_many(name, values, partition=partition, timestamps_ms=times)
        command = [sys.executable, "-c", SORTING, node.bootstrap_servers, name, tmp_path]
        done = subprocess.run(command, capture_output=True, text=True, timeout=900, check=False)
        assert done.returncode == 0, done.stderr
        return int(done.stdout)

    short, long = peak_kb(50_000), peak_kb(500_000)
    print(f"peak memory: {short} and {long} kB")
    assert long < 1.3 * short
