"""Durable renames of partition directories. Waiting renames share one sync."""

import errno
from collections.abc import Callable

from barnabas.ports import Disk, Executor
from barnabas.server.log import names

Renamed = Callable[[BaseException | None], None]


def rename_folder(disk: Disk, path: str, target: str) -> None:
    """Rename a partition's directory. Durable once its parent is synced. Blocks. Raises `OSError`.

    Overlayfs cannot rename a directory that comes from a container's image, so its files are then
    moved one by one. If the partition is being deleted, the files are removed instead, because
    overlayfs would copy each file that is moved.

    `partition.metadata` goes last. After a crash the remaining files then still have their topic
    id, and the next start decides about them as it would about the whole partition.
    """
    try:
        disk.rename(path, target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        disk.make_dirs(target)
        disk.sync_dir(target.rpartition("/")[0])
        for name in sorted(disk.list_dir(path), key=lambda each: each == names.PARTITION_METADATA):
            if name == names.PARTITION_METADATA:
                disk.sync_dir(target)
                disk.sync_dir(path)
            if disk.is_dir(inner := f"{path}/{name}"):
                rename_folder(disk, inner, f"{target}/{name}")
            elif target.endswith(names.DELETE_DIR):
                disk.unlink(inner)
            else:
                disk.rename(inner, f"{target}/{name}")
        disk.sync_dir(target)
        disk.remove_tree(path)


class Renames:
    """Renames partition directories on the executor, one job at a time for each log directory."""

    def __init__(self, disk: Disk, executor: Executor) -> None:
        self._disk = disk
        self._executor = executor
        self._waiting: dict[str, list[tuple[str, str, Renamed]]] = {}
        """The queued renames of each log directory. It has an entry while a job is running."""

    def add(self, home: str, path: str, target: str, done: Renamed) -> None:
        """Rename `path` to `target` in the log directory `home`.

        Calls `done` once the rename is durable or has failed.
        """
        running = home in self._waiting
        self._waiting.setdefault(home, []).append((path, target, done))
        if not running:
            self._begin(home)

    def _begin(self, home: str) -> None:
        some, self._waiting[home] = self._waiting[home], []

        def job() -> None:
            for path, target, _ in some:
                rename_folder(self._disk, path, target)
            self._disk.sync_dir(home)

        def ended(_: None, error: BaseException | None) -> None:
            if error is None and self._waiting[home]:
                self._begin(home)
            else:  # a failed sync is not retried: all waiting renames fail
                some.extend(self._waiting.pop(home))
            for _path, _target, done in some:
                done(error)

        self._executor.submit(job, ended)
