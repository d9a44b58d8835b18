"""The cut, against a model in which every marker and every look at a partition is a step of its own."""

import random
from collections import Counter
from itertools import count, pairwise
from typing import NamedTuple

import pytest

from barnabas.backup.cut import Piece, Position, Unsettled, Window, split

STAGES = [("stage", n) for n in range(3)]
COPIES = [("copy", n) for n in range(3)]
OFFSETS = ("offsets", 0)


class Entry(NamedTuple):
    transaction: int
    producer: int
    value: object
    """None for a commit marker."""


class World:
    """Task 0 invents values, and task n moves them from stage n - 1 to stage n, exactly once.
    Each also writes a copy. Tasks change their producer, as in a rebalance."""

    def __init__(self, draw):
        self.draw, self.names = draw, count()
        self.logs = {name: [] for name in [*STAGES, *COPIES, OFFSETS]}
        self.committing, self.marked = {}, set()

    def task(self, n):
        position = 0
        while True:
            yield
            producer, transaction = 2 * n + self.draw.randrange(2), next(self.names)
            writes = {STAGES[n]: transaction, COPIES[n]: transaction}
            if n:
                source = self.logs[STAGES[n - 1]]
                if position + 1 >= len(source):  # its record or its marker is still to come
                    continue
                writes[STAGES[n]], position = source[position].value, position + 2
                writes[OFFSETS] = (("group", *STAGES[n - 1]), position - 1)
            self.committing[producer] = False
            for name, value in writes.items():
                self.logs[name].append(Entry(transaction, producer, value))
                yield
            self.committing[producer] = True
            for name in self.draw.sample(list(writes), len(writes)):
                yield
                self.logs[name].append(Entry(transaction, producer, None))
            yield
            self.committing[producer] = False

    def run(self, steps):
        for _ in range(steps):
            next(self.draw.choice(self.tasks))

    def look(self, at, pace):
        found = {}
        for key in self.draw.sample(list(at), len(at)):
            self.run(self.draw.random() < pace)
            found[key] = at[key] if at is self.committing else len(at[key])
        return found

    def pieces(self, ends):
        """Each piece with its transaction and value."""
        for name, log in self.logs.items():
            log = log[: ends[name]]
            markers = {e.transaction: at for at, e in enumerate(log) if e.value is None}
            for at, (transaction, producer, value) in enumerate(log):
                if value is not None:
                    commits = {value[0]: Position(at, value[1], "")} if name == OFFSETS else {}
                    piece = Piece(producer, name, at, markers.get(transaction), commits)
                    yield piece, transaction, value


def check_one_history(draw):
    """Whether the cut left out a committed transaction. None if there is no cut."""
    world, pace = World(draw), draw.choice([0.2, 0.5, 1])
    world.tasks = [world.task(n) for n in range(3)]
    world.run(draw.randrange(150))
    sweeps, windows = [world.look(world.logs, pace)], []
    for _ in range(draw.choice([2, 4, 8])):
        committing = world.look(world.committing, pace)
        sweeps.append(world.look(world.logs, pace))
        windows.append(Window(*sweeps[-2:], committing))
    pieces = list(world.pieces(world.look(world.logs, pace)))
    try:
        _, late = split(windows, [piece for piece, _, _ in pieces])
    except Unsettled:
        return None
    kept = [each for each in pieces if each[0] not in late]
    for transaction, found in Counter(transaction for _, transaction, _ in kept).items():
        written = sum(
            e[0] == transaction and e.value is not None for log in world.logs.values() for e in log
        )
        assert found == written, "a transaction is split"
    for before, after in pairwise(STAGES):
        position = max((v[1] for p, _, v in kept if ("group", *before) in p.positions), default=0)
        inputs = [(p.first_offset, v) for p, _, v in kept if p.partition == before]
        resumed = [v for p, _, v in kept if p.partition == after]
        resumed += [v for at, v in inputs if at >= position]
        assert resumed == [v for _, v in inputs], "a task loses or repeats values"
    return any(piece.commit_offset is not None for piece in late)


@pytest.mark.parametrize("histories", [500, pytest.param(10_000, marks=pytest.mark.release)])
@pytest.mark.seeds
def test_transactions_are_whole_and_tasks_resume_exactly_once(histories, seed):
    numbers = range((seed - 1) * histories, seed * histories)
    outcomes = Counter(check_one_history(random.Random(n)) for n in numbers)
    assert min(outcomes[True], outcomes[False]) > histories // 20, outcomes


def test_an_open_transaction_of_an_unlisted_producer_gives_no_cut():
    ends, piece = {STAGES[0]: 5}, Piece(7, STAGES[0], 2, None)
    assert split([Window(ends, ends, {7: False})], [piece]) == ([], [piece])
    with pytest.raises(Unsettled, match="producer 7"):
        split([Window(ends, ends, {})], [piece])
