"""`python -m benchmarks.streams`: events per CPU-second beside Quix Streams and Java's Kafka Streams.

Each job is one process that reads 150-byte JSON events from 4 partitions with 10,000 keys. Its rate
is taken between two of its commits, over the second half of the run, so that start-up and
most of the JVM's warm-up do not count. Quix Streams is installed into .cache on first use. Linux only.
"""

from __future__ import annotations

import argparse
import itertools
import json
import logging
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from random import Random
from typing import NamedTuple

from barnabas.admin import NewTopic
from barnabas.streams import KafkaStreams, State
from barnabas.sync import Admin, Consumer, Producer
from benchmarks.report import machine, number
from benchmarks.streams.barnabas_jobs import topology
from tests.interop.kafka import REPOSITORY, BarnabasProcess, _cpu, _resident, kafka_home

HERE = Path(__file__).parent
PEERS = REPOSITORY / ".cache" / "streams-peers"
PARTITIONS = 4
ROWS = {
    "filter": ("parse, filter, change, write", "filter", "at_least_once", 1_000),
    "window": ("count and sum in windows", "window", "at_least_once", 1_000),
    "eos": ("the same, exactly once", "window", "exactly_once_v2", 1_000),
    "eos100": ("the same, a commit every 100 ms", "window", "exactly_once_v2", 100),
}
_numbers = itertools.count()


class Result(NamedTuple):
    per_cpu_second: float
    peak_mb: float


def command(contender: str) -> list[str]:
    if contender == "barnabas":
        return [sys.executable, str(HERE / "barnabas_jobs.py")]
    if contender == "quix":
        if not any(PEERS.glob("lib/*/site-packages/quixstreams")):
            subprocess.run([sys.executable, "-m", "venv", PEERS], check=True)
            subprocess.run([PEERS / "bin/pip", "install", "-q", "quixstreams==3.28.1"], check=True)
        return [str(PEERS / "bin/python"), str(HERE / "quix_jobs.py")]
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
    return ["java", quiet, "-Xmx1G", "-cp", f"{kafka_home()}/libs/*", str(HERE / "Jobs.java")]


class Bench:
    def __init__(self, address: str, directory: Path, seconds: float) -> None:
        self.address, self.directory, self.seconds = address, directory, seconds
        self.admin = Admin(bootstrap_servers=address)

    def fill(self, topic: str, events: int, keys: int) -> None:
        """10,000 events for each second of event time. With as many keys as events, each is new."""
        self.admin.create_topics([NewTopic(topic, PARTITIONS)])
        random, start = Random(1), int(time.time() * 1_000) - events // 10
        values = [
            json.dumps(
                {
                    "id": 10_000_000 + n,
                    "customer": f"customer-{random.randrange(10_000):05}",
                    "status": random.choice(("paid", "paid", "paid", "open")),
                    "country": random.choice(("DE", "FR", "US", "JP")),
                    "amount": random.randrange(1_000, 99_999) / 100,
                    "note": "x" * 40,
                }
            ).encode()
            for n in range(10_000)
        ]
        with Producer(bootstrap_servers=self.address, batch_size=1 << 17) as producer:
            for first in range(0, events, len(values)):
                numbers = range(first, first + len(values))
                chosen = numbers if keys >= events else random.choices(range(keys), k=len(values))
                producer.send_many(
                    topic,
                    values,
                    keys=[b"key-%08d" % n for n in chosen],
                    timestamps_ms=[start + n // 10 for n in numbers],
                )

    def committed(self, application: str, topic: str) -> int:
        found = self.admin.list_consumer_group_offsets([application])[application]
        return sum(at.offset for (name, _), at in found.items() if at and name == topic)

    def run(self, contender: str, job: list[str], topic: str, events: int) -> tuple[Result, str]:
        """`job`: its name, guarantee and commit interval. Also returns the application id."""
        application = f"{contender}{next(_numbers)}"
        self.admin.create_topics([NewTopic(f"{application}.out", PARTITIONS)])
        state = str(self.directory / application)
        arguments = [job[0], self.address, application, *job[1:], state, topic]
        samples: list[tuple[int, float]] = []
        with subprocess.Popen([*command(contender), *arguments]) as process:
            try:
                deadline = time.monotonic() + 120
                while time.monotonic() < deadline and process.poll() is None:
                    done = self.committed(application, topic)
                    if done > (samples[-1][0] if samples else 0):
                        if not samples:
                            deadline = time.monotonic() + self.seconds
                        samples.append((done, _cpu(process.pid)))
                    if done >= events:
                        break
                    time.sleep(0.03)
                if process.poll() is not None:
                    sys.exit(f"{contender} exited with code {process.returncode}")
                if len(samples) < 3:
                    sys.exit(
                        f"{contender} committed {len(samples)} times: give it more --events or --keys"
                    )
                peak = _resident(process.pid, "VmHWM")
            finally:
                process.kill()
        self.admin.delete_topics([f"{application}.out"])
        (first, began), (last, ended) = samples[len(samples) // 2], samples[-1]
        return Result((last - first) / (ended - began), peak / 1e6), application

    def restore(self, application: str, topic: str) -> str:
        """Restore the state of a finished `count` job into an empty directory.

        The time runs from the first restored batch to the last.
        """
        self.admin.remove_members_from_consumer_group(application)
        marks: list[tuple[float, float, int]] = []
        records: dict[int, int] = {}

        def note(progress) -> None:
            records[progress.partition] = progress.records
            marks.append((time.monotonic(), time.process_time(), sum(records.values())))

        streams = KafkaStreams(
            topology("count", topic, ""),
            application_id=application,
            bootstrap_servers=self.address,
            state_dir=self.directory / "restored",
            restore_listener=note,
        )
        streams.pause()
        with streams:
            while streams.state is not State.RUNNING:
                streams.wait(0.1)
        wall, cpu, timed = (end - start for start, end in zip(marks[0], marks[-1], strict=True))
        rates = f"{number(timed / wall)} a second, {number(timed / cpu)} per CPU-second"
        return f"{sum(records.values()):,} records: {rates}"

    def first_result(self, topic: str) -> float:
        """Seconds from `start()` to the first window that a consumer reads."""
        self.admin.create_topics([NewTopic("first.out", 1)])
        streams = KafkaStreams(
            topology("window", topic, "first.out"),
            application_id="first",
            bootstrap_servers=self.address,
            state_dir=self.directory / "first",
        )
        with Consumer(bootstrap_servers=self.address, auto_offset_reset="earliest") as consumer:
            consumer.assign([("first.out", 0)])
            began = time.monotonic()
            with streams:
                while not consumer.get_many(timeout_ms=10):
                    streams.wait(0)
                return time.monotonic() - began


def compare(bench: Bench, options: argparse.Namespace) -> None:
    contenders = options.contenders.split(",")
    print(f"| job | {' | '.join(contenders)} |\n|---|{'--:|' * len(contenders)}")
    for row in filter(ROWS.__contains__, options.rows.split(",")):
        title, *job = map(str, ROWS[row])
        results = [bench.run(each, job, "orders", options.events)[0] for each in contenders]
        cells = (f"{number(each.per_cpu_second)} ({each.peak_mb:.0f} MB)" for each in results)
        print(f"| {title} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.streams", description=__doc__)
    parser.add_argument("--events", type=int, default=5_000_000)
    parser.add_argument("--seconds", type=float, default=60, help="the longest run of one job")
    parser.add_argument("--rows", default=",".join([*ROWS, "first", "state"]))
    parser.add_argument("--keys", type=int, default=2_000_000, help="of the row `state`")
    peers = "barnabas,quix,java" if shutil.which("java") else "barnabas,quix"
    parser.add_argument("--contenders", default=peers)
    options = parser.parse_args()
    logging.basicConfig(level=logging.WARNING)
    rows = options.rows.split(",")
    print(machine())
    with (
        tempfile.TemporaryDirectory() as directory,
        BarnabasProcess(Path(directory), {"group.initial.rebalance.delay.ms": "0"}) as node,
    ):
        bench = Bench(node.address, Path(directory), options.seconds)
        with bench.admin:
            if set(rows) - {"state"}:
                bench.fill("orders", options.events, 10_000)
                compare(bench, options)
            if "first" in rows:
                print(f"First result after {bench.first_result('orders'):.2f} s")
            if "state" in rows:
                bench.fill("keys", options.keys, options.keys)
                bench.seconds = 3_600
                job = ["count", "at_least_once", "1000"]
                result, application = bench.run("barnabas", job, "keys", options.keys)
                print(
                    f"Counting {options.keys:,} keys: {number(result.per_cpu_second)} per "
                    f"CPU-second, {result.peak_mb:.0f} MB at most"
                )
                print("Restoring", bench.restore(application, "keys"))


if __name__ == "__main__":
    main()
