"""A metadata log with snapshots, and the check of each disk that a power cut leaves."""

import pytest

from barnabas.server.log.errors import LogDamaged, StorageError
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata_store.kraft.snapshotter import SnapshotSettings
from barnabas.server.metadata_store.raft.errors import QuorumError
from barnabas.testing.sim import CrashLimits, History, SimWorld
from barnabas.testing.sim.disk_model import DiskModel
from tests.server.metadata_store.harness import started
from tests.sim.crash_classes import Tally, images_of

FULL = CrashLimits(images=120, contents=96, tears=2)
TIGHT = SnapshotSettings(max_bytes_between=400, retention_bytes=1_000)
SEGMENT_BYTES = 500


def record() -> History:
    """The disk's history of some forty commits, with snapshots and their clean-up."""
    world = SimWorld(1)
    ports = world.host("a").ports
    history = world.hosts["a"].disk.start_history()

    async def main() -> None:
        running = await started(ports, snapshots=TIGHT, segment_bytes=SEGMENT_BYTES)
        for n in range(40):
            await running.put(f"k{n % 5}", str(n))
            history.mark((f"k{n % 5}", n))

    world.run(main())
    return history


def check_image(model: DiskModel, marks: tuple[object, ...]) -> None:
    """Start on this disk."""
    world = SimWorld(2)
    host = world.host("a")
    host.disk.restore(model)
    promised: dict[str, int] = {}
    for mark in marks:
        assert isinstance(mark, tuple)
        promised[mark[0]] = mark[1]

    async def main() -> None:
        try:
            running = await started(host.ports, snapshots=TIGHT, segment_bytes=SEGMENT_BYTES)
        except (LogDamaged, MetadataError, QuorumError, StorageError, OSError) as error:
            pytest.fail(f"it does not start: {error!r}")
        newest = max(promised.values(), default=-1)
        for key, value in promised.items():
            # The one commit that was under way may have happened.
            assert int(running.values[key]) in (value, newest + 1), f"{key}: {running.values}"

    world.run(main())


def crash_everywhere(limits: CrashLimits, seed: int, share: float) -> Tally:
    """Start on the images."""
    tally = Tally("snapshots")
    for image in images_of(record(), tally, limits, seed, share):
        check_image(image.model, image.marks)
    return tally
