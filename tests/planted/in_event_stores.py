"""Bugs in the event store that the checker of its histories must notice."""

from tests.planted.bug import Bug

HISTORIES = ("tests/client/events/test_histories.py::test_a_simulated_history",)
SERVING = "server/events/serving.py"
WAITS = "if self._rests_on >= hosted.replica.high_watermark:"

BUGS = (
    Bug(
        "a store ignores its writes in flight",
        "Two appends at the same version both win, if they come within one commit.",
        SERVING,
        "heads = await self._heads([*keys, *ids], committed=False)",
        "heads = await self._heads([*keys, *ids], committed=True)",
        HISTORIES,
        "broken: .*version",
    ),
    Bug(
        "a store answers before the commit",
        "An acknowledged append is lost with its leader.",
        SERVING,
        WAITS,
        "if False:",
        HISTORIES,
        "broken: .*(lost|read|repeat|stale)",
    ),
    Bug(
        "a store's conflicts rest on what is not committed",
        "A caller is told of events that are then lost with their leader.",
        SERVING,
        WAITS,
        "if self._stored and self._rests_on >= hosted.replica.high_watermark:",
        ("tests/client/events/test_faults.py::test_no_answer_rests_on_what_is_not_committed",),
    ),
    Bug(
        "a store's new leader serves without catching up",
        "It gives out versions that its log has already.",
        "server/events/partition.py",
        "known_end = max(index.stamp.end, 0 if found.data else upper)",
        "known_end = own.end_offset",
        HISTORIES,
        "broken: .*(version|stale)",
    ),
    Bug(
        "a store's leader answers reads without its lease",
        "A leader that was replaced returns a history without the newest events.",
        SERVING,
        "if not self._stored and hosted.replica.followers and not hosted.keeps_lead():",
        "if False:",
        HISTORIES,
        "broken: .*stale",
    ),
    Bug(
        "a store's index forgets the ids",
        "A command that comes again is stored again.",
        "server/events/decision.py",
        "for id, place in firsts.items() if id)",
        "for id, place in firsts.items() if not id)",
        ("tests/client/events/test_faults.py::test_a_repeat_is_recognised_after_every_restart",),
    ),
    Bug(
        "a store's reads see what is not committed",
        "A caller is told of events that are then lost with their leader.",
        SERVING,
        "await self._heads([read.key], committed=True)",
        "await self._heads([read.key], committed=False)",
        ("tests/client/events/test_faults.py::test_a_stuck_append_delays_no_read",),
    ),
)
