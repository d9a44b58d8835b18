"""Bugs in consumer groups (KIP-848): who owns what, in which epoch, and who may say so."""

from tests.planted.bug import Bug

BEAT = "tests/server/coordinators/groups/test_consumer_heartbeat.py::"
MOVE = "tests/server/coordinators/groups/test_consumer_migration.py::"
COMMIT = "tests/server/coordinators/groups/test_consumer_offsets.py::"
REGEX = "tests/server/coordinators/groups/test_consumer_regexes.py::"
ASSIGN = "tests/server/coordinators/groups/test_assignors.py::"

MODEL = (
    "tests/server/coordinators/groups/test_consumer_model.py::test_random_groups_match_the_model"
)

BUGS = (
    Bug(
        "a partition's epoch is the member's",
        "A partition counts as held since the member's former epoch: stale commits are taken.",
        "server/coordinators/groups/consumer/reconcile.py",
        "**dict.fromkeys(parts, goal.epoch)",
        "**dict.fromkeys(parts, member.epoch)",
        (MODEL,),
    ),
    Bug(
        "who left for a while owes what it had to revoke",
        "After a load a static member is taken out before its session ends.",
        "server/coordinators/groups/consumer/leaving.py",
        "member.state is not MemberState.UNREVOKED or member.epoch == LEFT_TEMPORARILY",
        "member.state is not MemberState.UNREVOKED",
        (BEAT + "test_a_temporary_leave_cancels_the_revocation_deadline",),
    ),
    Bug(
        "a partition with two owners",
        "A member gets a partition that another one has not given up.",
        "server/coordinators/groups/consumer/reconcile.py",
        "free = [p for p in wanted if p in own or p not in taken]",
        "free = wanted",
        (BEAT + "test_a_second_member_gets_its_share_after_the_first_gave_it_up",),
    ),
    Bug(
        "revoked without a word",
        "A member that does not say what it owns counts as having given up all.",
        "server/coordinators/groups/consumer/reconcile.py",
        "    if owned is None:\n        return True",
        "    if owned is None:\n        return False",
        (BEAT + "test_omitting_owned_partitions_does_not_release_them",),
    ),
    Bug(
        "a former epoch for everything",
        "A heartbeat of the former epoch is taken whatever the member owns.",
        "server/coordinators/groups/consumer/heartbeat.py",
        "if epoch == member.previous_epoch and epoch < member.epoch and owned is not None:",
        "if epoch == member.previous_epoch:\n        return\n    if owned is not None:",
        (BEAT + "test_an_epoch_that_is_not_the_member_s_is_fenced",),
    ),
    Bug(
        "a late commit for another's partition",
        "A commit of an earlier epoch is taken for a partition that the member got later.",
        "server/coordinators/groups/consumer/commits.py",
        "return since is not None and since <= epoch",
        "return since is not None",
        (COMMIT + "test_an_old_epoch_may_commit_for_a_partition_owned_since_that_epoch",),
    ),
    Bug(
        "an instance taken away",
        "A second process gets the place of a static member that is there.",
        "server/coordinators/groups/consumer/heartbeat.py",
        "if found.classic is None and found.epoch != LEFT_TEMPORARILY:",
        "if False:",
        (BEAT + "test_joining_with_an_instance_id_in_use_fails_as_unreleased",),
    ),
    Bug(
        "an assignment at every join",
        "The interval between assignments is not kept.",
        "server/coordinators/groups/consumer/target_computation.py",
        "if group.assignment_epoch >= group_epoch or not _is_due(state, group, now):",
        "if group.assignment_epoch >= group_epoch:",
        (BEAT + "test_an_assignment_is_kept_for_its_interval",),
    ),
    Bug(
        "topics that nobody notices",
        "A group does not go on when its topics get partitions.",
        "server/coordinators/groups/shard.py",
        "                group.metadata_changed()",
        "                group.refresh_epoch = 0",
        (BEAT + "test_changed_topics_bump_the_group_with_the_next_heartbeat",),
    ),
    Bug(
        "a member that revokes for ever",
        "Nobody looks at how long a member takes to give up its partitions.",
        "server/coordinators/groups/consumer/steps.py",
        "            effects.set_timer(timer, now.monotonic + after.rebalance_timeout_ms)",
        "            pass",
        (BEAT + "test_a_member_that_does_not_revoke_in_time_is_fenced",),
    ),
    Bug(
        "lost in the upgrade",
        "Who waits in a classic group hears nothing when it becomes a consumer group.",
        "server/coordinators/groups/consumer/upgrade.py",
        "        if member.joining is not None:\n",
        "        if False:\n",
        (MOVE + "test_an_upgrade_makes_waiting_members_rejoin",),
    ),
    Bug(
        "no rebalance after a downgrade",
        "The partitions of the member that left stay without an owner.",
        "server/coordinators/groups/consumer/downgrade.py",
        "    if rebalance:\n",
        "    if False:\n",
        (MOVE + "test_the_group_downgrades_when_its_last_kip_848_member_leaves",),
    ),
    Bug(
        "a static member that downgrades too quietly",
        "A classic member that replaces the last one of KIP-848 reads what another still has.",
        "server/coordinators/groups/consumer/classic_members.py",
        "group.assignment_epoch == epoch and all(",
        "group.assignment_epoch == epoch or all(",
        (
            MOVE + "test_a_static_member_that_downgrades_the_group_gets_no_unreleased_partition",
            MOVE + "test_a_member_waiting_for_a_static_member_that_downgrades_is_not_forgotten",
        ),
    ),
    Bug(
        "an upgrade that forgets a rebalance",
        "A static member that upgrades its group during a rebalance leaves partitions unread.",
        "server/coordinators/groups/consumer/upgrade.py",
        "        group.metadata_hash = ~group.metadata_hash\n",
        "        pass\n",
        (MOVE + "test_an_upgrade_during_a_rebalance_leaves_no_partition_without_a_reader",),
    ),
    Bug(
        "a downgraded group as the log has it",
        "A downgraded group counts as stable: nobody is told to join again.",
        "server/coordinators/groups/shard.py",
        "self.state.take_downgraded(record) or group_of(group_id, value)",
        "group_of(group_id, value)",
        (MOVE + "test_a_downgrade_assigns_no_partition_twice",),
    ),
    Bug(
        "a target taken for what members have",
        "An upgrade soon after a downgrade gives away what a classic member still reads.",
        "server/coordinators/groups/consumer/downgrade.py",
        "_held(group.members[source]) if rebalance else group.target_of(source)",
        "group.target_of(source)",
        (MOVE + "test_an_upgrade_soon_after_a_downgrade_assigns_no_partition_twice",),
    ),
    Bug(
        "a downgrade forgotten by a crash",
        "After a crash the partitions of the member that left stay without an owner.",
        "server/coordinators/groups/restart.py",
        "if group.needs_rebalance or len(",
        "if len(",
        (MOVE + "test_a_downgrade_cut_short_by_a_crash_still_rebalances",),
    ),
    Bug(
        "a deadline that counts once",
        "A dead member keeps its partitions for good because the log did not take its end.",
        "server/coordinators/groups/shard.py",
        "            effects.refused = lambda _: _retry_fence(key, now)\n",
        "",
        (BEAT + "test_fencing_is_retried_after_a_failed_write",),
    ),
    Bug(
        "topics that must not be known",
        "A regular expression matches topics that its member may not describe.",
        "server/coordinators/group_coordinator.py",
        "allowed = {name for name in set().union(*found.values()) if may_describe(name)}",
        "allowed = set().union(*found.values())",
        (
            "tests/server/config/test_consumer_group_configs.py::"
            "test_an_unauthorized_topic_cannot_be_subscribed_to_by_name_or_regex",
        ),
    ),
    Bug(
        "an expression that finds no new topics",
        "Topics that come later are not found by the regular expressions that match them.",
        "server/coordinators/groups/consumer/subscriptions.py",
        "        or last.version < state.last_new_topics\n",
        "",
        (MODEL,),
    ),
    Bug(
        "a part of a name",
        "A regular expression need not match the whole name.",
        "server/coordinators/core/expressions.py",
        "re2.Set.FullMatchSet(",
        "re2.Set.SearchSet(",
        (REGEX + "test_a_whole_name_has_to_match",),
    ),
    Bug(
        "uneven shares",
        "The uniform assignor gives the extra partitions to one member.",
        "server/coordinators/groups/consumer/assignors/uniform.py",
        "            extra -= 1\n        elif extra:",
        "            extra -= 0\n        elif extra:",
        (ASSIGN + "test_uniform_is_even_and_moves_no_more_than_it_must",),
    ),
)
