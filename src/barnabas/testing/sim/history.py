"""The record of the operations on a simulated disk, which `crashes.py` replays to try crashes."""

from typing import NamedTuple, TypeAlias

from barnabas.testing.sim.disk_model import DirNode, DiskModel, FileNode, FileOp, NameOp


class FileChanged(NamedTuple):
    """A write to a file, or a truncation of it."""

    node: int
    op: FileOp


class FileSynced(NamedTuple):
    """A successful fdatasync of one file."""

    node: int


class FileDropped(NamedTuple):
    """A failed sync or writeback. Nothing stays pending, and the device holds `durable`."""

    node: int
    durable: bytes


class NodeMade(NamedTuple):
    """A file or directory was created. The next event, a `NamesChanged`, gives it its name."""

    node: int
    is_dir: bool


class NamesChanged(NamedTuple):
    """A create, rename, unlink, mkdir or rmdir."""

    op: NameOp


class DirSynced(NamedTuple):
    """An fsync of one directory."""

    node: int


class Mark(NamedTuple):
    """A promise that the code under test made at this point, such as an acknowledgement."""

    label: object


Event: TypeAlias = (
    FileChanged | FileSynced | FileDropped | NodeMade | NamesChanged | DirSynced | Mark
)


class History:
    """The `events` on a disk, in order. `base` is the state of the disk before the first one."""

    __slots__ = ("base", "events")

    def __init__(self, base: DiskModel) -> None:
        self.base = base
        self.events: list[Event] = []

    def mark(self, label: object) -> None:
        """Record a promise. Every crash image from after this point has `label` in its `marks`."""
        self.events.append(Mark(label))


def replay(model: DiskModel, event: Event) -> None:
    """Carry out `event` on `model`."""
    match event:
        case FileChanged(node, op):
            if (file := model.files.get(node)) is not None:  # a deleted file may still be written
                file.apply(op)
        case FileSynced(node):
            if (file := model.files.get(node)) is not None:
                file.sync()
        case FileDropped(node, durable):
            if (file := model.files.get(node)) is not None:
                file.drop_pending(durable)
        case NodeMade(node, is_dir):
            if is_dir:
                model.dirs[node] = DirNode()
            else:
                model.files[node] = FileNode()
            model.next_node = node + 1
        case NamesChanged(names):
            model.change_names(names)
        case DirSynced(node):
            model.sync_dir(node)
        case Mark():
            pass
