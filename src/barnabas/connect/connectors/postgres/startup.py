"""The first phase of a PostgreSQL capture task, which ends when publication, slot and offset exist.

The task checks everything before it changes anything, so that a bad config leaves no slot behind to
retain the log. It checks the offset against the server and the slot, the include lists against the
tables, and the privileges to read them. On a first start it then stores an offset without a
position, which records whether a snapshot is due. Only after that does it create the publication
and the slot.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.coverage import NO_ROWS
from barnabas.connect.connectors.capture.jobs import DEBEZIUMS_JOBS, Jobs, snapshot_is_due
from barnabas.connect.connectors.postgres.position import (
    Origin,
    Server,
    Slot,
    WalProgress,
    has_position,
    mismatch,
)
from barnabas.connect.connectors.postgres.replication import Replication
from barnabas.connect.connectors.postgres.review import CatalogReview
from barnabas.connect.connectors.postgres.upgrades import after_upgrade
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.records import Position

_NEW_SNAPSHOT_ADVICE: Final = (
    "To take a new snapshot, set snapshot.mode=when_needed or reset the connector's offsets."
)


class Start(NamedTuple):
    """Where a task starts."""

    origin: dict[str, Any]
    """The offset's fields that identify the server, the database and the slot."""
    progress: WalProgress
    snapshot_is_due: bool
    confirmed: int = 0
    """The slot's position."""
    exported: str | None = None
    """The name of the snapshot that a new slot has exported."""


def accept_gap(
    config: Config, context: Context, reason: str, *, snapshot_due: bool = False
) -> None:
    """Handle a gap in the log: warn if the task may start over, or raise `ConnectError`.

    It may start over if a snapshot is due anyway, with `snapshot.mode=when_needed`, or with
    `slot.drop.on.stop`.
    """
    if not (
        snapshot_due or config["snapshot.mode"] == "when_needed" or config["slot.drop.on.stop"]
    ):
        raise ConnectError(f"{reason}. {_NEW_SNAPSHOT_ADVICE}")
    context.log.warning("Starting over: %s. Rows that were deleted meanwhile get no event.", reason)


class Startup:
    """Checks and prepares the server. `store` writes an offset durably."""

    def __init__(
        self,
        config: Config,
        context: Context,
        review: CatalogReview,
        store: Callable[[Position], None],
    ) -> None:
        self._config, self._context, self._catalog = config, context, review.catalog
        self._review, self._store = review, store
        self._mode: str = config["snapshot.mode"]
        self.owns_slot = False
        """Whether the checks have passed, so that `slot.drop.on.stop` may drop the slot."""

    def without_slot(self, stored: Position) -> Start:
        """Start for `snapshot.mode=initial_only`."""
        ((system,),) = self._catalog.rows("SELECT system_identifier::text FROM pg_control_system()")
        fields = {"system_id": system, "database_oid": self._catalog.database_oid()}
        if any(stored.get(name, value) != value for name, value in fields.items()):
            raise ConnectError(
                "the stored offset is from a snapshot of another database, or from before an "
                "upgrade; reset the connector's offsets, or choose another topic.prefix"
            )
        progress = WalProgress({}, self._catalog.end_of_log(), "")
        if (slot := self._catalog.slot()) and slot.reader is None:
            self._context.log.warning(
                "snapshot.mode=initial_only does not read the slot %s. It keeps the log until it "
                "is dropped.",
                self._config["slot.name"],
            )
        if due := snapshot_is_due(stored) or not has_position(stored):
            self._review.check_tables(reading=True)
        return Start(fields, progress, due)

    def with_slot(self, stored: Position, stream: Replication, jobs: Jobs) -> Start:
        """Start for any other mode. `jobs` gets the incremental snapshots that Debezium has left."""
        catalog, review, name = self._catalog, self._review, self._config["slot.name"]
        publication = review.publication
        system, timeline, forks = stream.history()
        origin = Origin(system, timeline, catalog.database_oid(), name)
        fields, slot = origin._asdict(), self._free_slot()
        if slot is not None and not stored:
            publication.check_slot_is_ours()
        trusting = self._config["offset.mismatch.strategy"] != "trust_offset"
        server = Server(origin, catalog.end_of_log(), forks)
        due = snapshot_is_due(stored) or self._mode == "always"
        if slot is not None and not due:
            stored = after_upgrade(
                self._context, catalog, stored, origin, slot, review.layouts, trust_slot=trusting
            )
        if reason := mismatch(stored, server, slot, trust_slot=trusting):
            accept_gap(self._config, self._context, reason, snapshot_due=due)
            stored = {}
        due = (due or not has_position(stored)) and self._mode not in NO_ROWS
        review.check_tables(reading=due)
        publication.set_identities(review.describe(publication.planned()))
        if (decoder := self._config["plugin.name"]) != "pgoutput":
            self._context.log.warning(
                "plugin.name=%s is not used: pgoutput gives the same events.", decoder
            )
        if not has_position(stored):
            self._store({"snapshot": due, **fields})
        self.owns_slot = True
        if slot is not None and slot.lost:
            catalog.drop_slot()
            slot = None
        publication.ensure(streaming=slot is not None)
        exported = None
        # The slot is created after the publication, because PostgreSQL can't decode a change that
        # was made before the publication existed.
        if slot is None:
            point, exported = stream.create_slot(name)
            slot, review.layouts = Slot(point), None
        elif slot.confirmed > (stored.get("lsn_commit") or slot.confirmed):
            self._context.log.warning(
                "The slot %s is ahead of the stored offset, and capture goes on from the slot. If "
                "it was created again, the changes in between are missing.",
                name,
            )
        # If a snapshot is due and the slot already exists, streaming still starts from the old
        # position. It then delivers the deletes of rows that an interrupted snapshot has already
        # sent.
        position = {**stored, "lsn_tx": None, "txId": None} if due else stored
        progress = WalProgress(position, slot.confirmed, publication.name)
        review.coverage.resume(() if due else review.describe(catalog.published()))
        review.run(streaming=False)
        jobs.take_over(stored.get(DEBEZIUMS_JOBS) or "", review.captured.values())
        return Start(fields, progress, due, slot.confirmed, exported)

    def _free_slot(self) -> Slot | None:
        """Return the slot, after waiting up to two seconds for its last reader to release it.

        Returns None if there is no slot. Raises `Unavailable` if it is still in use.
        """
        for _ in range(20):
            slot = self._catalog.slot()
            if slot is None or slot.reader is None or self._context.wait(0.1):
                break
        if slot is not None and slot.reader is not None:
            raise Unavailable(
                f"the slot {self._config['slot.name']} is in use by the server's process "
                f"{slot.reader}; each connector needs a slot.name of its own"
            )
        return slot
