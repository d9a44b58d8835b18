"""Bugs in the client's membership of groups, and in what a consumer commits."""

from tests.planted.bug import Bug

LEASES = "tests/client/consumer/test_subscription_state.py::"
HAND = "tests/client/consumer/test_record_reader.py::"
CLASSIC = "tests/client/membership/test_classic.py::"
KIP_848 = "tests/client/membership/test_consumer.py::"
ASSIGNORS = "tests/client/membership/test_assignors.py::"

BUGS = (
    Bug(
        "an automatic commit takes back a manual one",
        "What is processed is less than what was told to commit: the group repeats it.",
        "client/consumer/subscription_state.py",
        "if offset > self.committed:",
        "if offset != self.committed:",
        (LEASES + "test_a_committed_offset_is_not_committed_again_and_never_decreases",),
    ),
    Bug(
        "a commit passes another thread's events",
        "Threads share a consumer; one asks for more, and what the others work on is committed.",
        "client/consumer/subscription_state.py",
        "offset, progress = min(offset, *held), None",
        "progress = None",
        (LEASES + "test_no_commit_passes_a_record_that_a_thread_holds",),
    ),
    Bug(
        "late commits pass",
        "An application that held an event when its partition went commits over the new owner.",
        "client/consumer/subscription_state.py",
        "        if missing:\n            raise CommitRefused(missing)\n",
        "",
        (LEASES + "test_commits_for_unassigned_partitions_are_refused",),
    ),
    Bug(
        "an event of a partition that just went",
        "The application is given what somebody else is given, too.",
        "client/consumer/subscription_state.py",
        "            if self.token is not token:\n                return False\n",
        "",
        (HAND + "test_an_event_invalidated_while_it_is_being_taken_is_not_returned",),
    ),
    Bug(
        "a loop goes on behind a seek",
        "Events that go one by one still pass when their partition is paused, sought or gone.",
        "client/consumer/subscription_state.py",
        "            self._cursor.shut()\n",
        "",
        (HAND + "test_a_seek_discards_buffered_events",),
    ),
    Bug(
        "partitions given away while they are worked on",
        "A KIP-848 member tells that it has given up what its application still works on.",
        "client/membership/consumer.py",
        "            self._out.append(Revoke(revoking))\n",
        "            self._out.append(Revoke(revoking))\n            self.owned -= revoking\n",
        (KIP_848 + "test_partitions_are_revoked_before_others_are_assigned",),
    ),
    Bug(
        "a cooperative member joins before it has given up",
        "It tells the leader that partitions are free on which its application still works.",
        "client/membership/classic.py",
        "return super()._may_rejoin and not self._revoking",
        "return super()._may_rejoin",
        (CLASSIC + "test_a_cooperative_member_revokes_moved_partitions_and_rejoins",),
    ),
    Bug(
        "a cooperative leader gives what is still held",
        "Two members work on one partition until the first hears of it.",
        "client/membership/sticky.py",
        "if n not in held or n in members[member].owned]",
        "]",
        (ASSIGNORS + "test_cooperative_sticky_withholds_partitions_that_are_still_owned",),
    ),
)
