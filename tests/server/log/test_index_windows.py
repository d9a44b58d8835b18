"""Where the last whole batch before a position begins, from the part of an index that was read lately."""

import random

from barnabas.ports import File
from barnabas.server.log.index_windows import WINDOW_BYTES, WINDOWS_MAX, IndexWindows
from barnabas.server.log.offset_index import ENTRY, WIDTH
from barnabas.testing.sim.disk import SimDisk


class Counting:
    """A file that counts how often it is read."""

    def __init__(self, file: File) -> None:
        self._file = file
        self.path = file.path
        self.reads = 0
        self.most = 1 << 30
        """What is longer has a cold page."""

    def pread_nowait(self, n: int, position: int) -> bytes | None:
        """As the file's."""
        self.reads += 1
        return None if n > self.most else self._file.pread_nowait(n, position)


def made(disk: SimDisk, path: str, positions: list[int]) -> Counting:
    """An index with these positions."""
    file = disk.open(path, create=True)
    file.pwritev([b"".join(ENTRY.pack(n, at) for n, at in enumerate(positions))], 0)
    return Counting(file)


def test_lookups_are_correct_at_any_position_of_a_growing_index() -> None:
    random_ = random.Random(7)
    positions = sorted(random_.sample(range(1, 50_000_000), 3 * WINDOW_BYTES // WIDTH))
    disk = SimDisk()
    disk.make_dirs("/t-0")
    index = made(disk, "/t-0/0.index", positions)
    windows = IndexWindows()
    for count in sorted({0, 1, 2, len(positions), *random_.sample(range(len(positions)), 300)}):
        for target in (
            0,
            random_.randrange(50_000_000),
            positions[random_.randrange(count + 1) - 1],
        ):
            before = [at for at in positions[:count] if at <= target]
            found = windows.position(index, count * WIDTH, target)  # type: ignore[arg-type]
            assert found == (before[-1] if before else 0)


def test_sequential_reads_read_little_of_the_index() -> None:
    disk = SimDisk()
    disk.make_dirs("/t-0")
    positions = [4_200 * n for n in range(1, 10_000)]
    index = made(disk, "/t-0/0.index", positions)
    windows = IndexWindows()
    for target in range(0, positions[-1], 1_000_000):
        windows.position(index, len(positions) * WIDTH, target)  # type: ignore[arg-type]
    assert index.reads < 80, "each million bytes needs 238 entries, of 1,000 that are read at once"


def test_a_replaced_index_file_is_read_again() -> None:
    """A log was truncated or recreated, which makes the pool open a new file."""
    disk = SimDisk()
    disk.make_dirs("/t-0")
    windows = IndexWindows()
    for shift in (0, 5):
        index = made(disk, "/t-0/0.index", [100 + shift, 200 + shift])
        found = windows.position(index, 2 * WIDTH, 250)  # type: ignore[arg-type]
        assert found == 200 + shift


def test_lookups_work_when_only_part_of_the_window_is_in_the_page_cache() -> None:
    disk = SimDisk()
    disk.make_dirs("/t-0")
    positions = [4_200 * n for n in range(1, 2_000)]
    index = made(disk, "/t-0/0.index", positions)
    index.most = 5_000
    windows = IndexWindows()
    for target in (0, 4_200, 3_000_000, positions[-1] + 1):
        found = windows.position(index, len(positions) * WIDTH, target)  # type: ignore[arg-type]
        assert found == target // 4_200 * 4_200 or found == positions[-1]


def test_the_number_of_cached_windows_is_bounded() -> None:
    disk = SimDisk()
    disk.make_dirs("/t-0")
    windows = IndexWindows()
    for number in range(2 * WINDOWS_MAX):
        index = made(disk, f"/t-0/{number}.index", [number + 1])
        assert windows.position(index, WIDTH, 1_000) == number + 1  # type: ignore[arg-type]
    assert len(windows) == WINDOWS_MAX
