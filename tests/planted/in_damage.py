"""Bugs in how replicas treat damaged files, and leaders that hold less than their followers."""

from tests.planted.bug import Bug

DAMAGE = "tests/server/storage/test_damage.py::"
HANDOVER = "tests/server/replicas/test_handover.py::"

BUGS = (
    Bug(
        "a follower cuts committed records",
        "One leader with an old disk erases what the other replicas had acknowledged.",
        "server/replicas/fetcher.py",
        "followed.refuses = 0 if unclean else max(0, committed - offset)",
        "followed.refuses = 0",
        (HANDOVER + "test_a_follower_keeps_committed_records_that_its_leader_lacks",),
    ),
    Bug(
        "segments need not join up",
        "Readers pass over a lost segment in silence.",
        "server/log/joining.py",
        "found.append(Damage(end, limit, base, size, size, MISSING))",
        "pass",
        (DAMAGE + "test_lost_files_are_refilled_at_the_start[middle]",),
    ),
    Bug(
        "a lost first segment moves the log start",
        "The loss looks like retention, and followers delete their copies too.",
        "server/log/joining.py",
        "if not lost or log_start >= first_base:",
        "if True:",
        (DAMAGE + "test_lost_files_are_refilled_at_the_start[first]",),
    ),
    Bug(
        "the check ends at the first bad batch",
        "Good batches behind it count as lost, though they may be the only copy.",
        "server/log/damage.py",
        "elif not self._pass_over(file, end):",
        "else:",
        (DAMAGE + "test_replicas_that_are_all_damaged_in_different_places_repair_each_other",),
    ),
    Bug(
        "a leader hands over to dead followers",
        "The only live replica leaves the ISR, and the partition goes offline.",
        "server/replicas/handover.py",
        "if alive & {*successors} or len(unfenced & {*successors}) > 1",
        "if successors",
        (HANDOVER + "test_a_leader_does_not_hand_over_to_followers_that_are_dead",),
    ),
    Bug(
        "a read believes base offsets",
        "A flipped bit gives consumers and followers records under wrong offsets.",
        "server/datapath/log/offset_order.py",
        "if not expected <= base <= last < limit:",
        "if False:",
        (DAMAGE + "test_no_flipped_bit_of_a_base_offset_is_served[unindexed]",),
    ),
    Bug(
        "a new leader takes any first sequence",
        "The batch that the former leader refused is reported as delivered, and lost.",
        "server/replicas/append.py",
        "and header.base_sequence > 0",
        "and False",
        (
            "tests/server/replicas/test_first_batches.py"
            "::test_no_batch_overtakes_one_that_the_former_leader_refused",
        ),
    ),
)
