"""A real file system on a model of a rented volume (`volume.c`), which can lose its power.

It needs Linux, root, FUSE, loop devices, a C compiler, and as much memory as the volume has space.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple


class Limits(NamedTuple):
    """What a vendor sells. An operation has at most 256 KiB."""

    operations_per_second: int
    bytes_per_second: int
    delay_us: int
    saved_ms: int = 250
    """For how long unused allowance can be saved up."""


DEFAULT = Limits(3_000, 125 << 20, 1_000)
"""The limits of AWS's gp3. The delays are guesses."""
SMALL = Limits(500, 100 << 20, 3_000)
"""The limits of Azure's P10, without its bursts."""

FORMAT = {
    "ext4": "mkfs.ext4 -q -m0 -N65536 -Jsize=128 -Enodiscard,lazy_itable_init=0,lazy_journal_init=1",
    "xfs": "mkfs.xfs -q -K",
}


def lacking() -> str:
    """What this machine lacks for a volume, or ""."""
    missing = [
        each for each in ("cc", "losetup", "mkfs.ext4", "mkfs.xfs") if not shutil.which(each)
    ]
    missing += [each for each in ("/dev/fuse", "/dev/loop-control") if not os.access(each, os.W_OK)]
    return ", ".join(missing)


def _call(*words: object, **options) -> str:
    return subprocess.check_output([str(each) for each in words], text=True, **options).strip()


class Volume:
    """A file system that is mounted at `path`."""

    def __init__(self, path: Path, device: str, model: subprocess.Popen[bytes]) -> None:
        self.path = path
        self._device = device
        self._model = model
        self.sysfs = Path("/sys/block") / Path(device).name

    def written(self) -> tuple[int, int]:
        """The operations and the bytes written so far, as the kernel has counted them."""
        operations, _, sectors = map(int, (self.sysfs / "stat").read_text().split()[4:7])
        return operations, sectors * 512

    def mount(self) -> None:
        _call("mount", "-o", "noatime", self._device, self.path)

    def cut_power(self) -> None:
        """From now on, nothing reaches the volume."""
        self._switch(b"c")

    def restore_power(self) -> None:
        """Forget the page cache, and mount again. No process may have a file open."""
        _call("umount", self.path)
        # Another test's mount namespace may have a copy of the mount. Removing the folder ends it.
        self.path.rmdir()
        self.path.mkdir()
        _call("blockdev", "--flushbufs", self._device)
        self._switch(b"p")
        self.mount()

    def _switch(self, letter: bytes) -> None:
        self._model.stdin.write(letter)
        assert self._model.stdout.read(1) == letter


@contextmanager
def mounted(
    folder: Path, limits: Limits, file_system: str, mebibytes: int, *, cached: bool = False
) -> Iterator[Volume]:
    """A new volume below `folder`. One that is `cached` can lose the writes since its last flush."""
    program, image, path = folder / "model", folder / "image", folder / "volume"
    path.mkdir(parents=True, exist_ok=True)
    image.touch()
    _call("cc", "-O2", "-Wall", "-pthread", "-o", program, Path(__file__).with_name("volume.c"))
    with ExitStack() as stack:
        with open("/dev/fuse", "r+b", buffering=0) as fuse:
            fd = fuse.fileno()
            options = f"fd={fd},rootmode=100600,user_id=0,group_id=0"
            _call("mount", "-i", "-t", "fuse", "-o", options, "model", image, pass_fds=[fd])
            stack.callback(subprocess.call, ["umount", "--lazy", image])
            # The model gets a core before anything else, since a real disk needs none. It has a
            # session of its own, so that it still serves the unmount after a Ctrl-C.
            words = map(str, ("nice", "-n-19", program, fd, mebibytes, *limits, int(cached)))
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
            model = subprocess.Popen([*words], pass_fds=[fd], start_new_session=True, **pipes)
        stack.enter_context(model)
        device = _call("losetup", "--direct-io=on", "--show", "--find", image)
        stack.callback(subprocess.call, ["losetup", "--detach", device])
        volume = Volume(path, device, model)
        cache = "write back" if cached else "write through"
        for name, value in {"max_sectors_kb": "256", "write_cache": cache}.items():
            setting = volume.sysfs / "queue" / name
            stack.callback(setting.write_text, setting.read_text())
            setting.write_text(value)
        _call(*FORMAT[file_system].split(), device)
        volume.mount()
        stack.callback(subprocess.call, ["umount", path])
        yield volume
