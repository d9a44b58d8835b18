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
        "heads = list(map(self._term.head, keys, indexed))",
        "heads = [max([at, *(each for each in self._term.recent.get(key, ()) "
        "if each.offset < self.hosted.replica.high_watermark)]) for key, at in zip(keys, indexed)]",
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
        "broken: .*(lost|read|stale)",
    ),
    Bug(
        "a store's conflicts and reads rest on what is not committed",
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
        "if complete and still_leads and",
        "if still_leads and",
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
        "a store's client forgets that it has retried",
        "A lost response turns a stored append into a conflict.",
        "client/events/store.py",
        "(call.unanswered or may_be_repeat)",
        "may_be_repeat",
        HISTORIES,
        "broken: .*loser",
    ),
)
