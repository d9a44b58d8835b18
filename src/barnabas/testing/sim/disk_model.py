"""The state of a simulated disk: what readers see, and what would survive a power loss.

Every change is visible immediately, as it is in a page cache. It is *pending* until a sync makes it
*durable*. The contents of files and the names in directories are tracked separately:

|          | visible           | durable            | pending            | made durable by      |
|----------|-------------------|--------------------|--------------------|----------------------|
| contents | `FileNode.data`   | `FileNode.durable` | `FileNode.pending` | `FileNode.sync`      |
| names    | `DirNode.entries` | `DirNode.durable`  | `DiskModel.names`  | `DiskModel.sync_dir` |

Files and directories are *nodes*, which are identified by numbers, like inodes.

The model promises only what POSIX does. That is less than any one file system promises, so code
cannot pass by relying on a particular one.

- Syncing a file makes its bytes and length durable, but not its name.
- Syncing a directory makes the changes to its entries durable, but not the files' bytes.
- A rename is atomic. It becomes durable when the directory that holds the new name is synced.
- A pending operation may or may not survive a power loss, independently of all others.
  `crash_choice.py` decides, and `DiskModel.image` builds the resulting disk.
- Modification times always survive.

A file's visible bytes normally equal its durable bytes with the pending operations applied. The
exception is a failed sync (`FileNode.drop_pending`). After one, readers see bytes that are neither
durable nor pending, until `FileNode.evict` or a power loss.
"""

import errno
import os
from collections.abc import Iterable
from typing import NamedTuple, TypeAlias

ROOT = 0
"""The node number of the root directory."""

MAX_PENDING_OPS = 1024
"""The most pending operations for one file.

Beyond that the oldest becomes durable, as if the kernel had written it back.
"""


class Write(NamedTuple):
    """An operation that writes `data` at `position`."""

    position: int
    data: bytes


class Cut(NamedTuple):
    """An operation that shortens a file to `size`, or extends it with zeros."""

    size: int


FileOp: TypeAlias = Write | Cut


class NameChange(NamedTuple):
    """A change to one directory entry.

    If `present`, `name` is set to `node`. Otherwise `name` is removed, provided that it still
    refers to `node`.
    """

    directory: int
    name: str
    node: int
    present: bool


class NameOp(NamedTuple):
    """Changes to directory entries that happen atomically, such as the two halves of a rename.

    They become durable when the directory `home` is synced.
    """

    home: int
    changes: tuple[NameChange, ...]


class FileNode:
    """A file. `data` is what a reader sees, and `durable` is what has certainly reached the device.

    In a copy or a crash image, both may be shared, immutable `bytes` until the first write.
    """

    __slots__ = ("data", "durable", "modified_ms", "pending")

    def __init__(self, content: bytes = b"", modified_ms: int = 0) -> None:
        self.data: bytes | bytearray = content
        self.durable: bytes | bytearray = content
        self.pending: list[FileOp] = []
        self.modified_ms = modified_ms

    def apply(self, op: FileOp) -> None:
        """Carry out `op` in the page cache."""
        if type(self.data) is not bytearray:
            self.data = bytearray(self.data)
        apply_op(self.data, op)
        self.pending.append(op)
        if len(self.pending) > MAX_PENDING_OPS:
            self._harden(self.pending.pop(0))

    def sync(self) -> None:
        """Make all pending operations durable."""
        for op in self.pending:
            self._harden(op)
        self.pending.clear()

    def copy(self) -> FileNode:
        """Return an independent copy. The two files share their bytes until one is written."""
        node = FileNode.__new__(FileNode)
        node.data = self.data = bytes(self.data)
        node.durable = self.durable = bytes(self.durable)
        node.pending = self.pending.copy()
        node.modified_ms = self.modified_ms
        return node

    def drop_pending(self, survivors: bytes) -> None:
        """Simulate a failed sync, which leaves `survivors` as the durable bytes.

        The pending operations are forgotten, but readers still see the cached `data`.
        """
        self.durable = survivors
        self.pending.clear()

    def evict(self) -> None:
        """Drop the clean pages, so that readers see only durable bytes and pending operations."""
        data = bytearray(self.durable)
        for op in self.pending:
            apply_op(data, op)
        self.data = data

    def _harden(self, op: FileOp) -> None:
        if type(self.durable) is not bytearray:
            self.durable = bytearray(self.durable)
        apply_op(self.durable, op)


class DirNode:
    """A directory, which maps names to node numbers.

    `entries` is what a reader sees, and `durable` is what has certainly reached the device.
    """

    __slots__ = ("durable", "entries", "modified_ms")

    def __init__(self, entries: dict[str, int] | None = None) -> None:
        self.entries: dict[str, int] = {} if entries is None else entries
        self.durable: dict[str, int] = self.entries.copy()
        self.modified_ms = 0


def apply_op(content: bytearray, op: FileOp) -> None:
    """Apply a write or a truncation to `content`."""
    if isinstance(op, Write):
        position, data = op
        if position > len(content):
            content.extend(bytes(position - len(content)))
        content[position : position + len(data)] = data
    elif op.size < len(content):
        del content[op.size :]
    else:
        content.extend(bytes(op.size - len(content)))


class DiskModel:
    """All files and directories of one volume."""

    __slots__ = ("dirs", "files", "names", "next_node")

    def __init__(self) -> None:
        self.files: dict[int, FileNode] = {}
        self.dirs: dict[int, DirNode] = {ROOT: DirNode()}
        self.names: list[NameOp] = []
        """Changes of names that are not durable yet, oldest first."""
        self.next_node = 1

    # -- looking up -------------------------------------------------------------------------

    def find(self, path: str) -> int | None:
        """Return the node number of `path`, or None if it does not exist.

        Raises `NotADirectoryError` if one of its parents is a file.
        """
        node = ROOT
        for part in parts_of(path):
            directory = self.dirs.get(node)
            if directory is None:
                raise failure(errno.ENOTDIR, path)
            found = directory.entries.get(part)
            if found is None:
                return None
            node = found
        return node

    def find_parent(self, path: str) -> tuple[int, str]:
        """Return the node number of the parent directory of `path`, and the last name in `path`.

        Raises `FileNotFoundError` or `NotADirectoryError` if the parent is not a directory.
        """
        parts = parts_of(path)
        if not parts:
            raise failure(errno.EBUSY, path)
        parent = self.find("/" + "/".join(parts[:-1]))
        if parent is None:
            raise failure(errno.ENOENT, path)
        if parent not in self.dirs:
            raise failure(errno.ENOTDIR, path)
        return parent, parts[-1]

    def used_bytes(self) -> int:
        """Return the total length of all files that have a name."""
        numbers = {n for directory in self.dirs.values() for n in directory.entries.values()}
        return sum(len(file.data) for number, file in self.files.items() if number in numbers)

    # -- changing ---------------------------------------------------------------------------

    def new_file(self, directory: int, name: str, now_ms: int) -> int:
        """Create an empty file in `directory`, and return its node number."""
        number = self._take_number()
        self.files[number] = FileNode(modified_ms=now_ms)
        self.change_names(NameOp(directory, (NameChange(directory, name, number, True),)))
        return number

    def new_dir(self, directory: int, name: str) -> int:
        """Create an empty directory in `directory`, and return its node number."""
        number = self._take_number()
        self.dirs[number] = DirNode()
        self.change_names(NameOp(directory, (NameChange(directory, name, number, True),)))
        return number

    def change_names(self, op: NameOp) -> None:
        """Make `op` visible. It stays pending until its `home` directory is synced."""
        for change in op.changes:
            apply_change(self.dirs[change.directory].entries, change)
        self.names.append(op)

    def sync_dir(self, number: int) -> None:
        """Make durable all pending changes of names whose `home` is the directory `number`."""
        hardened = [op for op in self.names if op.home == number]
        if not hardened:
            return
        for op in hardened:
            for change in op.changes:
                apply_change(self.dirs[change.directory].durable, change)
        self.names = [op for op in self.names if op.home != number]
        if any(not change.present for op in hardened for change in op.changes):
            self._forget_nameless()

    # -- copies -----------------------------------------------------------------------------

    def copy(self) -> DiskModel:
        """An independent model in the same state, pending operations included."""
        model = DiskModel()
        model.files = {number: file.copy() for number, file in self.files.items()}
        model.dirs = {}
        for number, directory in self.dirs.items():
            twin = model.dirs[number] = DirNode(directory.entries.copy())
            twin.durable = directory.durable.copy()
        model.names = self.names.copy()
        model.next_node = self.next_node
        return model

    def image(self, contents: dict[int, bytes], names: Iterable[NameOp]) -> DiskModel:
        """Build the disk that a power loss leaves. It has no pending operations.

        `contents` gives the bytes of the files that had pending operations. `names` gives the
        pending changes of names that survived, in order. Everything else comes from the durable
        state.
        """
        model = DiskModel()
        model.next_node = self.next_node
        for number, file in self.files.items():
            content = contents.get(number)
            if content is None:
                content = self._frozen(file)
            model.files[number] = FileNode(content, file.modified_ms)
        entries = {number: directory.durable.copy() for number, directory in self.dirs.items()}
        for op in names:
            for change in op.changes:
                apply_change(entries[change.directory], change)
        model.dirs = {number: DirNode(names) for number, names in entries.items()}
        return model

    def _forget_nameless(self) -> None:
        """Drop the nodes that have no name, and could not get one back through a power loss."""
        named = {ROOT}
        for directory in self.dirs.values():
            named.update(directory.entries.values(), directory.durable.values())
        named.update(change.node for op in self.names for change in op.changes)
        named.update(change.directory for op in self.names for change in op.changes)
        self.files = {number: node for number, node in self.files.items() if number in named}
        self.dirs = {number: node for number, node in self.dirs.items() if number in named}

    @staticmethod
    def _frozen(file: FileNode) -> bytes:
        if type(file.durable) is not bytes:
            file.durable = bytes(file.durable)
        return file.durable

    def _take_number(self) -> int:
        number = self.next_node
        self.next_node += 1
        return number


def apply_change(entries: dict[str, int], change: NameChange) -> None:
    """Apply `change` to a directory's entries. A removal spares a newer node with the same name."""
    if change.present:
        entries[change.name] = change.node
    elif entries.get(change.name) == change.node:
        del entries[change.name]


def parts_of(path: str) -> list[str]:
    """Split an absolute path into its names. Raises `ValueError` if it is relative or has `..`."""
    if not path.startswith("/"):
        raise ValueError(f"not an absolute path: {path!r}")
    parts = [part for part in path.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise ValueError(f"'..' in a path: {path!r}")
    return parts


def failure(number: int, path: str) -> OSError:
    """Build the `OSError`, of the matching subclass, for the errno `number`."""
    return OSError(number, os.strerror(number), path)
