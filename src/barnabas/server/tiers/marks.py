"""`Marks`: ties an object store to one cluster, and to one history of that cluster.

Each broker keeps a *mark* in the store: an object with its position in the metadata log (`Seen`).
The broker also records that position on its disks. A cluster begins a new *history* when it is
rolled back to older metadata. Comparing the marks with the metadata detects two problems:

- **The wrong store.** A store that should have marks and has none is a different location, such as
  a folder that is not mounted. Nothing is written to it.
- **A rollback.** Marks that are ahead of the metadata show that the cluster was rolled back. The
  new history then continues with leader epochs above those in the marks. A segment is valid only in
  its own epoch (`layout.py`), so the segments of the abandoned history are not served, and do not
  conflict with new uploads.

A disk snapshot that is started while the original cluster is stopped looks exactly like a rollback.
In that case both clusters need the older objects. So a rollback is recorded in the store as a
*fork*, and neither history deletes anything until the operator lets one of them *adopt* the store
(`barnabas adopt store`).
"""

import asyncio
from binascii import crc32
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import Final

import msgspec

from barnabas.ports import ObjectInfo, ObjectStore
from barnabas.server.context import NodeContext
from barnabas.server.controller.seen_metadata import rollback
from barnabas.server.metadata.controller.restored import TIERS_ONLY, Floors, is_tiered
from barnabas.server.metadata.features import REPORTS_LOG_ENDS
from barnabas.server.storage.ownership import Ownership
from barnabas.server.tiers import layout
from barnabas.server.tiers.lanes import Lanes
from barnabas.telemetry import get_logger
from barnabas.wire.lineage import Seen

logger = get_logger("barnabas.server")

START_WAIT_S: Final = 3
MAX_MARK_BYTES: Final = 4096
#: Leader epochs skip ahead by a further random amount below this. Two histories that cannot see
#: each other then get different epochs too.
RANDOM_EPOCHS: Final = 10_000
#: The names of two empty objects in the folder of the marks, which record a fork and an adoption.
FORKED: Final = "forked"
ADOPTED: Final = "adopted"

BORROWED: Final = "this node is a copy, and the store may be its original's"
UNMARKED: Final = "it has no mark of this cluster, so it is another place or is not mounted"
ADOPT: Final = "; to use it anyway, run `barnabas adopt store --data {}` and restart the node"
NOT_SHARED: Final = "most brokers have left no mark there. barnabas.remote.url must be the same place on all brokers"


class StoreNotOwned(OSError):
    """The store is not known to belong to this cluster, so nothing is written or deleted there."""


class Marks:
    """Checks that the store belongs to this cluster, and keeps this broker's mark up to date.

    Invariant: this broker's mark covers every leader epoch in which it has written to the store.

    `seen` returns the broker's current position in the metadata log. `relies` says whether any of
    its records exist only in a store.
    """

    def __init__(
        self,
        node: NodeContext,
        store: ObjectStore,
        lanes: Lanes,
        ownership: Ownership,
        seen: Callable[[], Seen],
        relies: Callable[[], bool],
    ) -> None:
        self._node = node
        self._store = store
        self._ownership = ownership
        self._seen = seen
        self._relies = relies
        self._lanes = lanes
        self._lock = asyncio.Lock()
        self._written: Seen | None = None
        self._brokers: set[int] = set()
        self._recognised = False
        self._former = Seen()
        self._departed = self._fork_unwritten = False
        #: Whether another history of this cluster may need the objects.
        self.forked = False
        #: When the store was last adopted, by the store's clock, or -1.
        self.adopted_ms = -1
        #: Why the last check refused the store; empty if it did not.
        self.refusal = ""

    @property
    def ours(self) -> bool:
        """Whether the last `check` recognised the store as this cluster's."""
        return self._recognised and not self.refusal

    async def floors(self, found: Floors | None, former: Seen) -> Floors | None:
        """At startup, work out the leader epochs and producer ids that the controller must skip.

        The argument `found` has the values to skip according to the disks, and `former` is the
        position in the metadata log that the disks had recorded. The store's marks can raise those
        values, or reveal a rollback that the disks did not show. Returns None if nothing has to be
        skipped.
        """
        node, marks, self._former = self._node, {}, former
        with suppress(OSError, ValueError, msgspec.DecodeError):  # TimeoutError is an OSError
            async with asyncio.timeout(START_WAIT_S):
                marks = await self._lanes.run(self._read_marks)
        self._brokers = set(marks)
        ahead = {b: why for b, seen in marks.items() if (why := rollback(seen, b, node.metadata))}
        if node.node_id in ahead and not self._borrowed:
            logger.warning(
                "the metadata is older than %s: %s. A new history begins, which does not serve what "
                "was tiered since",
                self._store.url,
                ahead[node.node_id],
            )
            found, self._departed = found or Floors(-1, -1), True
            with suppress(OSError):  # if this fails, the first `check` records the fork
                async with asyncio.timeout(START_WAIT_S):
                    await self.note_fork()
        # Another broker's mark may be ahead just because that broker is running, so it proves no
        # rollback. But a rollback is ruled out only if no mark is ahead.
        certain = node.node_id in marks and not ahead and not self._borrowed
        if found is None and (certain or not self._has_topics):
            return None
        known: list[Seen | Floors] = [*marks.values(), found or Floors(-1, -1)]
        topics = node.image.topics.by_id.values()
        epoch = max(
            *(each.leader_epoch for each in known),
            *(each.leader_epoch for topic in topics for each in topic.partitions.values()),
            0,
        )
        producer_id = TIERS_ONLY if found is None else found.next_producer_id
        if found is not None:
            producer_id = max([producer_id, *(marks[b].next_producer_id for b in ahead)])
        return Floors(producer_id, epoch + node.ports.random.below(RANDOM_EPOCHS))

    async def note_fork(self) -> None:
        """Record that another history has written to the store, which stops all deletions.

        Raises `OSError`.
        """
        async with self._lock:
            self.forked = self._fork_unwritten = True
            if not self._departed:
                self._departed = True
                self._ownership.depart(self._former.time_ms)
                await self._ownership.save()
            await self._write_fork()

    async def _write_fork(self) -> None:
        await self._lanes.run(partial(self._store.put, self._key(FORKED), []))
        self._fork_unwritten = False

    async def _adopt(self) -> None:
        store = self._store
        await self._lanes.run(partial(store.put, self._key(ADOPTED), []))
        await self._lanes.run(partial(store.delete, self._key(FORKED)))
        self.adopted_ms = (
            await self._lanes.run(partial(store.head, self._key(ADOPTED)))
        ).modified_ms
        self.forked = self._fork_unwritten = False

    def _key(self, name: object) -> str:
        return f"{layout.marks_folder(self._node.cluster_id)}/{name}"

    async def check(self) -> None:
        """Check that the store is this cluster's, and update this broker's mark in it.

        Raises `StoreNotOwned` and `OSError`.
        """
        async with self._lock:
            ownership, node = self._ownership, self._node
            known = await self._recognise()
            why = BORROWED if self._borrowed else "" if known else UNMARKED
            self.refusal = why and why + ADOPT.format(quote(ownership.path))
            if why:
                raise StoreNotOwned(self.refusal)
            ownership.owned = ownership.owned._replace(borrowed=False)
            if ownership.owned.takes_store:
                await self._adopt()
            elif self._fork_unwritten:
                await self._write_fork()
            if (seen := self._seen()) != self._written or node.node_id not in self._brokers:
                body = msgspec.json.encode(seen._asdict())
                key = self._key(node.node_id)
                await self._lanes.run(
                    partial(self._store.put, key, [b"%08x\n" % crc32(body), body])
                )
                self._written = seen
            # Remember the store's URL only after a listing has shown a mark in it.
            if self._brokers:
                owned = ownership.owned
                ownership.owned = owned._replace(store=self._store.url, takes_store=False)
            await ownership.save()
            self._recognised = True

    async def check_shared(self) -> None:
        """Run `check`, and make sure that at least half of the running brokers use this same store.

        This is required before local segments are deleted.
        """
        await self.check()
        node = self._node
        brokers = node.image.cluster.brokers.values()
        running = {each.id for each in brokers if each.active and REPORTS_LOG_ENDS in each.features}
        if 2 * len(running & {node.node_id, *self._brokers}) < len(running):
            raise StoreNotOwned(NOT_SHARED)

    @property
    def _borrowed(self) -> bool:
        """Whether this node is a copy of another, and the store may be the original's.

        A different URL does not rule that out. If the store has the original's mark, the URL may be
        another name for the same store.
        """
        owned = self._ownership.owned
        marked = self._node.config.first_broker_id in self._brokers
        return owned.borrowed and (marked or owned.store == self._store.url)

    @property
    def _has_topics(self) -> bool:
        image = self._node.image
        return any(is_tiered(image, name) for name in image.topics.by_name)

    async def _recognise(self) -> bool:
        """List the marks, and return whether the store is this cluster's or may become so."""
        owned, store = self._ownership.owned, self._store
        listed = await self._lanes.run(self._list)
        self._brokers = {int(name) for name in listed if name.isdecimal()}
        if ADOPTED in listed:
            self.adopted_ms = listed[ADOPTED].modified_ms
        self.forked |= FORKED in listed
        if self.forked and FORKED not in listed and not self._fork_unwritten:
            # A listing may miss an object, so check directly that the fork's object is gone.
            try:
                await self._lanes.run(partial(store.head, self._key(FORKED)))
            except FileNotFoundError:
                self.forked = False
        if self._brokers or owned.takes_store:
            return True
        if owned.store:
            return owned.store != store.url and not self._has_topics
        # Release 0.2 wrote no marks, so its store is recognised by its `TopicMarker` objects
        # (`layout.py`).
        folder = layout.markers_folder(self._node.cluster_id)
        return not self._relies() or await self._lanes.run(lambda: any(store.list(folder)))

    def _list(self) -> dict[str, ObjectInfo]:
        found = self._store.list(layout.marks_folder(self._node.cluster_id))
        return {each.key.rpartition("/")[2]: each for each in found}

    def _read_marks(self) -> dict[int, Seen]:
        marks = {}
        for name in filter(str.isdecimal, self._list()):
            broker_id, key = int(name), self._key(name)
            checksum, _, body = self._store.get(key, 0, MAX_MARK_BYTES).partition(b"\n")
            if int(checksum, 16) != crc32(body):
                raise ValueError(f"{key} is damaged")
            stored = msgspec.json.decode(body)
            marks[broker_id] = Seen(**{k: v for k, v in stored.items() if k in Seen._fields})
        return marks
