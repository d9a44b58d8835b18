"""Hashes of what simulated nodes do to their disks, to show that a refactoring changes nothing.

    python -m tests.sim.disk_events FIRST LAST >seeds.txt          the node's and the cluster's seeds
    DISK_EVENTS=tests.txt pytest -p tests.sim.disk_events PATH...  every test that runs a simulator

Run both before and after the change, with one `BARNABAS_SEED`, and compare the sorted lines. The
hash of a whole trace can't serve, since it covers the names of callbacks.
"""

import logging
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import blake2b
from unittest.mock import patch

import pytest

from barnabas.testing.sim.trace import Trace


@contextmanager
def hashed(name: str, to) -> Iterator[None]:
    """Write one line for the disk events of the block: their number and their hash."""
    digest, count, event = blake2b(digest_size=8), 0, Trace.event

    def note(trace: Trace, time_us: int, lane: str, label: str) -> None:
        nonlocal count
        if lane not in ("task", "call"):
            count += 1
            digest.update(f"{time_us} {lane} {label}\n".encode())
        event(trace, time_us, lane, label)

    with patch.object(Trace, "event", note):
        yield
    if count:
        print(name, count, digest.hexdigest(), file=to, flush=True)


@pytest.fixture(autouse=True)
def disk_events(request):
    with open(os.environ["DISK_EVENTS"], "a") as to, hashed(request.node.nodeid, to):
        yield


def main(first: int, last: int) -> None:
    from tests.sim.cluster_run import ClusterSeed
    from tests.sim.node_run import Seed

    logging.disable()
    for number in range(first, last + 1):
        with hashed(f"node {number}", sys.stdout):
            Seed(number).execute()
        with hashed(f"cluster {number}", sys.stdout):
            ClusterSeed(number, None if number % 4 else "limits").execute()


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
