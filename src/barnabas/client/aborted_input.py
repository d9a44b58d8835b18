"""Keeps a transaction from committing offsets past the input of an aborted one.

An abort does not rewind a consumer, and must not: a loop that retries its batch would then write it
twice. But a loop that goes on to the next batch would skip the aborted one. So an abort marks the
records that the consumers of this process have returned and nobody has committed. A mark ends when
its records are read again, or when a commit moves into them. Until then, offsets that move into
them are refused if they also cover newer records.

Marks are kept by transactional id, so an abort affects only the consumers whose offsets that
producer sends. Nothing here takes a lock, because a signal handler may abort a transaction while
its thread holds a consumer's lock.
"""

from collections.abc import Callable, Mapping
from weakref import WeakValueDictionary

from barnabas.client.errors import ClientError
from barnabas.wire.partitions import TopicPartition


class Input:
    """The records of one assigned partition that the application has got, and has committed."""

    def __init__(self, name: TopicPartition, group_id: str | None = None) -> None:
        self.name, self.group_id = name, group_id
        self.committed = self._returned = -1
        self._iterated: Callable[[], int] | None = None
        self.marks: dict[str, list[range]] = {}
        """The offsets that each transactional id has aborted, oldest first."""
        self.senders: frozenset[str] = frozenset()
        """The transactional ids that have sent offsets of this consumer's group."""
        if group_id is not None:
            _inputs[id(self)] = self

    @property
    def returned(self) -> int:
        """The offset after the last returned record. Unlike a position, it passes no marker."""
        iterated = self._iterated
        return self._returned if iterated is None else max(self._returned, iterated())

    @property
    def is_blocked(self) -> bool:
        """Whether an automatic commit would skip aborted records."""
        return any(self.pending(sender) for sender in self.senders)

    def read(self, first: int, end: int) -> None:
        """Note that the application gets the offsets from `first` up to `end`."""
        if self._returned < 0:
            self.committed = first
        elif first < self._returned:
            self.committed = min(self.committed, first)
            self.marks = {
                k: [m for m in v if m.stop <= first] for k, v in self.marks.copy().items()
            }
        self._returned = end

    def begin_iteration(self, first: int, returned: Callable[[], int]) -> None:
        """Note an iteration from offset `first`. `returned` is -1 until it has given a record."""
        self.read(first, first if self._returned < 0 else min(first, self._returned))
        self._iterated = returned

    def end_iteration(self) -> None:
        """Keep what the iteration has returned."""
        self._returned, self._iterated = self.returned, None

    def pending(self, sender: str, sent: int = -1) -> list[range]:
        """Return the marks that no commit has moved into, nor the offset that is already `sent`."""
        return [m for m in self.marks.get(sender, ()) if m.start >= max(self.committed, sent)]


_inputs: WeakValueDictionary[int, Input] = WeakValueDictionary()


def forget_inputs() -> None:
    """Forget all consumers, in a forked process that has only inherited them."""
    _inputs.clear()


def _all_inputs() -> list[Input]:
    return [each for reference in _inputs.valuerefs() if (each := reference()) is not None]


class TransactionInputs:
    """The consumers' records that the transactions of one transactional id depend on."""

    def __init__(self, transactional_id: str) -> None:
        self._id = transactional_id
        self._sent: dict[Input, int] = {}

    def send(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Add offsets to the open transaction. Raises `ClientError` if they skip aborted input."""
        skipped, has_newer, moved = [], False, {}
        for each in _all_inputs():
            if each.group_id != group_id:
                continue
            each.senders |= {self._id}
            offset, sent = offsets.get(each.name, -1), self._sent.get(each, -1)
            if offset > (covered := max(each.committed, sent)):
                moved[each] = offset
                if marks := each.pending(self._id, sent):
                    covered = marks[0].stop
                    skipped.append("{}-{}".format(*each.name) + f" from offset {marks[0].start}")
                has_newer |= min(offset, each.returned) > covered
        if skipped and has_newer:
            raise ClientError(
                f"these offsets would skip the input of an aborted transaction, {min(skipped)}. "
                "After an abort, make a new consumer, seek back, or retry just that input. To skip "
                "it on purpose, commit its offsets first"
            )
        self._sent |= moved

    def end(self, *, committed: bool) -> None:
        """Note the outcome of the open transaction."""
        sent, self._sent = self._sent, {}
        for each in sent if committed else _all_inputs():
            if committed:
                each.committed = max(each.committed, sent[each])
            else:
                self._mark(each, sent.get(each, each.returned))

    def take_over(self) -> None:
        """Mark what an earlier producer with this id has left uncommitted, as when it timed out."""
        for each in _all_inputs():
            if self._id in each.senders:
                self._mark(each, each.returned)

    def _mark(self, each: Input, end: int) -> None:
        marks = each.pending(self._id)
        if new := range(marks[-1].stop if marks else each.committed, min(end, each.returned)):
            each.marks[self._id] = [*marks, new]
