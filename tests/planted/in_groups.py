"""Bugs in groups and committed offsets."""

from tests.planted.bug import Bug

GROUPS = "tests/server/coordinators/groups/test_classic_groups.py::"
OFFSETS = "tests/server/coordinators/groups/test_offsets.py::"
MODEL = "tests/server/coordinators/groups/test_classic_model.py::test_random_histories"
CRASHES = "tests/server/crashes/test_crash_groups.py::test_recovery_from_a_sample_of_crash_images"
CONSUMERS = "tests/server/coordinators/groups/test_consumer_invariants.py::test_random_histories"
OFFSETS_MODEL = "tests/server/coordinators/groups/test_offsets_model.py::test_random_histories"

RUNTIME = "tests/server/coordinators/test_runtime.py::"
REPEATS = "tests/server/coordinators/test_fast_path.py::"

BUGS = (
    Bug(
        "the short way knows no generations",
        "A member of an earlier generation goes on committing with the bytes that it always sent.",
        "server/coordinators/groups/fast_path.py",
        "and group.generation == self.generation",
        "and group.generation >= self.generation",
        (REPEATS + "test_an_old_generation_is_rejected",),
    ),
    Bug(
        "the short way forgets the topic's id",
        "Offsets of a topic that was deleted are committed for the new one under its name.",
        "server/coordinators/fast_path.py",
        "or topics.get(topic.name) is not topic",
        "or topic.name not in topics",
        (REPEATS + "test_a_deleted_or_recreated_topic_is_noticed",),
    ),
    Bug(
        "tags are taken for an offset",
        "The start of a commit with unknown tags is remembered: a later one is misread.",
        "server/coordinators/fast_path.py",
        "or part.unknown_tags",
        "or False",
        (REPEATS + "test_commits_that_differ_from_the_cached_one_take_the_normal_path[9]",),
    ),
    Bug(
        "a heartbeat that counts for nothing",
        "Heartbeats on the short way are answered, and the session ends all the same.",
        "server/coordinators/fast_path.py",
        "        runtime.timers.set(known.timer, request.began_ns // _MS + session_ms)\n",
        "",
        (REPEATS + "test_a_heartbeat_or_commit_restarts_the_session[heartbeat]",),
    ),
    Bug(
        "stale generations commit",
        "A member of an earlier generation overwrites the offsets of the present owner.",
        "server/coordinators/groups/offsets/commit.py",
        "if not error and generation != group.generation:",
        "if not error and generation > group.generation:",
        (OFFSETS + "test_members_commit_in_their_generation_only",),
    ),
    Bug(
        "a refused replacement stays",
        "A static member keeps the new id that the log did not take: a crash brings the old back.",
        "server/coordinators/groups/classic/join.py",
        "    group.undo_replacement(new, old)\n",
        "",
        (GROUPS + "test_a_static_member_keeps_its_old_id_when_writing_the_new_one_fails",),
    ),
    Bug(
        "expiry ends with a refused write",
        "After the log has refused tombstones once, nothing expires until the next start.",
        "server/coordinators/groups/shard.py",
        "effects.refused = lambda _: self._expire_later(now)",
        "pass",
        (OFFSETS + "test_expiry_continues_after_the_log_refused_its_tombstones",),
    ),
    Bug(
        "an earlier offset wins at the marker",
        "The end of a transaction brings back an offset that was overwritten since.",
        "server/coordinators/groups/offsets/table.py",
        "committed.record_offset > current.record_offset",
        "committed.record_offset != current.record_offset",
        (
            OFFSETS + "test_a_later_plain_commit_wins_over_an_earlier_one_in_a_transaction",
            OFFSETS_MODEL,
        ),
    ),
    Bug(
        "assignments answered before they are written",
        "A leader's assignment is given out and not stored: after a crash members own other ones.",
        "server/coordinators/groups/classic/sync.py",
        "    write_generation(effects, group, assignments)\n",
        "",
        (MODEL,),
    ),
    Bug(
        "late members keep their place",
        "A dynamic member that missed a rebalance stays, and owns what others got.",
        "server/coordinators/groups/classic/rebalance.py",
        "if m.joining is None and m.instance_id is None]",
        "if m.joining is None and m.instance_id == m.member_id]",
        (GROUPS + "test_a_member_that_does_not_rejoin_in_time_is_removed", MODEL),
    ),
    Bug(
        "offsets answered before they are safe",
        "A commit is acknowledged when it is appended: a power cut takes it back.",
        "server/coordinators/runtime.py",
        "if pending.end_offset <= hosted.replica.high_watermark and not slot.pending:",
        "if not slot.pending:",
        (
            "tests/server/coordinators/test_runtime.py"
            "::test_the_reply_waits_for_the_high_watermark",
            CRASHES + "[offset commits]",
        ),
    ),
    Bug(
        "a whole group is answered at once",
        "Everybody's events wait until each member of a large group has its answer.",
        "server/coordinators/runtime.py",
        "if response is _CACHED_RESPONSE or len(replies) == 1:",
        "if replies:",
        (
            "tests/server/coordinators/groups/test_large_groups.py::test_a_rebalance_is_spread_over_many_loop_iterations",
        ),
    ),
    Bug(
        "the end of the log is not loaded",
        "A coordinator's shard lacks the last batch of its partition after a start.",
        "server/coordinators/loading.py",
        "read(source, offset, READ_BYTES, source.written_offset,",
        "read(source, offset, READ_BYTES, source.written_offset - 1,",
        (RUNTIME + "test_acknowledged_writes_survive_a_power_cut",),
    ),
    Bug(
        "an offset is loaded into a group that is gone",
        "Behind a tombstone, offsets go where those of the former group were: nobody finds them.",
        "server/coordinators/groups/shard.py",
        "self._bulk.forget()",
        "pass",
        (
            "tests/server/coordinators/groups/test_bulk_offsets.py::test_a_group_deleted_during_the_load_is_recreated",
        ),
    ),
    Bug(
        "a load never pauses",
        "A shard of very many records is loaded in one go: nobody else is served meanwhile.",
        "server/scheduling/scheduler.py",
        "return self._checks >= MAX_CHECKS or self._scheduler.now_ns() >= self._end_ns",
        "return False",
        (
            "tests/server/coordinators/test_loading.py"
            "::test_a_load_slice_is_bounded_in_records_even_when_the_clock_stands_still",
        ),
    ),
    Bug(
        "markers are not loaded",
        "Offsets of a committed transaction stay pending after a start.",
        "server/coordinators/loading.py",
        "shard.replay_marker(header.producer_id, header.producer_epoch, commit=commit)",
        "pass",
        ("tests/server/coordinators/test_loading.py::test_markers_are_replayed",),
    ),
    Bug(
        "a joined member is not missed",
        "A rebalance ends while members are on their way: they are put out over and over.",
        "server/coordinators/groups/classic/group.py",
        "return not self.pending_ids and self.joined == len(self.members)",
        "return self.joined == len(self.members)",
        (GROUPS + "test_a_pending_member_may_leave", MODEL),
    ),
    Bug(
        "partitions handed over before they are free",
        "A member is given what another one has not given up yet.",
        "server/coordinators/groups/consumer/reconcile.py",
        "free = [p for p in wanted if p in own or p not in taken]",
        "free = list(wanted)",
        (CONSUMERS,),
    ),
    Bug(
        "a revocation is over before it is confirmed",
        "What a member was asked to give up is free before the member says that it has.",
        "server/coordinators/groups/consumer/reconcile.py",
        "            if _owns_any(owned, member.revoking):",
        "            if owned is None:",
        (
            "tests/server/coordinators/groups/test_consumer_invariants.py"
            "::test_an_unreleased_partition_is_not_reassigned",
        ),
    ),
    Bug(
        "assignments are kept without a bound",
        "Leaders of many groups fill the node's memory.",
        "server/coordinators/groups/classic/sync.py",
        "state.weights.admit(group, 0, more)",
        "state.weights.admit(group, 0, 0)",
        (
            "tests/server/config/test_kept_state.py::test_large_members_leave_capacity_for_ordinary_ones",
        ),
    ),
)
