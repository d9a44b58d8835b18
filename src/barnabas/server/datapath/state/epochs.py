"""Leader epochs of one log: which epoch began at which offset (KIP-101, KIP-279, KIP-320)."""

from bisect import bisect_right
from typing import Final, final

NO_EPOCH: Final = -1
NO_OFFSET: Final = -1
CHECKPOINT_VERSION: Final = 0


@final
class LeaderEpochs:
    """Epochs and their start offsets, both strictly rising.

    `encode()` is written to `leader-epoch-checkpoint` at a checkpoint, a truncation or a recovery,
    and not at each change.
    """

    __slots__ = ("_epochs", "_starts")

    def __init__(self) -> None:
        self._epochs: list[int] = []
        self._starts: list[int] = []

    def __len__(self) -> int:
        return len(self._epochs)

    def entries(self) -> list[tuple[int, int]]:
        """(epoch, start offset), ascending."""
        return list(zip(self._epochs, self._starts, strict=True))

    @property
    def latest(self) -> int:
        """The newest epoch that has data, or -1."""
        return self._epochs[-1] if self._epochs else NO_EPOCH

    @property
    def latest_start(self) -> int:
        """Start offset of the newest epoch, or -1."""
        return self._starts[-1] if self._starts else NO_OFFSET

    def previous(self, epoch: int) -> int:
        """The largest known epoch below `epoch`, or -1."""
        at = bisect_right(self._epochs, epoch - 1)
        return self._epochs[at - 1] if at else NO_EPOCH

    def assign(self, epoch: int, start_offset: int) -> bool:
        """Record that `epoch` has data from `start_offset` on. Returns True if that changed
        anything.

        Entries with a later epoch or offset are dropped first, because their data has been
        replaced. Raises `ValueError` if either argument is negative.
        """
        epochs = self._epochs
        starts = self._starts
        if epochs and epochs[-1] == epoch and start_offset >= starts[-1]:
            return False
        if epoch < 0 or start_offset < 0:
            raise ValueError(f"leader epoch {epoch} at offset {start_offset}")
        while epochs and (epochs[-1] >= epoch or starts[-1] >= start_offset):
            epochs.pop()
            starts.pop()
        epochs.append(epoch)
        starts.append(start_offset)
        return True

    def backdate(self, epoch: int, offset: int) -> bool:
        """Record that `epoch` has data at `offset`, in the middle of the log. Returns True if
        changed.

        Later epochs are kept, and an epoch that would not fit between its neighbours is ignored.
        """
        epochs, starts = self._epochs, self._starts
        at = bisect_right(starts, offset)
        if epoch <= self.epoch_for_offset(offset) or at == len(epochs) or epoch > epochs[at]:
            return False
        first = at - 1 if at and starts[at - 1] == offset else at
        behind = at + 1 if epochs[at] == epoch else at
        epochs[first:behind], starts[first:behind] = [epoch], [offset]
        return True

    def end_offset_for(self, epoch: int, log_end: int) -> tuple[int, int]:
        """Return the largest known epoch up to `epoch`, and its end offset (OffsetForLeaderEpoch).

        The latest epoch ends at `log_end`. For an epoch below all known ones, the result is that
        epoch and the first known start offset. For an epoch above all known ones, or for -1, it is
        (-1, -1).
        """
        epochs = self._epochs
        if not epochs or epoch == NO_EPOCH or epoch > epochs[-1]:
            return NO_EPOCH, NO_OFFSET
        if epoch == epochs[-1]:
            return epoch, log_end
        higher = bisect_right(epochs, epoch)
        return epochs[higher - 1] if higher else epoch, self._starts[higher]

    def epoch_for_offset(self, offset: int) -> int:
        """The epoch in which the record at `offset` was written, or -1 if it precedes all known
        epochs.
        """
        at = bisect_right(self._starts, offset)
        return self._epochs[at - 1] if at else NO_EPOCH

    def truncate_from_start(self, offset: int) -> bool:
        """Drop the epochs that end before the new log start, `offset`. Returns True if changed.

        The epoch that contains `offset` is moved to start there.
        """
        at = bisect_right(self._starts, offset)
        if at == 0 or (at == 1 and self._starts[0] == offset):
            return False
        del self._epochs[: at - 1]
        del self._starts[: at - 1]
        self._starts[0] = offset
        return True

    def truncate_from_end(self, offset: int) -> bool:
        """Drop the epochs that start at or after the new log end, `offset`. Returns True if
        changed.
        """
        keep = bisect_right(self._starts, offset - 1)
        if offset < 0 or keep == len(self._starts):
            return False
        del self._epochs[keep:]
        del self._starts[keep:]
        return True

    def clear(self) -> bool:
        """Forget everything; True if there was anything."""
        had = bool(self._epochs)
        self._epochs.clear()
        self._starts.clear()
        return had

    def encode(self) -> str:
        """The text of `leader-epoch-checkpoint`."""
        lines = [str(CHECKPOINT_VERSION), str(len(self._epochs))]
        lines += (f"{epoch} {start}" for epoch, start in self.entries())
        return "\n".join(lines) + "\n"

    @classmethod
    def decode(cls, text: str) -> LeaderEpochs:
        """Parse a checkpoint. Raises `ValueError` for an unknown version, a bad line or a wrong
        count.
        """
        version, count, *lines = text.splitlines()
        if int(version) != CHECKPOINT_VERSION:
            raise ValueError(f"leader epoch checkpoint of version {version}")
        if int(count) != len(lines):
            raise ValueError(f"leader epoch checkpoint of {count} entries has {len(lines)}")
        epochs = cls()
        for line in lines:
            epoch, start = line.split()
            epochs.assign(int(epoch), int(start))
        return epochs
