"""`SimDisk`: a `ports.Disk` in memory, with faults, latency and crashes.

`disk_model.py` holds the data, and tracks which changes are *pending* (not yet durable). This
module adds the system calls. Each operation may hit a crash point, takes virtual time, may fail
(see `disk_faults.py`), and is recorded if a history is being kept.

The disk is either running or dead (`_dead`). It dies when it reaches the crash point set by
`crash_at`, and operations then raise `SimulatedCrash`. Any of these calls restarts it, whether it
is dead or not:

| call            | imitates             | pending changes                               |
|-----------------|----------------------|-----------------------------------------------|
| `kill`          | `kill -9`            | stay pending, since the page cache survives   |
| `power_loss`    | a power cut          | are lost, applied, torn or zeroed at random   |
| `lose_unsynced` | the worst power cut  | are all lost                                  |
| `restore`       | a return to the past | are those of the snapshot                     |

A restart increases `generation`, which invalidates every open file. It also releases all locks,
clears the crash point and ends the history.

A failed sync behaves as on Linux. The file's dirty pages are marked clean, although only a random
part of them reached the disk. Readers still see the data, even after `kill`, and no later sync
writes it. The loss shows only after `evict` or a power loss. This catches code that retries a
failed sync and trusts the result.

Operations return immediately. Each adds its duration to `elapsed_us`, and `SimExecutor` delays the
job's result by that much.
"""

import errno
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random
from typing import NoReturn, cast

from barnabas.ports import File
from barnabas.testing.sim.crash_choice import random_content, random_image
from barnabas.testing.sim.disk_faults import NEEDED_BY, DiskFaults, SimulatedCrash
from barnabas.testing.sim.disk_model import (
    Cut,
    DirNode,
    DiskModel,
    FileNode,
    NameChange,
    NameOp,
    Write,
    failure,
)
from barnabas.testing.sim.file import SimFile
from barnabas.testing.sim.history import (
    DirSynced,
    Event,
    FileChanged,
    FileDropped,
    FileSynced,
    History,
    NamesChanged,
    NodeMade,
)

LATENCY_US = {"sync": 800, "sync_dir": 800, "read": 20, "write": 20}
"""The usual duration of each kind of operation. Other kinds take `OTHER_LATENCY_US`."""
OTHER_LATENCY_US = 50
LONGEST_STALL_US = 15_000_000
"""The longest that the stalled syncs of one executor job can take in total."""
BLOCK_BYTES = 512
"""The size of a file system block.

When a fault keeps files from growing, a write can still fill the file's last block. The write may
therefore be partly done when it fails.
"""
UNLIMITED_BYTES = 1 << 40
"""The size that `usage` reports for a disk without a `capacity`."""


class SimDisk:
    """One simulated volume.

    `random` makes all random choices, and `now_ms` gives the modification times of files.

    `op_count` numbers the changing operations from 1. These are create, write, truncate, sync,
    rename, unlink, mkdir and sync_dir. `crash_at(n)` makes the n-th raise `SimulatedCrash`, and
    later operations too, until `power_loss` or `kill` is called.

    With `windows_rules`, the disk refuses to rename, replace or delete an open file, and to rename
    a directory that contains one. Those are the strictest rules that Microsoft documents.
    """

    flushes_drive = False
    reserved_names: frozenset[str] = frozenset()

    def __init__(
        self,
        random: Random | None = None,
        *,
        now_ms: Callable[[], int] = lambda: 0,
        capacity: int | None = None,
        model: DiskModel | None = None,
    ) -> None:
        self.random = Random(0) if random is None else random
        self.now_ms = now_ms
        self.capacity = capacity
        self.model = DiskModel() if model is None else model
        self.faults = DiskFaults()
        self.op_count = 0
        self.elapsed_us = 0
        """The time that the operations would have taken. The executor resets it for each job."""
        self.generation = 0
        """Increases at every restart. Files that were opened in an earlier generation are unusable.
        """
        self.observer: Callable[[str, str], None] | None = None
        """Called with (kind, path) of every operation, for the trace."""
        self.on_dead: Callable[[], None] = lambda: None
        """Called when a crash point is reached."""
        self.windows_rules = False
        self.handles: Counter[int] = Counter()
        """The number of open handles of each file, by node number."""
        self._locked: dict[int, object] = {}
        self._unreported: set[int] = set()
        self._dead = False
        self._crash_before: int | None = None
        self._crash_after: int | None = None
        self._history: History | None = None
        self._busy_us = 0

    # -- ports.Disk -------------------------------------------------------------------------

    def open(self, path: str, *, create: bool = False) -> SimFile:
        """Open for reading and writing; `create` makes an empty file when it is absent."""
        number = self.model.find(path)
        if number is None:
            if not create:
                raise failure(errno.ENOENT, path)
            directory, name = self.model.find_parent(path)
            self.begin("create", path)
            number = self.model.new_file(directory, name, self.now_ms())
            self._named(NodeMade(number, False))
            self.end()
        elif number in self.model.dirs:
            raise failure(errno.EISDIR, path)
        else:
            self.look("open", path)
        return SimFile(self, number, self.model.files[number], path)

    def exists(self, path: str) -> bool:
        """Whether `path` is an existing file or directory."""
        return self._find(path) is not None

    def is_dir(self, path: str) -> bool:
        """Whether `path` is a directory."""
        return self._find(path) in self.model.dirs

    def list_dir(self, path: str) -> list[str]:
        """Names in a directory, sorted."""
        if self.faults.lacks("list"):
            raise failure(self.faults.exhausted, path)
        return sorted(self.model.dirs[self._directory(path)].entries)

    def make_dirs(self, path: str) -> None:
        """Create a directory and its parents, unless they exist."""
        done = ""
        for part in path.strip("/").split("/"):
            done = f"{done}/{part}"
            number = self.model.find(done)
            if number is None:
                directory, name = self.model.find_parent(done)
                self.begin("mkdir", done)
                made = self.model.new_dir(directory, name)
                self._named(NodeMade(made, True))
                self.end()
            elif number not in self.model.dirs:
                raise failure(errno.EEXIST if done == path else errno.ENOTDIR, done)

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing `target`.

        The rename is durable only after `sync_dir` of the target's parent.
        """
        node = self._existing(source)
        source_dir, source_name = self.model.find_parent(source)
        target_dir, target_name = self.model.find_parent(target)
        replaced = self.model.find(target)
        if replaced == node:
            return
        if replaced is not None:
            self._check_replaceable(node, replaced, target)
        if node in self.model.dirs and (target + "/").startswith(source + "/"):
            raise failure(errno.EINVAL, target)
        self._check_closed(node, source)
        self._check_closed(replaced, target)
        self.begin("rename", target)
        removed = NameChange(source_dir, source_name, node, False)
        added = NameChange(target_dir, target_name, node, True)
        self._change_names(NameOp(target_dir, (removed, added)))
        self.end()

    def unlink(self, path: str) -> None:
        """Remove a file, if it exists."""
        number = self.model.find(path)
        if number is None:
            with suppress(FileNotFoundError):
                self.model.find_parent(path)  # raises ENOTDIR if the parent is a file
            return
        if number in self.model.dirs:
            raise failure(errno.EISDIR, path)
        self._check_closed(number, path)
        self._remove_name("unlink", path, number)

    def remove_tree(self, path: str) -> None:
        """Remove a directory and its contents, if it exists."""
        number = self.model.find(path)
        if number is None:
            return
        if number not in self.model.dirs:
            raise failure(errno.ENOTDIR, path)
        for name in self.list_dir(path):
            child = f"{path.rstrip('/')}/{name}"
            if self.is_dir(child):
                self.remove_tree(child)
            else:
                self.unlink(child)
        self._remove_name("unlink", path, number)

    def sync_dir(self, path: str) -> None:
        """Make the changes to a directory's entries durable. The files' contents are not synced."""
        number = self._directory(path)
        self.begin("sync_dir", path)
        self.model.sync_dir(number)
        self.record(DirSynced(number))
        self.end()

    def sync_dirs(self, paths: Sequence[str]) -> None:
        """`sync_dir` for all `paths`."""
        for path in paths:
            self.sync_dir(path)

    def sync_files(self, files: Sequence[File]) -> None:
        """Sync all `files` in a random order, and then raise the first error, if any."""
        order = list(cast(Sequence[SimFile], files))
        for file in order:
            file.check_not_failed()
        self.random.shuffle(order)
        first_error: OSError | None = None
        for file in order:
            try:
                file.sync()
            except OSError as error:
                first_error = first_error or error
        if first_error is not None:
            raise first_error

    def file_size(self, path: str) -> int:
        """Length of a file in bytes."""
        number = self._existing(path)
        return 0 if number in self.model.dirs else len(self.model.files[number].data)

    def modified_ms(self, path: str) -> int:
        """Last modification time, milliseconds since the epoch."""
        number = self._existing(path)
        return self._dated(number).modified_ms

    def set_modified_ms(self, path: str, when_ms: int) -> None:
        """Set the last modification time."""
        self._dated(self._existing(path)).modified_ms = when_ms

    def lock(self, path: str) -> Callable[[], None]:
        """Lock the file `path`, and return a function that releases the lock.

        The file is created if necessary. Raises `BlockingIOError` if the lock is already held. A
        crash releases the lock.
        """
        file = self.open(path, create=True)
        token = object()
        if self._locked.setdefault(file.node, token) is not token:
            file.close()
            raise failure(errno.EAGAIN, path)

        def release() -> None:
            file.close()
            if self._locked.get(file.node) is token:
                del self._locked[file.node]

        return release

    def file_id(self, path: str) -> tuple[int, int]:
        """Return a file's (device, inode) pair. A copy of the file has a different pair."""
        return 0, self._existing(path)

    def inode_generation(self, path: str) -> int:
        """Return 0, because this disk has no inode generations."""
        self._existing(path)
        return 0

    def changed_ns(self, path: str) -> int:
        """Return 0, because this disk keeps no ctime."""
        self._existing(path)
        return 0

    def usage(self, path: str) -> tuple[int, int]:
        """Return the total and the usable bytes of the volume."""
        self._existing(path)
        total = UNLIMITED_BYTES if self.capacity is None else self.capacity
        return (total, max(0, total - self.model.used_bytes()))

    def free_inodes(self, path: str) -> int:
        """Return 0 while inodes are exhausted, and otherwise -1, which means no limit."""
        self._existing(path)
        if self.faults.lacks("list"):
            raise failure(self.faults.exhausted, path)
        return 0 if self.faults.exhausted == errno.ENOSPC else -1

    @property
    def may_run_out(self) -> bool:
        """Whether an operation may fail for lack of a resource now."""
        faults = self.faults
        limited = self.capacity is not None or bool(faults.exhausted)
        return limited or any(rule.number in NEEDED_BY for rule in faults.rules)

    # -- crashes ----------------------------------------------------------------------------

    def crash_at(self, op: int, *, after: bool = False) -> None:
        """Crash at the `op`-th changing operation, counted from the creation of the disk.

        By default the operation has no effect. With `after` it takes effect first, but its caller
        never learns that.
        """
        self._crash_before = None if after else op
        self._crash_after = op if after else None

    def power_loss(self, image: DiskModel | None = None) -> None:
        """Simulate a power cut. Each pending operation is lost, applied, torn or zeroed at random.

        If `image` is given (see `enumerate_crashes`), the disk takes that state instead.
        """
        self.model = random_image(self.model, self.random) if image is None else image
        self._unreported.clear()
        self._restarted()

    def lose_unsynced(self) -> None:
        """Simulate the worst power cut, which loses everything that was not synced."""
        durable = {number: bytes(node.durable) for number, node in self.model.files.items()}
        self.power_loss(self.model.image(durable, ()))

    def kill(self) -> None:
        """Simulate `kill -9`. The page cache survives, but open files and locks do not."""
        self._restarted()

    def snapshot(self) -> DiskModel:
        """Return a copy of the disk's state, including the pending operations."""
        return self.model.copy()

    def restore(self, state: DiskModel) -> None:
        """Go back to a snapshot, which can be used again. Open files and locks are invalidated."""
        self.model = state.copy()
        self._unreported.clear()
        self._restarted()

    def start_history(self) -> History:
        """Start to record every change, and return the history that receives them."""
        self._history = History(self.model.copy())
        return self._history

    # -- damage -----------------------------------------------------------------------------

    def damage(self, path: str, change: Callable[[bytearray], None]) -> None:
        """Let `change` edit the bytes of a file durably, bypassing the disk's interface."""
        node = self.model.files[self._existing(path)]
        content = bytearray(node.data)
        change(content)
        node.data = content
        node.durable = bytes(content)
        node.pending.clear()

    def flip_bit(self, path: str, position: int, bit: int) -> None:
        """Invert one bit of the byte at `position` of a file, durably."""

        def flip(content: bytearray) -> None:
            content[position] ^= 1 << bit

        self.damage(path, flip)

    def evict(self) -> None:
        """Drop all clean pages from the cache, so that readers see what a failed sync has lost."""
        for node in self.model.files.values():
            node.evict()

    def fail_writeback(self, path: str) -> None:
        """Simulate the kernel's failure to write a file's dirty pages in the background.

        The pages are marked clean. Only the next sync of the file reports the error, whichever
        process makes it.
        """
        self._unreported.add(self._existing(path))
        self._lose_dirty_pages(self._existing(path))

    # -- for SimFile ------------------------------------------------------------------------

    def look(self, kind: str, path: str) -> None:
        """Begin an operation without counting it as a crash point, as for a read.

        This adds its latency, and raises `OSError` if a fault hits it.
        """
        if self._dead:
            raise SimulatedCrash
        self._spend(kind, path)
        if self.observer is not None:
            self.observer(kind, path)
        if (fault := self.faults.match(kind, path, self.random)) is not None:
            raise failure(fault.number, path)

    def begin(self, kind: str, path: str) -> None:
        """Begin a changing operation.

        Raises `SimulatedCrash` at a crash point, and `OSError` if a fault hits the operation.
        """
        self._count()
        self.look(kind, path)

    def end(self) -> None:
        """End a changing operation. Raises `SimulatedCrash` if a crash was set for just after it."""
        if self.op_count == self._crash_after:
            self._die()

    def write(self, file: SimFile, position: int, data: bytes) -> None:
        """Write `data` to the page cache.

        With a fault or a full disk, this may write only a part of `data` and then raise.
        """
        self._count()
        if self._dead:
            raise SimulatedCrash
        self._spend("write", file.path)
        if self.observer is not None:
            self.observer("write", file.path)
        node = file.content
        accepted, number = len(data), 0
        if (fault := self.faults.match("write", file.path, self.random)) is not None:
            accepted, number = min(fault.partial, accepted), fault.number
        elif self.faults.lacks("grow") and position + accepted > len(node.data):
            last_block_end = len(node.data) + -len(node.data) % BLOCK_BYTES
            if position + accepted > last_block_end:
                accepted, number = max(0, last_block_end - position), self.faults.exhausted
        elif self.capacity is not None:
            space = len(node.data) + max(0, self.capacity - self.model.used_bytes()) - position
            if space < accepted:
                accepted, number = max(0, space), errno.ENOSPC
        if accepted:
            op = Write(position, data[:accepted])
            node.apply(op)
            node.modified_ms = self.now_ms()
            self.record(FileChanged(file.node, op))
        if number:
            raise failure(number, file.path)
        self.end()

    def truncate(self, file: SimFile, size: int) -> None:
        """Shorten a file to `size`, or extend it with zeros."""
        self.begin("truncate", file.path)
        file.content.apply(Cut(size))
        file.content.modified_ms = self.now_ms()
        self.record(FileChanged(file.node, Cut(size)))
        self.end()

    def sync(self, file: SimFile) -> None:
        """Make one file durable.

        If the sync fails, the file's dirty pages are marked clean, as on Linux. Readers still see
        them, even after a `kill`, and no later sync writes them.
        """
        try:
            self.begin("sync", file.path)
        except OSError:
            self._lose_dirty_pages(file.node)
            raise
        if file.node in self._unreported:
            self._unreported.remove(file.node)
            raise failure(errno.EIO, file.path)
        self._transfer(file.content)
        file.content.sync()
        self.record(FileSynced(file.node))
        self.end()

    def record(self, event: Event) -> None:
        """Add `event` to the history, if one is being recorded."""
        if self._history is not None:
            self._history.events.append(event)

    # -- inside -----------------------------------------------------------------------------

    def _lose_dirty_pages(self, number: int) -> None:
        node = self.model.files.get(number)
        if node is None:
            return  # the file is open but deleted, so no crash can bring it back
        durable = random_content(node, self.random)
        node.drop_pending(durable)
        self.record(FileDropped(number, durable))

    def _count(self) -> None:
        if self._dead:
            raise SimulatedCrash
        self.op_count += 1
        if self.op_count == self._crash_before:
            self._die()

    def _die(self) -> NoReturn:
        self._dead = True
        self.on_dead()
        raise SimulatedCrash

    def _spend(self, kind: str, path: str) -> None:
        faults = self.faults
        spent = LATENCY_US.get(kind, OTHER_LATENCY_US)
        if faults.slow_rate > 0 and self.random.random() < faults.slow_rate:
            spent = faults.slow_us
        if faults.stall_us and kind == "sync" and not path.startswith(faults.stall_spares or ()):
            faults.stalled += 1
            spent += min(faults.stall_us, max(0, LONGEST_STALL_US - self.elapsed_us))
        self.elapsed_us += spent

    def _transfer(self, node: FileNode) -> None:
        """Spend the time that a file's dirty bytes need, behind those of earlier syncs."""
        if self.faults.bandwidth:
            nbytes = sum(len(op.data) for op in node.pending if isinstance(op, Write))
            now_us = self.now_ms() * 1000 + self.elapsed_us
            self._busy_us = max(self._busy_us, now_us) + nbytes * 1_000_000 // self.faults.bandwidth
            self.elapsed_us += self._busy_us - now_us

    def _restarted(self) -> None:
        self.generation += 1
        self._locked.clear()
        self.handles.clear()
        self._dead = False
        self._crash_before = self._crash_after = None
        self._history = None

    def _named(self, made: NodeMade) -> None:
        self.record(made)
        self.record(NamesChanged(self.model.names[-1]))

    def _change_names(self, op: NameOp) -> None:
        self.model.change_names(op)
        self.record(NamesChanged(op))

    def _remove_name(self, kind: str, path: str, number: int) -> None:
        directory, name = self.model.find_parent(path)
        self.begin(kind, path)
        self._change_names(NameOp(directory, (NameChange(directory, name, number, False),)))
        self.end()

    def _find(self, path: str) -> int | None:
        if self._dead:
            raise SimulatedCrash
        try:
            return self.model.find(path)
        except NotADirectoryError:
            return None

    def _existing(self, path: str) -> int:
        if self._dead:
            raise SimulatedCrash
        number = self.model.find(path)
        if number is None:
            raise failure(errno.ENOENT, path)
        return number

    def _dated(self, number: int) -> FileNode | DirNode:
        return self.model.files.get(number) or self.model.dirs[number]

    def _check_closed(self, number: int | None, path: str) -> None:
        if not self.windows_rules or number is None:
            return
        if self.handles[number]:
            raise failure(errno.EACCES, path)
        if number in self.model.dirs:
            for name, child in self.model.dirs[number].entries.items():
                self._check_closed(child, f"{path}/{name}")

    def _check_replaceable(self, node: int, replaced: int, target: str) -> None:
        dirs = self.model.dirs
        if replaced in dirs:
            if node not in dirs:
                raise failure(errno.EISDIR, target)
            if dirs[replaced].entries:
                raise failure(errno.ENOTEMPTY, target)
        elif node in dirs:
            raise failure(errno.ENOTDIR, target)

    def _directory(self, path: str) -> int:
        number = self._existing(path)
        if number not in self.model.dirs:
            raise failure(errno.ENOTDIR, path)
        return number
