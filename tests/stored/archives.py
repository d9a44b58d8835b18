"""Archives of what earlier releases stored.

An archive is never written again by newer code. Each `*_data.py` here is the script that wrote its
archives. To run one with a release's code, in a checkout of that release:

    PYTHONPATH=/path/to/this/clone .venv/bin/python -m tests.stored.cluster_data raft de954c2d

Since c7c208be a node stores its path and its host's name. Run a script where that name is
`localhost`, as after `unshare --uts` and `hostname localhost`.
"""

import json
import shutil
import socket
import tarfile
import time
from contextlib import contextmanager
from pathlib import Path

HERE = Path(__file__).parent
DAY_MS = 86_400_000
NEVER_EXPIRE = {
    "log.retention.ms": -1,
    "offsets.retention.minutes": 10**8,
    "producer.id.expiration.check.interval.ms": 10**9,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 10**9,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 10**9,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
}
"""Node configs under which the age of an archive makes no difference."""


def pack(directory, name):
    """Write the archive `name` from everything in `directory`."""

    def anonymous(member):
        member.uid = member.gid = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(HERE / f"{name}.tar.xz", "w:xz") as archive:
        for path in sorted(directory.iterdir()):
            archive.add(path, path.name, filter=anonymous)


@contextmanager
def new_archive(name):
    """A directory to fill. It becomes the archive `name`, unless a file names this machine."""
    folder = Path("/tmp/barnabas-archive")  # the same on every machine
    folder.mkdir()
    try:
        yield folder
        private = {str(HERE.parents[1]), socket.gethostname()} - {"localhost"}
        for path in filter(Path.is_file, folder.rglob("*")):
            assert not [text for text in private if text.encode() in path.read_bytes()], path
        pack(folder, name)
    finally:
        shutil.rmtree(folder)


def extract(archive, directory):
    archive.extractall(directory, filter="data")


def unpack(name, directory, *, moved=False):
    """Extract the archive `name` into `directory`.

    A node takes extracted files for a copy from another machine. That is right if they are `moved`.
    An upgrade finds its files where they were, so otherwise each node's record of its path, its
    inode and its machine is set to the new ones, and its inode generation to "unknown".
    """
    with tarfile.open(HERE / f"{name}.tar.xz") as archive:
        extract(archive, directory)
    for file in () if moved else Path(directory).rglob("barnabas.place"):
        stored = json.loads(file.read_text())
        inode = (file.parent / "meta.properties").stat().st_ino
        stored["place"][:3] = [str(file.parent), inode, socket.gethostname()]
        file.write_text(json.dumps(stored))
        seen = file.with_name("barnabas.seen-metadata")
        if seen.exists():  # a node that is only a controller has none
            seen.write_text(json.dumps(json.loads(seen.read_text()) | {"inode_generation": 0}))


def set_age(directory, days, monkeypatch):
    """Set this process's clock to `days` after the `written_ms` of an extracted `contents.json`."""
    written_ms = json.loads((directory / "contents.json").read_text())["written_ms"]
    true_time = time.time_ns
    shift_ns = int(written_ms + days * DAY_MS) * 1_000_000 - true_time()
    monkeypatch.setattr(time, "time_ns", lambda: true_time() + shift_ns)
