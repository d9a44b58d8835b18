"""A node on files that were copied one by one, as `tar` does, while their node took records."""

import asyncio
import logging
import re
from random import Random

import pytest

from barnabas.client.node_status import Trouble
from barnabas.records.batch import iter_batches
from barnabas.server.handlers.common.status import status_of
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.storage.ownership import OwnershipRecord, read_owned, write_owned
from barnabas.testing.sim import SimDisk
from tests.server.calm import Session, calm, records
from tests.sim.node_host import journals_for

pytestmark = pytest.mark.simulated

QUICK = {
    "replica.high.watermark.checkpoint.interval.ms": "100",
    "log.flush.offset.checkpoint.interval.ms": "300",
}
PARTITIONS = 2


async def tar(s: Session, folder: str, pick: Random, archive: dict[str, bytes | None]) -> None:
    disk = s.node.host.disk
    archive[folder] = None
    names = disk.list_dir(folder) if disk.is_dir(folder) else []
    for name in pick.sample(names, len(names)):
        await s.sleep(pick.choice((0, 0, 30, 300)))
        if disk.is_dir(path := f"{folder}/{name}"):
            await tar(s, path, pick, archive)
        elif (content := read_file(disk, path)) is not None:
            archive[path] = content


def unpack(disk: SimDisk, archive: dict[str, bytes | None]) -> None:
    disk.remove_tree("/data")
    for path, content in archive.items():
        disk.make_dirs(path) if content is None else replace_file(disk, path, content)


async def read_all(s: Session, index: int) -> dict[int, bytes]:
    found, offset = {}, 0
    while True:
        answer = await s.fetch("t", offset, index=index)
        assert not answer.error_code
        if offset == answer.high_watermark:
            return found
        found |= {each.offset: each.value for each in records(answer.records)}
        offset = max(header.next_offset for _, header in iter_batches(answer.records))


@pytest.mark.slow
@pytest.mark.seeds(range(6), release=14)
def test_a_node_on_a_live_copy_serves_intact_records_and_reports_losses(
    seed: int, caplog: pytest.LogCaptureFixture
) -> None:
    pick = Random(seed)

    async def scenario(s: Session) -> None:
        await s.create("t", PARTITIONS, internal_segment_bytes=pick.choice(("1500", "1000000")))
        acked: list[dict[int, bytes]] = [{} for _ in range(PARTITIONS)]

        async def write() -> None:
            for index in range(PARTITIONS):
                value = pick.randbytes(pick.randrange(200))
                answer = await s.produce("t", s.batch(value), index=index)
                assert not answer.error_code
                acked[index][answer.base_offset] = value

        for _ in range(20):
            await write()
        await s.sleep(4_000)
        early, archive = [dict(each) for each in acked], {}
        copying = asyncio.ensure_future(tar(s, "/data", pick, archive))
        while not copying.done():
            await write()
            await s.sleep(40)
            if pick.randrange(60) == 0:
                await s.create(f"new{len(acked[0])}")
        copying.result()
        assert await s.node.stop()
        unpack(s.node.host.disk, archive)
        original, acked = acked, [{} for _ in range(PARTITIONS)]
        caplog.clear()
        assert await s.node.start()
        if pick.randrange(2):  # before anything is read
            await s.restart(pick.choice(("stop", "kill")))
        await write()
        for index in range(PARTITIONS):
            found, (first_new,) = await read_all(s, index), acked[index]
            assert found.items() >= (early[index] | acked[index]).items()
            assert all(original[index][at] == found[at] for at in found if at < first_new)
            reported = re.findall(rf"t-{index} lacks offsets (\d+) to (\d+)", caplog.text)
            missing = {at for low, high in reported for at in range(int(low), int(high) + 1)}
            assert missing == set(range(first_new)) - found.keys()
            await s.restart("kill")
            assert await read_all(s, index) == found

    with journals_for(seed):
        calm(scenario, QUICK)


def test_a_moved_node_reports_paused_features_until_it_is_adopted(caplog) -> None:
    caplog.set_level(logging.WARNING)

    async def scenario(s: Session) -> None:
        disk = s.node.host.disk

        async def is_reported() -> bool:
            caplog.clear()
            assert await s.node.start()
            in_doctor = Trouble.COPY in [c.kind for c in (await status_of(s.broker)).conditions]
            assert in_doctor == ("`barnabas adopt node --data /data`" in caplog.text)
            assert in_doctor == ("backups" in caplog.text)
            return in_doctor

        assert await s.node.stop()
        owned = read_owned(disk, "/data")
        write_owned(disk, "/data", owned._replace(place=owned.place._replace(machine="a", inode=1)))
        for _ in range(2):
            assert await is_reported()
            assert await s.node.stop()
        write_owned(disk, "/data", OwnershipRecord.adopted(read_owned(disk, "/data")))
        assert not await is_reported()

    calm(scenario)
