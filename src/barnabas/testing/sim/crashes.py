"""Enumerates the states in which a crash during a recorded run could leave the disk.

A test runs its code once on a `SimDisk` that records a `History`. Whenever the code promises
something, such as by acknowledging a record, the test adds a *mark* to the history. This module
then replays the history, and yields a `CrashImage` for each possible disk at each crash point. The
test recovers from each image, and checks that the promises in its `marks` were kept.

`enumerate_crashes` covers power losses, with the outcomes that `crash_choice.py` describes.
`enumerate_kills` covers `kill -9`, which loses no write.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from random import Random

from barnabas.testing.sim.crash_choice import contents_after, names_after
from barnabas.testing.sim.disk_model import DiskModel
from barnabas.testing.sim.history import DirSynced, FileSynced, History, Mark, replay


@dataclass(frozen=True, slots=True)
class CrashImage:
    """One state in which a crash may leave the disk.

    The caller may change `model`, for example by using it in `SimDisk(model=image.model)`.
    """

    point: int
    """The index of the history's event that the crash came just before."""
    marks: tuple[object, ...]
    """The labels of the marks (promises) that the history has before the crash."""
    model: DiskModel
    exhaustive: bool
    """True if all images of this crash point are enumerated, and False if they are only sampled."""


@dataclass(frozen=True, slots=True)
class CrashLimits:
    """Limits on how many disks are tried at one crash point."""

    images: int = 4096
    """The most disk images for one crash point. If there are more, this many are sampled."""
    contents: int = 512
    """The most combinations of outcomes for one file. If there are more, this many are sampled."""
    tears: int = 3
    """The most sector boundaries at which one write is torn."""


def enumerate_crashes(
    history: History,
    *,
    limits: CrashLimits = CrashLimits(),
    seed: int = 0,
    every_event: bool = False,
) -> Iterator[CrashImage]:
    """Yield every disk that a power loss during the run may leave, or a sample beyond `limits`.

    By default, crashes are tried only just before each sync that has an effect, and at the end.
    That is enough for a check of the form "everything that was promised is there". Between two
    syncs both the pending operations and the promises only grow, so the last instant is the worst.
    With `every_event`, a crash is tried before every event.
    """
    random = Random(seed)
    model = history.base.copy()
    marks: tuple[object, ...] = ()
    for point, event in enumerate(history.events):
        if every_event or _hardens(model, event):
            yield from _images_at(model, point, marks, limits, random)
        if isinstance(event, Mark):
            marks = (*marks, event.label)
        replay(model, event)
    yield from _images_at(model, len(history.events), marks, limits, random)


def enumerate_kills(history: History) -> Iterator[CrashImage]:
    """Yield the disk that `kill -9` leaves before each event, and at the end.

    The page cache survives a kill, so each crash point has one image. Kills in the middle of a
    write are not tried.
    """
    model = history.base.copy()
    marks: tuple[object, ...] = ()
    for point, event in enumerate(history.events):
        yield CrashImage(point, marks, model.copy(), True)
        if isinstance(event, Mark):
            marks = (*marks, event.label)
        replay(model, event)
    yield CrashImage(len(history.events), marks, model.copy(), True)


def _hardens(model: DiskModel, event: object) -> bool:
    """Whether `event` is a sync that makes at least one pending operation durable."""
    if isinstance(event, FileSynced):
        file = model.files.get(event.node)
        return file is not None and bool(file.pending)
    return isinstance(event, DirSynced) and any(op.home == event.node for op in model.names)


def _images_at(
    model: DiskModel, point: int, marks: tuple[object, ...], limits: CrashLimits, random: Random
) -> Iterator[CrashImage]:
    names, exhaustive = names_after(model.names, limit=limits.images, random=random)
    numbers: list[int] = []
    contents: list[list[bytes]] = []
    combinations = len(names)
    for number, file in model.files.items():
        if not file.pending:
            continue
        found, complete = contents_after(
            file, limit=limits.contents, max_tears=limits.tears, random=random
        )
        numbers.append(number)
        contents.append(found)
        exhaustive = exhaustive and complete
        combinations *= len(found)
    if combinations <= limits.images:
        for kept in names:
            for picked in product(*contents):
                image = model.image(dict(zip(numbers, picked, strict=True)), kept)
                yield CrashImage(point, marks, image, exhaustive)
        return
    for i in range(limits.images):
        # The first sample loses all pending operations, and the second keeps them all. See the
        # order of the results of `contents_after` and `names_after`.
        kept = names[i] if i < 2 and len(names) > 1 else random.choice(names)
        picked = tuple(
            found[i] if i < 2 and len(found) > 1 else random.choice(found) for found in contents
        )
        image = model.image(dict(zip(numbers, picked, strict=True)), kept)
        yield CrashImage(point, marks, image, False)
