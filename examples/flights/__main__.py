"""`make demo`: real input, end to end, through three nodes whose leader is killed half-way.

Every step prints what it did; any difference between what was acknowledged and what is read is an
AssertionError.
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from barnabas.sync import Admin
from examples.flights.source import CACHE, FLIGHTS, Delays, Flight, as_event, flights
from tests.interop import outside
from tests.interop.kafka import java_tool
from tests.interop.replication.processes import ClusterNode, ProcessCluster

TOPIC = "flights"
PARTITIONS = 6
BARNABAS = str(Path(sys.executable).with_name("barnabas"))
WAIT_SECONDS = 60.0
JAVA_SECONDS = 300.0
BAR = 40
LATEST = -1

Stored = dict[int, list[tuple[str | None, str]]]
"""Partition → its events in order of offset: key and value as text."""


def step(number: int, text: str) -> None:
    """Announce a step."""
    print(f"\n[{number}/8] {text}", flush=True)


def progress(done: int, total: int, note: str = "") -> None:
    """One line that grows; on anything but a terminal only its end is printed."""
    if sys.stdout.isatty() or done == total:
        filled = BAR * done // total
        bar = "█" * filled + "·" * (BAR - filled)
        end = "\n" if done == total else ""
        print(f"\r      {bar} {done:>7,} of {total:,} {note}", end=end, flush=True)


def barnabas(cluster: ProcessCluster, *arguments: str) -> None:
    """Run our command line and show the command."""
    print(f"      $ barnabas {' '.join(arguments)}", flush=True)
    subprocess.run([BARNABAS, *arguments, "--bootstrap", cluster.address], check=True)


def consumer(cluster: ProcessCluster) -> Consumer:
    """A consumer that is assigned its partitions and commits nothing."""
    return Consumer(
        {
            "bootstrap.servers": cluster.address,
            "group.id": "unused",
            "enable.auto.commit": False,
            "log_level": 0,
        }
    )


def ends(cluster: ProcessCluster) -> dict[int, int]:
    """The end of each partition that consumers may see."""
    latest = {(TOPIC, number): LATEST for number in range(PARTITIONS)}
    found = cluster.until("the ends", lambda admin: admin.list_offsets(latest))
    return {number: found[TOPIC, number].offset for number in range(PARTITIONS)}


def kill_leader(cluster: ProcessCluster) -> ClusterNode:
    """kill -9 the leader of partition 0. What consumers could see before must still be there."""
    before = ends(cluster)
    leader = cluster.node(leader_of(cluster))
    leader.kill()
    began = time.monotonic()
    visible = sum(before.values())
    print(f"\n      kill -9 of node {leader.id}, the leader, with {visible:,} events visible")
    successor = leader_of(cluster, but=leader.id)
    print(f"      node {successor} leads after {time.monotonic() - began:.2f} s", flush=True)
    after = ends(cluster)
    for number, end in before.items():
        assert after[number] >= end, f"partition {number}: {after[number]} after, {end} before"
    return leader


def leader_of(cluster: ProcessCluster, but: int = -1) -> int:
    """Wait until partition 0 has a leader other than `but`."""

    def other(admin: Admin) -> int:
        leader: int = cluster.partitions(admin, [TOPIC])[0].leader
        return 0 if leader in (but, -1) else leader

    found: int = cluster.until("a leader", other)
    return found


def produce(cluster: ProcessCluster, count: int) -> tuple[list[Flight], ClusterNode]:
    """Feed `barnabas produce`; kill the leader when half is fed. Returns the source and that node."""
    arguments = ["produce", TOPIC, "--format", "json", "--compression", "lz4", "--report"]
    print(f"      $ barnabas {' '.join(arguments)} < flights.jsonl", flush=True)
    source: list[Flight] = []
    killed = None
    with subprocess.Popen(
        [BARNABAS, *arguments, "--bootstrap", cluster.address], stdin=subprocess.PIPE
    ) as producer:
        assert producer.stdin is not None
        for flight in islice(flights(), count):
            producer.stdin.write(as_event(flight))
            source.append(flight)
            if len(source) % 4096 == 0 or len(source) == count:
                progress(len(source), count)
            if len(source) == count // 2:
                killed = kill_leader(cluster)
        producer.stdin.close()
        code = producer.wait()
    assert code == 0, f"barnabas produce ended with {code}: not everything was acknowledged"
    assert len(source) == count
    assert killed is not None
    return source, killed


def read_by_librdkafka(cluster: ProcessCluster, until: dict[int, int]) -> Stored:
    """confluent-kafka: `assign()` with explicit offsets, to the ends."""
    client = consumer(cluster)
    client.assign([TopicPartition(TOPIC, number, 0) for number in until])
    stored: Stored = {number: [] for number in until}
    total, count = sum(until.values()), 0
    while count < total:
        messages = client.consume(10_000, timeout=WAIT_SECONDS)
        assert messages, f"no more events after {count:,} of {total:,}"
        for message in messages:
            assert message.error() is None, message.error()
            partition, value = message.partition(), message.value()
            assert partition is not None
            assert value is not None
            events = stored[partition]
            assert message.offset() == len(events), "offsets are dense"
            key = message.key()
            events.append((None if key is None else key.decode(), value.decode()))
        count += len(messages)
        progress(count, total)
    client.close()
    return stored


def read_by_java(
    cluster: ProcessCluster, partition: int, until: int
) -> Iterator[tuple[str | None, str]]:
    """Kafka's console consumer on one partition."""
    printed = java_tool(
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        *("--bootstrap-server", cluster.address, "--topic", TOPIC),
        *("--partition", str(partition), "--offset", "0", "--max-messages", str(until)),
        *("--formatter-property", "print.key=true"),
        timeout=JAVA_SECONDS,
    ).stdout
    for line in printed.splitlines():
        key, _, value = line.partition("\t")
        yield (None if key == "null" else key), value


def check_order(stored: Stored, source: list[Flight]) -> list[Flight]:
    """Every flight once, unchanged, in the order of the source, all of an aircraft in one partition."""
    stream: list[Flight] = []
    home: dict[str, int] = {}
    for partition, events in stored.items():
        last = -1
        for key, text in events:
            flight: Flight = json.loads(text)
            number = flight["n"]
            assert isinstance(number, int)
            assert number > last, f"partition {partition}: flight {number} after {last}"
            assert flight == source[number], f"flight {number} is not what was sent"
            assert key == flight["tailnum"], f"flight {number} has the key of another aircraft"
            assert key is None or home.setdefault(key, partition) == partition
            last = number
            stream.append(flight)
    assert len(stream) == len(source), f"{len(stream):,} events for {len(source):,} flights"
    return stream


def compare_delays(stream: list[Flight], source: list[Flight]) -> None:
    """The carriers' mean arrival delays, from the stream and from the source."""
    ours, theirs = Delays.of(stream).means(), Delays.of(source).means()
    print("      carrier   from the stream   from the source")
    for carrier, mean in ours.items():
        print(f"      {carrier:<7} {mean:>13.4f} min {theirs[carrier]:>13.4f} min")
    assert ours == theirs, "the means differ"


def rejoin(cluster: ProcessCluster, node: ClusterNode) -> None:
    """The killed node comes back, copies what it missed, and holds the same bytes as the others."""
    began = time.monotonic()
    node.launch()
    cluster.in_sync([TOPIC])
    print(f"      node {node.id} is in sync again after {time.monotonic() - began:.2f} s")

    def identical(_: Admin) -> bool:
        return all(
            len({each.stored(TOPIC, number) for each in cluster.nodes}) == 1
            for number in range(PARTITIONS)
        )

    # The last small writes are in the journal, and reach the segments within two seconds.
    cluster.until("the replicas to be identical", identical, WAIT_SECONDS)
    print("      the three replicas of each partition are identical, byte for byte")


def tour(cluster: ProcessCluster, count: int) -> None:
    """All steps on a fresh cluster, with the first `count` flights."""
    step(1, f"Three nodes with empty directories in {cluster.directory}")
    cluster.start()
    print(f"      listening on {cluster.address}")
    step(2, "A topic with six partitions, three replicas of each")
    shape = ("--partitions", str(PARTITIONS), "--replication-factor", "3")
    barnabas(cluster, "topics", "create", TOPIC, *shape)
    step(3, f"{count:,} flights through the command line; the leader is killed half-way")
    source, killed = produce(cluster, count)
    until = ends(cluster)
    print(f"      ends: {until}")
    step(4, "Read back from the two surviving nodes by confluent-kafka")
    stored = read_by_librdkafka(cluster, until)
    step(5, "Everything that was acknowledged is there, once, in order")
    stream = check_order(stored, source)
    print(f"      {len(stream):,} flights, {len(until)} partitions: as sent")
    step(6, "The killed node returns")
    rejoin(cluster, killed)
    step(7, "Read back by Kafka's console consumer, partition by partition")
    if has_java():
        for partition, end in until.items():
            assert list(read_by_java(cluster, partition, end)) == stored[partition]
            print(f"      --partition {partition}: {end:,} events, the same", flush=True)
    else:
        print("      left out: it needs Java and Kafka's jars, which `make interop-setup` installs")
    step(8, "Mean arrival delays")
    compare_delays(stream, source)
    print("\nThe demo is complete: nothing lost, nothing twice, nothing out of order.")


def has_java() -> bool:
    """Whether Kafka's tools can run here."""
    return outside.JAVA_CLASSES.is_installed() and not outside.JAVA_CLASSES.lacking()


def main() -> None:
    """Run the tour in .cache/flights/cluster, which is made anew."""
    parser = argparse.ArgumentParser(description="Send flights through three nodes and a failover.")
    parser.add_argument(
        "--limit",
        type=int,
        default=FLIGHTS,
        help="send only so many flights (default: %(default)s)",
    )
    limit = parser.parse_args().limit
    if limit < 1000:
        parser.error("--limit must be at least 1000, so that every partition gets flights")
    directory = CACHE / "cluster"
    shutil.rmtree(directory, ignore_errors=True)
    cluster = ProcessCluster(directory, ["barnabas"] * 3)
    try:
        tour(cluster, min(limit, FLIGHTS))
    finally:
        cluster.kill()


if __name__ == "__main__":
    main()
