"""Decides what a power loss leaves of the operations that were not synced.

`disk_model.py` keeps those operations in *pending* lists. Each pending write has one of four
outcomes (`Fate`), independently of all others:

| outcome | what the file has afterwards                                                     |
|---------|----------------------------------------------------------------------------------|
| LOST    | nothing of the write                                                             |
| APPLIED | all of the write                                                                 |
| TORN    | only the part before a sector boundary, or only the part after it                |
| ZEROED  | the new length, but none of the bytes, so that the added space reads as zeros    |

A truncation or a change of names is either lost or applied. A file's operations may also reach the
disk in any order. Changes of names keep their order, but any subset of them may survive.

There are two ways to choose. `contents_after` and `names_after` list all possibilities up to a
limit, for `crashes.py`. The `random_` functions draw one, for `SimDisk.power_loss`.
"""

from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import pairwise, permutations, product
from random import Random
from typing import NamedTuple

from barnabas.testing.sim.disk_model import DiskModel, FileNode, FileOp, NameOp, Write, apply_op

SECTOR = 512
"""The bytes that a device writes atomically. Sectors are aligned to the start of the file."""


class Fate(IntEnum):
    """What a power loss does to one pending operation."""

    LOST = 0
    APPLIED = 1
    TORN = 2
    """Only some of the write's sectors reached the disk."""
    ZEROED = 3
    """The file's new length reached the disk, but none of the written bytes did."""


class Outcome(NamedTuple):
    """The effect of a power loss on one operation.

    For a TORN write, `start` and `end` give the part of its data that survived. `full_length` says
    whether the file also has the length that the complete write would give it.
    """

    fate: Fate
    start: int = 0
    end: int = 0
    full_length: bool = False


LOST = Outcome(Fate.LOST)
APPLIED = Outcome(Fate.APPLIED)
ZEROED = Outcome(Fate.ZEROED)


def outcomes(op: FileOp, *, max_tears: int) -> list[Outcome]:
    """List the possible outcomes of `op`.

    A write is torn at `max_tears` sector boundaries at most, which are spread evenly over it.
    """
    if not isinstance(op, Write) or not op.data:
        return [LOST, APPLIED]
    found = [LOST, APPLIED, ZEROED]
    for bound in spread(sector_bounds(op), max_tears):
        found.append(Outcome(Fate.TORN, 0, bound))
        found.append(Outcome(Fate.TORN, 0, bound, full_length=True))
        found.append(Outcome(Fate.TORN, bound, len(op.data), full_length=True))
    return found


def sector_bounds(op: Write) -> range:
    """Return the offsets inside the write's data at which a new sector of the file begins."""
    return range(-op.position % SECTOR or SECTOR, len(op.data), SECTOR)


def spread(bounds: range, limit: int) -> Iterable[int]:
    """Pick at most `limit` evenly spaced `bounds`, including the first and, if possible, the last."""
    count = len(bounds)
    if count <= limit:
        return bounds
    if limit <= 1:
        return bounds[:limit]
    return [bounds[i * (count - 1) // (limit - 1)] for i in range(limit)]


def apply_outcome(content: bytearray, op: FileOp, outcome: Outcome) -> None:
    """Apply to `content` the part of `op` that survives under `outcome`."""
    fate = outcome.fate
    if fate == Fate.APPLIED:
        apply_op(content, op)
    elif fate == Fate.LOST or not isinstance(op, Write):
        return
    else:
        end = op.position + len(op.data)
        if fate == Fate.TORN:
            part = op.data[outcome.start : outcome.end]
            apply_op(content, Write(op.position + outcome.start, part))
        if (fate == Fate.ZEROED or outcome.full_length) and end > len(content):
            content.extend(bytes(end - len(content)))


def conflict(ops: Sequence[FileOp]) -> bool:
    """Whether the order of `ops` matters, because writes overlap or one of them is a truncation."""
    if len(ops) < 2:
        return False
    spans = []
    for op in ops:
        if not isinstance(op, Write):
            return True
        spans.append((op.position, op.position + len(op.data)))
    spans.sort()
    return any(left[1] > right[0] for left, right in pairwise(spans))


def contents_after(
    node: FileNode, *, limit: int, max_tears: int, random: Random
) -> tuple[list[bytes], bool]:
    """Return the distinct contents that a power loss may leave in a file, and whether that is all.

    Every combination of outcomes is tried, in every order if the order matters. If there are more
    than `limit` combinations, `limit` random ones are tried instead.

    The first content has lost every pending operation. The second has applied them all, unless that
    gives the same bytes.
    """
    ops = node.pending
    found: dict[bytes, None] = {bytes(node.durable): None}
    everything = bytearray(node.durable)
    for op in ops:
        apply_op(everything, op)
    found[bytes(everything)] = None
    choices = [outcomes(op, max_tears=max_tears) for op in ops]
    orders = 1
    if conflict(ops):
        for i in range(2, len(ops) + 1):
            orders *= i
    total = orders
    for choice in choices:
        total *= len(choice)
    if total <= limit:
        for order in permutations(range(len(ops))) if orders > 1 else (range(len(ops)),):
            for picked in product(*choices):
                found[_content(node, order, picked)] = None
        return list(found), True
    for _ in range(limit):
        found[random_content(node, random)] = None
    return list(found), False


def _content(node: FileNode, order: Iterable[int], picked: Sequence[Outcome]) -> bytes:
    content = bytearray(node.durable)
    for i in order:
        apply_outcome(content, node.pending[i], picked[i])
    return bytes(content)


def random_content(node: FileNode, random: Random) -> bytes:
    """Draw one content that a power loss may leave in a file.

    Four kinds of failure are equally likely: a prefix of the operations survives, each one is
    either lost or applied, each has any outcome, or each has any outcome and they are also
    reordered.
    """
    ops = node.pending
    order: Sequence[int] = range(len(ops))
    kind = random.randrange(4)
    if kind == 0:  # a prefix reached the disk, and the next operation was in flight
        reached = random.randrange(len(ops) + 1)
        picked = [APPLIED] * reached + [LOST] * (len(ops) - reached)
        if reached < len(ops):
            picked[reached] = random_outcome(ops[reached], random)
    elif kind == 1:
        picked = [random.choice((LOST, APPLIED)) for _ in ops]
    else:
        picked = [random_outcome(op, random) for op in ops]
        if kind == 3:
            order = random.sample(range(len(ops)), len(ops))
    return _content(node, order, picked)


def random_outcome(op: FileOp, random: Random) -> Outcome:
    """Draw one outcome for `op`."""
    kind = random.randrange(4)
    if kind == Fate.LOST:
        return LOST
    if kind == Fate.APPLIED or not isinstance(op, Write):
        return APPLIED
    bounds = sector_bounds(op)
    if kind == Fate.ZEROED or not bounds:
        return ZEROED
    bound = bounds[random.randrange(len(bounds))]
    if random.randrange(2):
        return Outcome(Fate.TORN, bound, len(op.data), full_length=True)
    return Outcome(Fate.TORN, 0, bound, full_length=bool(random.randrange(2)))


def names_after(
    names: Sequence[NameOp], *, limit: int, random: Random
) -> tuple[list[tuple[NameOp, ...]], bool]:
    """Return the subsets of `names` that may survive a power loss, and whether that is all of them.

    Each subset keeps the original order. If there are more than `limit` subsets, they are sampled.
    The first subset is empty, and the second (if there is one) has all the changes.
    """
    if 2 ** len(names) <= limit:
        return list(_subsets(names)), True
    found: dict[tuple[NameOp, ...], None] = {(): None, tuple(names): None}
    for _ in range(limit):
        found[random_names(names, random)] = None
    return list(found), False


def _subsets(names: Sequence[NameOp]) -> Iterator[tuple[NameOp, ...]]:
    yield ()
    if names:
        yield tuple(names)
    for mask in range(1, 2 ** len(names) - 1):
        yield tuple(op for i, op in enumerate(names) if mask >> i & 1)


def random_names(names: Sequence[NameOp], random: Random) -> tuple[NameOp, ...]:
    """Draw the changes of names that survive a power loss.

    Half of the time they are a prefix, as on a journalling file system. Otherwise they are any
    subset.
    """
    if random.randrange(2):
        return tuple(names[: random.randrange(len(names) + 1)])
    return tuple(op for op in names if random.randrange(2))


def random_image(model: DiskModel, random: Random) -> DiskModel:
    """Draw one state in which a power loss may leave the disk."""
    contents = {
        number: random_content(node, random) for number, node in model.files.items() if node.pending
    }
    return model.image(contents, random_names(model.names, random))
