"""The state directory of one process.

    <state.dir>/<application.id>/<slot>/.lock
                                        metadata.json     format version, process id, store shapes
                                        <task>/<store>/   RocksDB
                                        global/<store>/

A process takes the first slot (0, 1, ...) that no other has locked, so any number of them can share
one `state.dir`, and a restarted one finds its state and its identity again.
"""

import json
import re
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import count
from typing import Final
from urllib.parse import quote

from barnabas.ports import Disk, Ports
from barnabas.streams.assignor import TaskId
from barnabas.streams.errors import StorageError
from barnabas.streams.state.storage import MemoryStorage, Storage, StorageEngine
from barnabas.streams.state.store import LocalStore
from barnabas.streams.topology.errors import StreamsError, TopologyError
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.telemetry import get_logger

FORMAT_VERSION: Final = 1
GLOBAL: Final = "global"
_METADATA: Final = "metadata.json"
_log = get_logger("barnabas.streams")


class StateDirectory:
    """The slot of the state directory that this process has locked.

    `persistent` says whether a store is kept on disk if its definition does not choose.
    """

    def __init__(
        self, ports: Ports, root: str, engine: StorageEngine | None, *, persistent: bool
    ) -> None:
        """Lock the first free slot under `root`, and read its metadata. Raises `StreamsError`."""
        self.disk = ports.disk
        self._engine = engine
        self._persistent = persistent
        self.process_id = ports.random.bytes(8).hex()
        self._shapes: dict[str, list[str]] = {}
        self._deployment = ""
        self.stored_names: Mapping[str, str] = {}
        """Maps a store's generated name to the name that it had when first deployed.

        The store's directory keeps that first name.
        """
        try:
            for self.slot in count():
                self.path = f"{root}/{self.slot}"
                self.disk.make_dirs(self.path)
                try:
                    self.close = self.disk.lock(f"{self.path}/.lock")
                except BlockingIOError:
                    continue
                break
            try:
                self._read_metadata()
            except BaseException:
                self.close()
                raise
        except OSError as error:
            raise StreamsError(
                f"Cannot use the state directory {root}: {error}. Set state.dir to a writable place."
            ) from error

    def _read_metadata(self) -> None:
        path = f"{self.path}/{_METADATA}"
        if not self.disk.exists(path):
            self._write_metadata()
            return
        file = self.disk.open(path)
        try:
            found = json.loads(file.pread(file.size(), 0))
            if found["version"] != FORMAT_VERSION:
                raise ValueError(f"its format is {found['version']}, not {FORMAT_VERSION}")
            self.process_id, self._shapes = str(found["process_id"]), dict(found["stores"])
            self._deployment = str(found.get("deployment", ""))
        except (ValueError, KeyError, TypeError) as error:
            raise StreamsError(
                f"Cannot read {path}: {error}. Run the version of Barnabas that wrote it, or "
                f"delete {self.path} to restore the state from the changelogs."
            ) from error
        finally:
            file.close()

    def _write_metadata(self) -> None:
        content = {"version": FORMAT_VERSION, "process_id": self.process_id, "stores": self._shapes}
        path = f"{self.path}/{_METADATA}"
        self.disk.make_dirs(self.path)
        self.disk.unlink(f"{path}.tmp")
        file = self.disk.open(f"{path}.tmp", create=True)
        try:
            file.pwritev(
                [json.dumps(content | {"deployment": self._deployment}, indent=1).encode()], 0
            )
            file.sync()
        finally:
            file.close()
        self.disk.rename(f"{path}.tmp", path)
        self.disk.sync_dir(self.path)

    def check_shapes(self, stores: Mapping[str, tuple[str, str]]) -> None:
        """Raise `TopologyError` if a store's shape has changed while its changelog is the same.

        A *shape* is a summary of the store's storage format (`StoreSpec.fingerprint`). The argument
        `stores` maps each store's name to its shape and the topic id of its changelog.
        """
        for name, (fingerprint, topic_id) in stores.items():
            old, old_id = self._shapes.get(name, (fingerprint, topic_id))
            if old != fingerprint and old_id == topic_id:
                raise TopologyError(
                    f"Store {name!r} holds state of the shape {old!r}, but the topology now makes "
                    f"it {fingerprint!r}. To begin an empty store, give it a new name with store= "
                    "and set allow.orphaned.state=true."
                )

    def check_deployment(self, deployment: str, unlogged: Iterable[str]) -> None:
        """Raise `TopologyError` if a store without a changelog has outdated state.

        The state is outdated if the application has been reset, or restored from a backup, since
        the state was written. `deployment` is an id that changes in both cases.
        """
        stale = sorted(self._shapes.keys() & unlogged)
        if stale and deployment and self._deployment not in ("", deployment):
            raise TopologyError(
                f"The application was reset or restored, but store {stale[0]!r} has no changelog "
                f"and still holds its earlier state. Call clean_up() or delete {self.path}."
            )

    def remember(self, stores: Mapping[str, tuple[str, str]], deployment: str) -> None:
        """Save the values that `check_shapes` and `check_deployment` use at the next start."""
        shapes = self._shapes | {name: list(shape) for name, shape in stores.items()}
        if (shapes, deployment) != (self._shapes, self._deployment):
            self._shapes, self._deployment = shapes, deployment
            self._write_metadata()

    def had_changelog(self, store: str) -> bool:
        """Whether the store had a changelog at an earlier start."""
        _, topic_id = self._shapes.get(store, ["", ""])
        return bool(topic_id)

    def tasks(self) -> list[TaskId]:
        """Return the tasks that have a directory in this slot."""
        names = self.disk.list_dir(self.path)
        return [TaskId.parse(name) for name in names if re.fullmatch(r"[0-9]+_[0-9]+", name)]

    def is_persistent(self, spec: StoreSpec) -> bool:
        """Whether the store is kept on disk."""
        return self._persistent if spec.persistent is None else spec.persistent

    def open_store(self, task: str, spec: StoreSpec, *, logged: bool) -> LocalStore:
        """Open a store of a task, or of `GLOBAL`.

        If its files are damaged and it has a changelog (`logged`), it is wiped, to be restored
        later.
        """
        if not self.is_persistent(spec):
            return LocalStore(lambda _wipe: MemoryStorage())
        return LocalStore(partial(self._open_storage, self._store_path(task, spec.name), logged))

    def _store_path(self, task: str | TaskId, store: str) -> str:
        name = self.stored_names.get(store, store)
        return f"{self.path}/{task}/{quote(name, safe='').replace('.', '%2E')}"

    def move_store(self, store: str, subtopology: int) -> None:
        """Move a closed store to the tasks of a sub-topology. Raises `StreamsError`.

        Sub-topologies are numbered in the order of the program, so a deployment can renumber them.
        """
        for old in self.tasks():
            new = TaskId(subtopology, old.partition)
            source, target = self._store_path(old, store), self._store_path(new, store)
            if self.disk.exists(source) and not self.disk.exists(target):
                try:
                    self.disk.make_dirs(f"{self.path}/{new}")
                    self.disk.sync_dir(self.path)
                    self.disk.rename(source, target)
                    self.disk.sync_dir(f"{self.path}/{new}")
                except OSError as error:
                    raise StreamsError(f"Cannot move {source} to {target}: {error}") from error

    def _open_storage(self, path: str, logged: bool, wipe: bool) -> Storage:
        assert self._engine is not None
        try:
            # The directory was deleted while the process was running.
            if not self.disk.exists(f"{self.path}/{_METADATA}"):
                self._write_metadata()
            if wipe:
                _remove(self.disk, path)
            self.disk.make_dirs(path)
        except OSError as error:
            raise StorageError(f"Cannot create {path}: {error}") from error
        try:
            return self._engine(path)
        except StorageError as error:
            if not error.is_damage:
                raise error.without_damage() from error
            if wipe or not logged:
                raise StreamsError(f"Cannot open a store. {error}") from error
            _log.warning("%s. The store is deleted and restored from its changelog.", error)
            return self._open_storage(path, logged, True)

    def remove_task(self, task: TaskId) -> None:
        """Delete the files of a task whose stores are closed."""
        _remove(self.disk, f"{self.path}/{task}")


def _remove(disk: Disk, path: str) -> None:
    """Delete a directory. It is renamed first, so that a crash cannot leave half a store."""
    doomed = f"{path}.deleted"

    def finish() -> None:
        disk.sync_dir(path.rpartition("/")[0])
        disk.remove_tree(doomed)

    if disk.exists(doomed):  # The process that renamed it may have ended before its sync.
        finish()
    if disk.exists(path):
        disk.rename(path, doomed)
        finish()


def clean_up(disk: Disk, root: str) -> None:
    """Delete all local state of an application. Raises `StreamsError` while a process uses it."""
    if not disk.is_dir(root):
        return
    releases = []
    slots = [f"{root}/{name}" for name in disk.list_dir(root) if re.fullmatch(r"[0-9]+", name)]
    try:
        for slot in slots:
            releases.append(disk.lock(f"{slot}/.lock"))
        for slot in slots:
            _remove(disk, slot)
    except BlockingIOError:
        raise StreamsError(f"{root} is in use. Stop the application first.") from None
    finally:
        for release in releases:
            release()
