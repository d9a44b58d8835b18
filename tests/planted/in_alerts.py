"""Bugs in the node's metrics by which an alert would fire wrongly, or never."""

from tests.planted.bug import Bug

T = "tests/project/alerts/test_node_metrics.py::test_"

BUGS = (
    Bug(
        "under min ISR ignores the replication factor",
        "A partition that takes writes counts as refusing them, and pages for ever.",
        "server/monitoring/metrics/cluster.py",
        "needed = min(hosted.min_insync_replicas if hosted else least, len(partition.replicas))",
        "needed = least",
        (T + "a_topic_with_fewer_replicas_than_the_minimum_takes_writes_and_is_not_under_it",),
    ),
)
