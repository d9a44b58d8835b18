"""Stores the metadata log as znodes, and fences the writes of deposed controllers.

| znode                       | content                                                          |
|-----------------------------|------------------------------------------------------------------|
| /barnabas/head              | the log's end offset; the znode's version orders the appends     |
| /barnabas/snapshot          | the newest snapshot's end offset and epoch, and its parts' names |
| /barnabas/log/<base offset> | an *entry*: whole batches, or the names of a large batch's parts |
| /barnabas/parts/<offset>-…  | a *part*: up to 512 KiB of a snapshot or of a large batch        |

An append is one multi (a ZooKeeper transaction) with three operations:

1. Check that /controller_epoch still has the version that this controller's election gave it. Every
   election changes the version, so a deposed controller cannot write, even if it does not know that
   it is deposed.
2. Move the head, on condition that it has the expected version. An append that is sent again after
   a lost connection therefore cannot be applied twice.
3. Create the entry.

The success of the multi is the commit. Readers see only committed batches, and the log is never
truncated.

Parts are written first, each in its own multi. They count only once an entry or the snapshot znode
names them, so an interrupted write does no harm. A new snapshot deletes only what precedes the
previous snapshot. A reader that finds its next entry deleted loads the snapshot instead.
"""

from collections.abc import Iterable
from functools import partial
from typing import Any, Final, NamedTuple

from barnabas.records.batch import BatchHeader, crc_valid, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.image import MetadataImage, Provenance
from barnabas.server.metadata.snapshot import read_snapshot, write_snapshot
from barnabas.server.metadata_store.zookeeper import znodes
from barnabas.server.metadata_store.zookeeper.port import (
    Check,
    Create,
    Delete,
    Operation,
    Reason,
    Rejected,
    SetData,
    ZooKeeperError,
)
from barnabas.server.metadata_store.zookeeper.tree import PRIVATE, Tree
from barnabas.wire.message import Message

HEAD: Final = f"{PRIVATE}/head"
SNAPSHOT: Final = f"{PRIVATE}/snapshot"
LOG: Final = f"{PRIVATE}/log"
PARTS: Final = f"{PRIVATE}/parts"
FORMAT: Final = 1

PART_BYTES = 512 * 1024
"""The size of a part. ZooKeeper drops the connection when a request reaches 1 MiB."""
DELETES_PER_MULTI: Final = 200
_SKELETON: Final = (
    "/cluster",
    znodes.BROKER_IDS,
    znodes.TOPICS,
    znodes.TOPIC_CONFIGS,
    znodes.CONSUMERS,
    LOG,
    PARTS,
)


class Deposed(Exception):
    """Another controller has been elected."""


class Head(NamedTuple):
    """The content of the head znode: the log's end offset, with the znode's version."""

    end_offset: int
    version: int


async def read_cluster_id(tree: Tree) -> str | None:
    """The id of the cluster below the chroot, ours or Kafka's; None if there is none."""
    found = await tree.get(znodes.CLUSTER_ID)
    return None if found is None else str(znodes.decode(found.data, znodes.CLUSTER_ID).get("id"))


async def read_head(tree: Tree, *, watch: bool = False) -> Head:
    """Read the head. Raises ZooKeeperError if it is missing, damaged or from a later release."""
    found = await tree.need(HEAD, watch=watch)
    body = znodes.decode(found.data, HEAD)
    if body.get("version") != FORMAT or not isinstance(body.get("end"), int):
        raise ZooKeeperError(f"The znode {HEAD} is damaged, or was written by a later release.")
    return Head(body["end"], found.version)


async def read_entry(tree: Tree, offset: int) -> list[tuple[bytes, BatchHeader]] | None:
    """The batches of the entry that begins at `offset`; None if a snapshot has replaced it."""
    path = _entry_path(offset)
    found = await tree.get(path)
    data = None if found is None else found.data
    # This is JSON that names parts. A batch would begin with the leading zeros of its offset.
    if data is not None and data.startswith(b"{"):
        data = await _read_parts(tree, znodes.decode(data, path))
    if data is None:
        return None
    batches, size = [], 0
    try:
        for at, header in iter_batches(data):
            if header.base_offset != offset or not crc_valid(data, at, header.size):
                break
            batches.append((data[at : at + header.size], header))
            offset, size = header.next_offset, at + header.size
    except CorruptRecord:
        size = -1
    if not batches or size != len(data):
        raise tree.lost(f"{path} is damaged")
    return batches


async def read_snapshot_data(tree: Tree) -> tuple[bytes, Provenance]:
    """Read the newest snapshot's bytes and its position in the log, to pass to `image_of`.

    If a newer snapshot replaces it during the read, that one is read instead.
    """
    version = -1
    while (found := await tree.need(SNAPSHOT)).version != version:
        version, body = found.version, znodes.decode(found.data, SNAPSHOT)
        if (data := await _read_parts(tree, body)) is not None:
            return data, Provenance(body["end"] - 1, body["epoch"], -1)
    raise tree.lost("a part of the snapshot is gone")


def image_of(data: bytes, provenance: Provenance) -> MetadataImage:
    """Decode a snapshot into an image. Raises MetadataError."""
    delta = MetadataDelta(MetadataImage.empty())
    content = read_snapshot(data, delta.replay)
    return delta.apply(provenance._replace(timestamp_ms=content.last_contained_timestamp_ms))


def snapshot_of(image: MetadataImage, now_ms: int) -> bytes:
    """Serialise `image` as a snapshot; the reverse of `image_of`."""
    batches = write_snapshot(
        image.records(),
        epoch=image.provenance.epoch,
        metadata_version=image.features.version,
        last_contained_timestamp_ms=image.provenance.timestamp_ms,
        now_ms=now_ms,
    )
    return b"".join(batches)


def first_image(records: Iterable[Message], now_ms: int) -> MetadataImage:
    """Build a new cluster's first image from `records`."""
    delta = MetadataDelta(MetadataImage.empty())
    delta.replay_all(records)
    return delta.apply(Provenance(0, 0, now_ms))


async def create_cluster(tree: Tree, cluster_id: str, image: MetadataImage, unique: str) -> None:
    """Create a cluster that begins with `image`, unless another process creates one first.

    The cluster exists only once the last multi has succeeded, so an interrupted attempt can be
    repeated.
    """
    await tree.ensure(_SKELETON)
    end = image.provenance.offset + 1
    data = snapshot_of(image, tree.clock.wall_ms())
    try:
        parts = await _write_parts(tree, (), f"{end:020}-first-{unique}", data)
        await tree.multi(
            Create(znodes.CLUSTER_ID, znodes.encode({"version": "1", "id": cluster_id})),
            Create(znodes.CONTROLLER_EPOCH, b"0"),
            Create(HEAD, _head_body(end)),
            Create(SNAPSHOT, znodes.encode({"end": end, "epoch": 0, **parts})),
        )
    except Rejected as error:
        if await tree.get(znodes.CLUSTER_ID) is None:
            raise ZooKeeperError(
                f"{tree.settings.address} holds the remains of another cluster. Choose a new chroot."
            ) from error


class LogWriter:
    """Writes the log and its snapshots for the controller of one epoch.

    Every write includes the `fence` check, and raises `Deposed` once another controller is elected.

    After a lost connection the same request is sent again. The epoch has no other writer, so a
    conflict in any operation but the fence means that the first attempt was stored.
    """

    def __init__(self, tree: Tree, epoch: int, epoch_version: int, head: Head) -> None:
        self.epoch = epoch
        self.fence = Check(znodes.CONTROLLER_EPOCH, epoch_version)
        self._tree = tree
        self._head = head

    async def append(self, data: bytes, end_offset: int) -> None:
        """Commit batches that begin at the head and end at `end_offset`."""
        tree, (base, version) = self._tree, self._head
        if len(data) > PART_BYTES:
            data = znodes.encode(await self._write_parts(f"{base:020}-batch-{self.epoch}", data))
        try:
            await self._write(
                SetData(HEAD, _head_body(end_offset), version), Create(_entry_path(base), data)
            )
        except Rejected:
            # The first attempt was probably stored, and its response lost. The head shows whether
            # it was.
            await tree.retry(tree.client.sync)
            if await tree.retry(partial(read_head, tree)) != (end_offset, version + 1):
                # Send only the check of /controller_epoch. It raises `Deposed` if a new controller
                # has been elected, which would explain why the head has moved.
                await self._write()
                raise tree.lost(f"{HEAD} was changed by somebody else") from None
        self._head = Head(end_offset, version + 1)

    async def entries_since_snapshot(self) -> int:
        """The number of entries after the newest snapshot, which a starting broker has to read."""
        first = f"{await self._snapshot_end():020}"
        names = await self._tree.retry(partial(self._tree.children, LOG))
        return sum(name >= first for name in names)

    async def write_snapshot(self, data: bytes, provenance: Provenance) -> None:
        """Store a snapshot, and delete the entries and parts that precede the previous snapshot."""
        tree, end = self._tree, provenance.offset + 1
        previous = f"{await self._snapshot_end():020}"
        parts = await self._write_parts(f"{end:020}-snapshot-{self.epoch}", data)
        body = znodes.encode({"end": end, "epoch": provenance.epoch, **parts})
        await self._write(SetData(SNAPSHOT, body))
        for parent in (LOG, PARTS):
            names = await tree.retry(partial(tree.children, parent))
            old = [Delete(f"{parent}/{name}") for name in names if name < previous]
            for at in range(0, len(old), DELETES_PER_MULTI):
                try:
                    await self._write(*old[at : at + DELETES_PER_MULTI])
                except Rejected:
                    continue  # an attempt whose response was lost has deleted them already

    async def _snapshot_end(self) -> int:
        found = await self._tree.retry(partial(self._tree.need, SNAPSHOT))
        return int(znodes.decode(found.data, SNAPSHOT)["end"])

    async def _write_parts(self, name: str, data: bytes) -> dict[str, object]:
        try:
            return await self._tree.retry(
                lambda: _write_parts(self._tree, [self.fence], name, data)
            )
        except Rejected as error:
            raise (self._tree.lost(f"{PARTS} is gone") if error.index else Deposed()) from error

    async def _write(self, *operations: Operation) -> None:
        try:
            await self._tree.retry(lambda: self._tree.multi(self.fence, *operations))
        except Rejected as error:
            if error.index == 0:
                raise Deposed from error
            raise


async def _write_parts(
    tree: Tree, fence: Iterable[Check], name: str, data: bytes
) -> dict[str, object]:
    starts = range(0, len(data), PART_BYTES)
    for number, at in enumerate(starts):
        try:
            await tree.multi(*fence, Create(f"{PARTS}/{name}-{number}", data[at : at + PART_BYTES]))
        except Rejected as error:
            if error.reason is not Reason.EXISTS:
                raise
    return {"name": name, "parts": len(starts)}


async def _read_parts(tree: Tree, body: dict[str, Any]) -> bytes | None:
    pieces = []
    for number in range(body["parts"]):
        found = await tree.get(f"{PARTS}/{body['name']}-{number}")
        if found is None:
            return None
        pieces.append(found.data)
    return b"".join(pieces)


def _entry_path(offset: int) -> str:
    return f"{LOG}/{offset:020}"


def _head_body(end_offset: int) -> bytes:
    return znodes.encode({"version": FORMAT, "end": end_offset})
