"""Bugs that let a rolling restart go on too early, or stall it."""

from tests.planted.bug import Bug

FILE = "server/monitoring/restart_checks.py"
TESTS = "tests/server/monitoring/test_restart_checks.py::"

BUGS = (
    Bug(
        "readiness counts the replicas of other nodes",
        "One node that is down makes all nodes unready.",
        FILE,
        "if r.broker == own and r.has_leader]",
        "if r.has_leader]",
        (TESTS + "test_a_lagging_replica_fails_in_sync_on_its_node_and_can_stop_on_the_others",),
        "out of sync",
    ),
    Bug(
        "a node stops while another is stopping",
        "Two voters of three are down at once.",
        FILE,
        "each.fenced or each.in_controlled_shutdown",
        "each.fenced",
        (TESTS + "test_no_node_can_stop_while_another_is_down",),
        "down or stopping",
    ),
)
