"""Bugs by which a wrong clock, an absent replica or a full disk costs data or takes a node down."""

from tests.planted.bug import Bug

CLOCKS = "tests/server/storage/test_wrong_clocks.py::"

BUGS = (
    Bug(
        "retention by the node's own clock",
        "Each node deletes by its own wall clock, whatever the others' show.",
        "server/log/checked_clock.py",
        "return min(own.wall_ms, _median(steady))",
        "return min(own.wall_ms, steady[0])",
        (CLOCKS + "test_one_clock_that_stays_ahead_is_outvoted",),
    ),
    Bug(
        "a jump is believed at once",
        "A single node deletes by its clock right after that has jumped ahead.",
        "server/log/checked_clock.py",
        "_Former(before_ms, now_ms + self._hold_ms,",
        "_Former(before_ms, now_ms,",
        (CLOCKS + "test_a_jump_ahead_deletes_nothing_until_it_has_lasted",),
    ),
    Bug(
        "compaction outruns a replica",
        "Tombstones are removed while a replica is away.",
        "server/log/cleaning/cleaner.py",
        "keeps_deletes=not self._fully_replicated(key),",
        "keeps_deletes=False,",
        (CLOCKS + "test_a_tombstone_stays_until_every_replica_has_it",),
    ),
)
