"""`LogOffsets`: the offsets of one log, and the only methods that move them.

A batch reaches the disk in stages. Each stage has an end offset, and everything below that offset
has reached the stage:

| stage     | offset           | the batches are                                    |
|-----------|------------------|----------------------------------------------------|
| appended  | `end_offset`     | in memory, and have their offsets                  |
| written   | `written_offset` | in the journal or a segment: they survive a crash  |
| stored    | `stored_offset`  | in a segment file                                  |
| journaled | `journal_offset` | synced in the journal, unless they bypassed it     |
| synced    | `synced_offset`  | synced in the segment files                        |
| durable   | `durable_offset` | synced in one of the two: they survive a power cut |

acks=1 and followers' fetches use `written_offset`. The topic's `barnabas.ack.mode` decides what the
high watermark uses: `durable_offset` in synced mode, and `written_offset` in page-cache mode.

Invariants:

* `synced_offset <= stored_offset <= written_offset <= end_offset`.
* `synced_offset <= durable_offset <= written_offset`, and `journal_offset <= written_offset`.
* `durable_offset` never passes an unsynced batch that bypassed the journal, even if later batches
  are synced in the journal.
* `recovery_point <= durable_offset`, because recovery does not check what is below it.
* A partition's high watermark never rises beyond what this replica holds safely. The metadata log's
  may reach `end_offset`, because a majority of other voters can commit a record.
* `tiered_start <= log_start_offset <= end_offset`.
* Only a truncation moves an offset back (`prepare_truncation`, `truncated` and `restarted`), apart
  from the offsets that `begin_tiering`, `end_tiering` and `allow_removal` set.

A method that moves an offset forward first checks the invariants that the move could break. These
are ordinary `if` statements, so they also run in the compiled form and under `python -O`. A move
that would break one is a bug in Barnabas. It is not made, and the log goes offline (`_broken`). The
method then returns normally, because its caller is often in a round that serves many other logs.

`Log` inherits from this class, so that reading an offset is a single attribute access in both forms
of the data path. `tests/project/test_tidy.py` checks that no other file assigns an offset.
"""


class LogOffsets:
    """The offsets of a log.

    The methods run on the event loop. The exceptions are `opened`, `truncated`, `restarted` and
    `begin_tiering`. They may run on the executor while nothing else uses the log, and they establish
    the invariants instead of checking them. Loading the metadata log also calls
    `raise_high_watermark` there.
    """

    __slots__ = (
        "durable_offset",
        "earliest_offset",
        "end_offset",
        "high_watermark",
        "journal_offset",
        "log_start_offset",
        "recovery_point",
        "removable_below",
        "stored_offset",
        "synced_offset",
        "tiered_start",
        "written_offset",
    )

    def __init__(self) -> None:
        #: The first offset on this disk.
        self.log_start_offset = 0
        #: The log start over both tiers, or -1 for a log that is not tiered.
        self.tiered_start = -1
        #: The log start for clients and other replicas: `tiered_start` if the log is tiered, and
        #: otherwise `log_start_offset`.
        self.earliest_offset = 0
        #: Retention may delete a tiered log's segments only below this offset.
        self.removable_below = 0
        #: The offset that the next record will get.
        self.end_offset = 0
        #: The end of what is in the journal or in a segment.
        self.written_offset = 0
        #: The end of what is in the segment files.
        self.stored_offset = 0
        #: The end of the last batch that is synced in the journal.
        self.journal_offset = 0
        #: The end of what is synced in the segment files.
        self.synced_offset = 0
        #: The end of what survives a power cut.
        self.durable_offset = 0
        #: Below this offset the indexes and the producer state are synced too.
        self.recovery_point = 0
        #: The end of the committed records.
        self.high_watermark = 0

    # -- the stages of a batch -------------------------------------------------------------------

    def mark_appended(self, offset: int) -> bool:
        """Move the log end to `offset`. Returns False if an invariant forbids that."""
        if not self.written_offset <= self.end_offset < offset:
            return self._refuse("written <= end < new end", offset)
        self.end_offset = offset
        return True

    def mark_written(self, offset: int) -> bool:
        """Record a write to the journal. Returns False if an invariant forbids it."""
        if not self.stored_offset <= self.written_offset <= offset <= self.end_offset:
            return self._refuse("stored <= written <= new written <= end", offset)
        self.written_offset = offset
        return True

    def mark_stored(self, offset: int) -> bool:
        """Record a write to the segments. Returns False if an invariant forbids it."""
        if not self.stored_offset <= self.written_offset <= offset <= self.end_offset:
            return self._refuse("stored <= written <= new stored <= end", offset)
        self.written_offset = self.stored_offset = offset
        return True

    def mark_copied(self, offset: int) -> bool:
        """Like `mark_stored`, for batches that were in the journal. Later ones may be there too."""
        if not self.stored_offset <= offset <= self.written_offset:
            return self._refuse("stored <= new stored <= written", offset)
        self.stored_offset = offset
        return True

    def mark_journaled(self, offset: int, gaps: int) -> bool:
        """Record a sync of the journal. Returns True if the durable offset has risen.

        `gaps` is the number of unsynced writes that bypassed the journal.
        """
        if offset > self.written_offset or self.durable_offset > self.written_offset:
            return self._refuse("new journaled <= written, and durable <= written", offset)
        self.journal_offset = offset
        if gaps or offset <= self.durable_offset:
            return False
        self.durable_offset = offset
        return True

    def mark_synced(self, offset: int, gaps: int) -> bool:
        """Record a sync of the segments. Returns False if an invariant forbids it.

        `gaps` is the number of writes that bypassed the journal and are still unsynced.
        """
        if not self.synced_offset <= offset <= self.stored_offset:
            return self._refuse("synced <= new synced <= stored", offset)
        durable = max(self.durable_offset, offset if gaps else max(offset, self.journal_offset))
        if durable > self.written_offset:
            return self._refuse("new durable <= written", durable)
        self.synced_offset, self.durable_offset = offset, durable
        return True

    def raise_recovery_point(self, offset: int) -> None:
        """Move the recovery point to `offset`, unless it is already higher."""
        if offset > self.durable_offset:
            self._refuse("new recovery point <= durable", offset)
        elif offset > self.recovery_point:
            self.recovery_point = offset

    def raise_high_watermark(self, offset: int, safe: int) -> bool:
        """Move the high watermark to `offset`. Returns False if an invariant forbids that.

        `safe` is the end of the records that may count as committed on this replica.
        """
        if not self.high_watermark <= offset <= safe <= self.end_offset:
            return self._refuse(f"high watermark <= new high watermark <= {safe} <= end", offset)
        self.high_watermark = offset
        return True

    # -- the log start ---------------------------------------------------------------------------

    def raise_local_start(self, offset: int) -> None:
        """Move the start on this disk to `offset`, unless it is already higher."""
        if offset > self.end_offset:
            self._refuse("new log start <= end", offset)
        elif offset > self.log_start_offset:
            self._set_starts(offset, self.tiered_start)

    def raise_start(self, offset: int) -> None:
        """Move the start of the whole log to `offset`, in both tiers."""
        if not self.earliest_offset <= offset <= self.end_offset:
            self._refuse("earliest <= new log start <= end", offset)
        else:
            tiered = offset if self.tiered_start >= 0 else -1
            self._set_starts(max(self.log_start_offset, offset), tiered)

    def begin_tiering(self, start: int) -> None:
        """Make the log a tiered one, whose records in the object store begin at `start`."""
        self._set_starts(self.log_start_offset, min(start, self.log_start_offset))

    def end_tiering(self) -> None:
        """Forget the records that are only in the object store."""
        self._set_starts(self.log_start_offset, -1)
        self.removable_below = 0

    def allow_removal(self, offset: int) -> None:
        """Let retention delete a tiered log's segments below `offset`."""
        if offset > self.end_offset:
            self._refuse("new limit of removal <= end", offset)
        else:
            self.removable_below = offset

    def _set_starts(self, local: int, tiered: int) -> None:
        self.log_start_offset, self.tiered_start = local, tiered
        self.earliest_offset = local if tiered < 0 else tiered

    # -- opening and truncation ------------------------------------------------------------------

    def opened(self, start: int, end: int, high_watermark: int) -> None:
        """Set the offsets of a log that recovery has read, and syncs before anyone can use it."""
        self._set_starts(start, -1)
        self.recovery_point, self.high_watermark = end, high_watermark
        self.truncated(end)

    def prepare_truncation(self, end: int) -> None:
        """Lower the offsets that must be checkpointed before the files are truncated at `end`."""
        self.recovery_point = min(self.recovery_point, end)
        self.high_watermark = min(self.high_watermark, end)

    def truncated(self, end: int) -> None:
        """Record that the files end at `end`, and are synced."""
        self.prepare_truncation(end)
        self._set_starts(min(self.log_start_offset, end), min(self.tiered_start, end))
        self.end_offset = self.written_offset = self.stored_offset = end
        self.journal_offset = self.synced_offset = self.durable_offset = end
        self.removable_below = 0
        # Only committed records are ever deleted, so everything below the log start is committed.
        self.high_watermark = max(self.high_watermark, self.log_start_offset)

    def restarted(self, offset: int) -> None:
        """Record that the log was replaced by an empty one that begins at `offset`."""
        self._set_starts(offset, -1)
        self.truncated(offset)

    # -- broken invariants -----------------------------------------------------------------------

    def _refuse(self, invariant: str, offset: int) -> bool:
        """Report that a move to `offset` would break `invariant`. Always returns False."""
        self._broken(
            f'the invariant "{invariant}" does not hold for the new offset {offset} (earliest '
            f"{self.earliest_offset}, log start {self.log_start_offset}, recovery point "
            f"{self.recovery_point}, high watermark {self.high_watermark}, synced "
            f"{self.synced_offset}, journaled {self.journal_offset}, durable {self.durable_offset}, "
            f"stored {self.stored_offset}, written {self.written_offset}, end {self.end_offset})"
        )
        return False

    def _broken(self, reason: str) -> None:
        """Take the log offline. `Log` implements this."""
        raise NotImplementedError
