"""`barnabas cluster verify` on model replicas, which write, expire and compact while it reads."""

import asyncio
from random import Random
from types import SimpleNamespace

import pytest

from barnabas.client.admin.assignments import Assignments
from barnabas.client.admin.topic_pages import PartitionDescription, TopicDescription
from barnabas.operations.cluster import verify as cluster_verify
from barnabas.records.batch import read_header
from barnabas.records.builder import build_batch, rebuild_batch
from barnabas.records.control import EndMarker, build_marker
from barnabas.records.record import read_records
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.fetch_request import FetchRequest
from barnabas.wire.messages.fetch_response import AbortedTransaction, PartitionData

BROKERS = (1, 2, 3)
NOW = 1_800_000_000_000
RUNS = 40


def records_of(batch):
    return read_records(batch, limit=1 << 20)


class Replicas:
    """Three logs of one partition behind `Cluster.ask`. `between` runs before every request."""

    def __init__(self, pick: Random) -> None:
        self.pick = pick
        self.logs: dict[int, list[bytes]] = {broker: [] for broker in BROKERS}
        self.starts = dict.fromkeys(BROKERS, 0)
        self.aborted: list[int] = []
        self.end = 0
        self.between = lambda: None
        self.ports = SimpleNamespace(
            clock=SimpleNamespace(wall_ms=lambda: NOW, monotonic_ms=lambda: 0)
        )

    def append(self, *pairs, aborted=False) -> None:
        rows, first = [(key, value, NOW, ()) for key, value in pairs], self.end
        producer = {"producer_id": first, "producer_epoch": 0, "transactional": True}
        batches = [build_batch(rows, base_offset=first, **(producer if aborted else {}))]
        self.end += len(rows)
        if aborted:
            self.aborted.append(first)
            batches.append(build_marker(first, 0, EndMarker(False, 0), NOW, base_offset=self.end))
            self.end += 1
        for log in self.logs.values():
            log += map(bytes, batches)

    def write(self, count: int = 1) -> None:
        pick = self.pick
        for _ in range(count):
            pairs = [
                (b"%d" % pick.randrange(12), pick.randbytes(3) if pick.randrange(4) else None)
                for _ in range(pick.randrange(1, 4))
            ]
            self.append(*pairs, aborted=pick.randrange(6) == 0)

    def compact(self, broker: int) -> None:
        """Up to a random batch, with or without the tombstones."""
        log, tombstones = self.logs[broker], self.pick.randrange(2)
        count = self.pick.randrange(len(log))
        plain = [each for each in log[:count] if not read_header(each).is_transactional]
        newest = {r.key: r.offset for batch in plain for r in records_of(batch)}
        cleaned = []
        for batch in plain:
            kept = [r for r in records_of(batch) if newest[r.key] == r.offset]
            if kept := [r for r in kept if tombstones or r.value is not None]:
                cleaned.append(bytes(rebuild_batch(read_header(batch), kept)))
        log[:count] = cleaned

    def expire(self, broker: int) -> None:
        log = self.logs[broker]
        del log[: min(self.pick.randrange(3), len(log) - 1)]
        self.starts[broker] = read_header(log[0]).base_offset

    async def ask(self, request, _response, *, node):
        self.between()
        if not isinstance(request, FetchRequest):
            earliest = request.topics[0].partitions[0].timestamp == -2
            found = SimpleNamespace(
                error_code=0, offset=self.starts[node] if earliest else self.end
            )
            return SimpleNamespace(topics=[SimpleNamespace(partitions=[found])])
        offset = request.topics[0].partitions[0].fetch_offset
        data = PartitionData(0, ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=-1)
        if offset >= self.starts[node]:
            data = PartitionData(0, 0, self.end, self.end, self.starts[node])
            later = [each for each in self.logs[node] if read_header(each).last_offset >= offset]
            data.records = b"".join(later[: self.pick.randrange(1, 5)])
            data.aborted_transactions = [AbortedTransaction(n, n) for n in self.aborted]
        return SimpleNamespace(responses=[SimpleNamespace(partitions=[data])])

    def verify(self, policy: str = "delete", retention_bytes: int = -1) -> list[str]:
        partition = PartitionDescription(0, 1, 0, BROKERS, BROKERS, ())
        topic = TopicDescription("t", bytes(16), False, (partition,))
        values = {"cleanup.policy": policy, "retention.ms": -1, "retention.bytes": retention_bytes}
        configs = {name: SimpleNamespace(value=str(value)) for name, value in values.items()}
        still = Assignments({"t": topic}, {})
        verdict = asyncio.run(cluster_verify._verify(self, topic, partition, configs, still))
        assert not verdict.skipped
        return [str(each) for each in verdict.differences]


@pytest.mark.parametrize("policy", ["delete", "compact", "compact,delete"])
@pytest.mark.slow
def test_writes_retention_and_compaction_are_no_differences(seed, policy, monkeypatch):
    for run in range(RUNS):
        replicas = Replicas(pick := Random(f"{seed}/{run}"))
        monkeypatch.setattr(cluster_verify, "MAX_SUSPECTS", pick.choice((4, 100)))
        replicas.write(20)
        cleanings = [replicas.compact] * ("compact" in policy)
        cleanings += [replicas.expire] * ("delete" in policy)

        def between(replicas=replicas, pick=pick, cleanings=cleanings):
            if pick.randrange(6) == 0 and replicas.end < 150:
                replicas.write()
            if pick.randrange(6) == 0:
                pick.choice(cleanings)(pick.choice(BROKERS))

        replicas.between = between
        assert replicas.verify(policy, retention_bytes=1) == [], run


def test_any_missing_batch_and_any_flipped_bit_is_found(seed):
    for run in range(RUNS):
        replicas = Replicas(pick := Random(f"{seed}/{run}"))
        replicas.write(10)
        broker = pick.choice(BROKERS)
        log = replicas.logs[broker]
        at = pick.randrange(len(log))
        if run % 2:
            del log[at]
        else:
            batch = bytearray(log[at])
            batch[pick.randrange(len(batch))] ^= 1 << pick.randrange(8)
            log[at] = bytes(batch)
        assert any(f"on broker {broker}" in each for each in replicas.verify()), run


def simple(count: int) -> Replicas:
    replicas = Replicas(Random(0))
    for number in range(count):
        replicas.append((b"%d" % number, b"v"))
    return replicas


def test_a_gap_is_one_finding_also_if_every_replica_has_it():
    replicas = simple(9)
    del replicas.logs[2][2:5]
    assert replicas.verify() == ["offsets 2 to 4 are missing on broker 2"]
    del replicas.logs[1][2:5], replicas.logs[3][2:5]
    assert replicas.verify() == [
        "offsets 2 to 4 are missing on brokers 1, 2, 3 (no replica has them)"
    ]


def test_a_follower_that_deleted_what_is_not_due_is_found():
    replicas = simple(9)
    del replicas.logs[3][:4]
    replicas.starts[3] = 4
    assert replicas.verify() == ["offsets 0 to 3 are missing on broker 3 (not due for retention)"]
    assert replicas.verify(retention_bytes=100) == []


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_another_record_at_the_same_offset_is_found(policy):
    replicas = simple(4)
    replicas.logs[2][1] = bytes(build_batch([(b"1", b"other", NOW, ())], base_offset=1))
    assert replicas.verify(policy) == ["offset 1 is different on broker 2"]


@pytest.mark.parametrize("lost", [{1: [1, 4], 2: [1, 4], 3: [4]}, {3: [4]}, {3: [2]}])
def test_a_key_whose_last_value_differs_is_found(lost):
    """Broker 3 has missed a tombstone, which the others may have compacted away, or a value."""
    replicas = simple(4)
    replicas.append((b"1", None))
    replicas.append((b"last", b"v"))
    for broker, offsets in lost.items():
        replicas.logs[broker] = [b for n, b in enumerate(replicas.logs[broker]) if n not in offsets]
    found = replicas.verify("compact")
    assert len(found) == 1
    assert "different on broker 3 (not the key's last value" in found[0]
