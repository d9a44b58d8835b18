"""Bugs that only a cluster shows. The simulator's scenarios have to find them."""

from tests.planted.bug import Bug

SCENARIO = "tests/server/test_simulated_cluster.py::test_scenarios_with_more_seeds"
QUORUM = "tests/server/metadata_store/test_quorum.py::"
NODES = "tests/server/test_unit_of_failure.py::"

BUGS = (
    Bug(
        "deposed controller publishes its own tail",
        "After a truncation a former leader applies changes that were never committed.",
        "server/metadata_store/fold.py",
        "while self._tail and self._tail[-1].header.next_offset > end_offset:",
        "while False:",
        (f"{SCENARIO}[deposed-controller]",),
        "M1",
    ),
    Bug(
        "replaced disk counts as a voter",
        "The leader finds voters by id alone, so an empty disk makes a majority.",
        "server/metadata_store/raft/leader.py",
        "if progress is not None and matches(progress.key, replica) else None",
        "if progress is not None else None",
        (f"{SCENARIO}[replaced-disk]",),
        "Q3",
    ),
    Bug(
        "voters change at the commit",
        "A new voter set is not in force when it is appended, so the old majority commits it.",
        "server/metadata_store/kraft/metadata_log.py",
        "        latest = self._local.history.latest\n",
        "        latest = self._local.history.below(self.high_watermark)\n",
        (f"{SCENARIO}[changing-voters]",),
        "Q3|Q7",
    ),
    Bug(
        "strays judged before the metadata has caught up",
        "A broker that has not heard the controller yet sets its live partitions aside.",
        "server/node.py",
        "        await metadata.caught_up()\n",
        "        from barnabas.server.storage.folders import FolderAction\n"
        "        fates = dict.fromkeys(self._manager.homes, FolderAction.SET_ASIDE)\n"
        "        await self._replica_manager.clear_out(fates)\n"
        "        await metadata.caught_up()\n",
        (f"{SCENARIO}[restarts]",),
        "P2|P8|lost",
    ),
    Bug(
        "internal topic made with the brokers at hand",
        "The first brokers to start make __consumer_offsets with fewer replicas than configured.",
        "server/controller/internal_topics.py",
        "return 1 if node.is_whole_cluster else node",
        "return len(node.image.cluster.brokers) or node",
        (f"{SCENARIO}[late-broker]",),
        "M6",
    ),
    Bug(
        "high watermark above a truncated log",
        "Truncation lowers the log's high watermark and not the replica's.",
        "server/replicas/replica_manager.py",
        "hosted.adopt_high_watermark()",
        "pass",
        (f"{SCENARIO}[unclean-election]",),
        "P9",
    ),
    Bug(
        "metadata acknowledged before it is synced",
        "A follower of the quorum fetches on while its last records are only in the page cache.",
        "server/metadata_store/kraft/quorum_fetcher.py",
        "if node.durable < node.log.end_offset:",
        "if False:",
        (f"{SCENARIO}[deposed-controller]",),
        "Q3",
    ),
    Bug(
        "emptied voter votes",
        "A voter that has lost its log helps to elect a leader that lacks committed records.",
        "server/metadata_store/raft/peers.py",
        "granted = node.may_vote_for(last) and _grants(",
        "granted = _grants(",
        (QUORUM + "test_a_voter_that_lost_records_does_not_vote_until_it_has_them_again",),
    ),
    Bug(
        "an outage of ZooKeeper counts as waiting",
        "A broker refuses to start because its dead predecessor's session could not expire.",
        "server/metadata_store/zookeeper/store.py",
        " and changes == self._connection_changes:",
        ":",
        (
            "tests/server/metadata_store/zookeeper/test_session_lease.py::test_a_broker_on_a_new_disk_outwaits_a_session_that_an_outage_prolongs",
        ),
        "took its predecessor",
    ),
    Bug(
        "one node takes two replicas",
        "A reassignment may name two brokers of one node, so one disk holds both copies.",
        "server/metadata/controller/assignments.py",
        "for broker in cluster.nodes.surplus(replicas):",
        "for broker in ():",
        (f"{NODES}test_among_faults",),
        "two replicas on a node",
    ),
    Bug(
        "one node counts twice for the minimum",
        "During a move within a node, its two copies satisfy min.insync.replicas=2.",
        "server/replicas/balancer_moves.py",
        "least += len(self._nodes.surplus(partition.isr))",
        "least += 0",
        (f"{NODES}test_two_copies_on_one_node_count_once_during_a_move",),
        "NOT_ENOUGH_REPLICAS",
    ),
    Bug(
        "moves that start together overfill a disk",
        "Each move of one tick is compared with the free space alone.",
        "server/metadata/balancer/machine.py",
        "incoming[node] += change.size",
        "pass",
        ("tests/server/test_balancer.py::test_moves_that_start_together_must_fit_together",),
    ),
    Bug(
        "an extra broker takes the id of a voter",
        "Only the ids of registered brokers count as taken.",
        "server/metadata/controller/node_rules.py",
        " or broker in voters",
        "",
        ("tests/server/metadata/test_nodes.py::test_an_extra_broker_takes_no_id_of_another_node",),
    ),
)
