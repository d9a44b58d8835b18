"""The rules of consumer groups (KIP-848), and their tests.

See `rules`, which puts all of them together.
"""

from typing import Final

BEAT, MOVE, REGEX = "test_consumer_heartbeat", "test_consumer_migration", "test_consumer_regexes"
MODEL, INVARIANTS = "test_consumer_model", "test_consumer_invariants"
HELD, ASSIGNORS = "test_consumer_offsets", "test_assignors"
HASH, CONFIGS = "test_metadata_hash", "test_consumer_group_configs"

HEARTBEAT: Final = {
    "3 request checks": (f"{BEAT}.test_request_checks",),
    "3 version 0: the coordinator makes the id": (
        f"{BEAT}.test_version_0_gives_an_id_to_a_member_without_one",
    ),
    "3 a new group starts at epoch 1, its first member gets 2": (
        f"{BEAT}.test_the_first_member_gets_all_partitions_in_epoch_2",
    ),
    "3 an epoch is the member's, or the one before while it owns no more than it may": (
        f"{BEAT}.test_an_epoch_that_is_not_the_member_s_is_fenced",
        f"{BEAT}.test_the_previous_epoch_is_accepted_if_no_extra_partitions_are_owned",
        f"{BEAT}.test_a_restarted_member_rejoins_with_its_former_assignment",
    ),
    "3 epoch -1: it leaves, which bumps": (
        f"{BEAT}.test_leaving_bumps_the_group_and_frees_the_partitions",
    ),
    "3 epoch -2: a static member leaves for a while": (
        f"{BEAT}.test_a_static_member_that_left_temporarily_keeps_its_assignment",
        f"{BEAT}.test_a_static_member_that_does_not_rejoin_is_fenced",
        f"{BEAT}.test_a_temporary_leave_cancels_the_revocation_deadline",
    ),
    "3 GROUP_ID_NOT_FOUND, UNKNOWN_MEMBER_ID": (
        f"{BEAT}.test_unknown_groups_and_members",
        f"{BEAT}.test_a_group_of_another_type_is_not_found",
        f"{BEAT}.test_an_unknown_instance_is_refused",
    ),
    "3 GROUP_MAX_SIZE_REACHED": (f"{BEAT}.test_a_full_group_accepts_only_its_members",),
    "3 UNRELEASED_INSTANCE_ID, FENCED_INSTANCE_ID": (
        f"{BEAT}.test_joining_with_an_instance_id_in_use_fails_as_unreleased",
    ),
    "3 step 1 to 4: what is new is written, and nothing else": (
        f"{BEAT}.test_an_unchanged_heartbeat_writes_nothing_and_gets_no_assignment",
        f"{BEAT}.test_a_refused_write_leaves_no_group",
        f"{BEAT}.test_a_reloaded_group_is_the_same",
    ),
    "3 step 2: other subscriptions or other topics bump the group": (
        f"{BEAT}.test_changed_topics_bump_the_group_with_the_next_heartbeat",
        f"{BEAT}.test_unsubscribed_topics_do_not_bump_the_epoch",
        f"{BEAT}.test_another_subscription_bumps_the_group_and_revokes",
    ),
    "3 the metadata hash": (f"{HASH}.test_hashes_of_groups",),
    "3 step 3: the assignor most members prefer, once per interval": (
        f"{BEAT}.test_the_assignor_that_most_members_prefer",
        f"{BEAT}.test_an_assignment_is_kept_for_its_interval",
        f"{BEAT}.test_the_group_config_overrides_the_assignment_interval",
    ),
    "3 step 5: the session": (
        f"{BEAT}.test_a_silent_member_is_fenced_when_its_session_ends",
        f"{BEAT}.test_fencing_is_retried_after_a_failed_write",
        f"{BEAT}.test_a_heartbeat_whose_write_fails_restarts_the_session",
        f"{BEAT}.test_the_group_config_overrides_session_timeout_and_heartbeat_interval",
        f"{BEAT}.test_deadlines_restart_after_a_load",
    ),
    "3 reconciliation: revoked first, then given, kept ones keep their epochs": (
        f"{BEAT}.test_a_second_member_gets_its_share_after_the_first_gave_it_up",
        f"{BEAT}.test_omitting_owned_partitions_does_not_release_them",
        f"{BEAT}.test_kept_partitions_keep_their_epoch_and_added_ones_get_the_target_s",
    ),
    "3 reconciliation: who does not revoke in time is fenced": (
        f"{BEAT}.test_a_member_that_does_not_revoke_in_time_is_fenced",
    ),
    "3 reconciliation: a state that nobody knows": (
        f"{BEAT}.test_an_unknown_member_state_fences_the_member_until_it_rejoins",
    ),
}

EXPRESSIONS: Final = {
    "3 regular expressions are RE2's": (
        f"{REGEX}.test_expressions_that_re2_rejects",
        f"{REGEX}.test_expressions_follow_re2_semantics",
        f"{REGEX}.test_a_whole_name_has_to_match",
        f"{REGEX}.test_a_bad_expression_takes_linear_time",
        f"{REGEX}.test_a_stored_regex_over_the_size_limit_still_resolves",
    ),
    "3 they are resolved aside, against what the member may describe": (
        f"{REGEX}.test_expressions_resolve_asynchronously_and_then_bump_the_epoch",
        f"{REGEX}.test_a_regex_matches_only_topics_that_the_member_may_describe",
        f"{REGEX}.test_one_resolution_at_a_time",
        f"{REGEX}.test_a_resolution_for_a_deleted_group_changes_nothing",
        f"{REGEX}.test_many_topics_are_matched_in_slices",
        f"{REGEX}.test_an_expensive_regex_is_matched_one_topic_name_per_step",
    ),
    "3 they are resolved again after 10 s for new topics, 10 min in any case": (
        f"{REGEX}.test_resolutions_are_at_least_10_s_apart",
        f"{REGEX}.test_the_topics_are_looked_up_again_after_10_minutes",
        f"{REGEX}.test_a_known_expression_of_another_member_is_not_looked_up_again",
    ),
    "3 what they match is in the log": (
        f"{REGEX}.test_an_expression_without_members_is_forgotten",
        f"{REGEX}.test_names_can_replace_an_expression",
        f"{REGEX}.test_resolved_expressions_survive_a_load",
    ),
    "3 assignor uniform": (
        f"{ASSIGNORS}.test_uniform_keeps_what_a_member_has_up_to_its_share",
        f"{ASSIGNORS}.test_uniform_levels_members_with_different_topics",
        f"{ASSIGNORS}.test_uniform_is_even_and_moves_no_more_than_it_must",
    ),
    "3 assignor range": (
        f"{ASSIGNORS}.test_range_gives_contiguous_pieces_the_same_in_every_topic",
        f"{ASSIGNORS}.test_range_puts_static_members_first_by_their_instances",
    ),
    "3 either gives every partition to one reader": (
        f"{ASSIGNORS}.test_every_subscribed_partition_is_assigned_to_a_subscriber",
        f"{ASSIGNORS}.test_no_members_or_no_topics",
    ),
    "3 ConsumerGroupDescribe": (
        f"{HELD}.test_describe_reports_epochs_targets_and_pending_revocations",
        f"{HELD}.test_describe_reports_the_protocol_of_each_member",
        f"{HELD}.test_describe_does_not_find_groups_of_other_types",
        f"{HELD}.test_list_groups_reports_type_and_state",
    ),
    "14 configs of a group: within the limits, stored ones taken to the nearest": (
        f"{CONFIGS}.test_configs_of_a_group_have_limits",
        f"{CONFIGS}.test_group_configs_beyond_new_limits_are_clamped",
    ),
    "3 deletion": (f"{HELD}.test_only_an_empty_group_can_be_deleted",),
}

MIGRATION: Final = {
    "4 empty groups change their type": (
        f"{MOVE}.test_an_empty_classic_group_becomes_a_consumer_group",
        f"{MOVE}.test_an_empty_consumer_group_becomes_a_classic_one",
        f"{MOVE}.test_a_refused_new_classic_group_leaves_the_consumer_group_there",
    ),
    "4 the migration policy": (
        f"{CONFIGS}.test_the_migration_policy_decides_whether_group_protocols_mix",
    ),
    "4 online upgrade": (
        f"{MOVE}.test_the_first_member_of_the_new_protocol_converts_the_group",
        f"{MOVE}.test_a_version_0_join_uses_its_session_timeout_as_the_sync_deadline",
        f"{MOVE}.test_an_upgrade_makes_waiting_members_rejoin",
        f"{MOVE}.test_an_upgrade_during_a_rebalance_leaves_no_partition_without_a_reader",
        f"{MOVE}.test_a_refused_upgrade_leaves_requests_waiting",
        f"{MOVE}.test_a_group_that_cannot_be_upgraded_returns_group_id_not_found",
        f"{MOVE}.test_no_classic_member_where_migration_is_disabled",
    ),
    "4 classic members inside a consumer group": (
        f"{MOVE}.test_classic_members_are_reconciled_through_joins",
        f"{MOVE}.test_a_classic_member_waits_for_partitions_that_others_still_own",
        f"{MOVE}.test_errors_of_classic_members",
        f"{MOVE}.test_a_new_classic_member_is_given_an_id_first",
        f"{MOVE}.test_a_classic_member_that_does_not_join_again_in_time_is_fenced",
        f"{MOVE}.test_a_classic_member_that_does_not_sync_in_time_is_fenced",
        f"{MOVE}.test_a_classic_member_becomes_one_of_the_new_protocol",
        f"{MOVE}.test_members_of_both_protocols_leave_by_leave_group",
    ),
    "4 the last member of the new protocol leaves a classic group": (
        f"{MOVE}.test_the_group_downgrades_when_its_last_kip_848_member_leaves",
        f"{MOVE}.test_a_downgrade_assigns_no_partition_twice",
        f"{MOVE}.test_an_upgrade_soon_after_a_downgrade_assigns_no_partition_twice",
        f"{MOVE}.test_a_downgraded_group_knows_all_protocols_of_its_members",
        f"{MOVE}.test_a_downgrade_cut_short_by_a_crash_still_rebalances",
        f"{MOVE}.test_a_refused_downgrade_leaves_the_consumer_group_there",
        f"{MOVE}.test_the_group_downgrades_when_its_last_kip_848_member_is_fenced",
        f"{MOVE}.test_no_downgrade_where_it_is_disabled",
        f"{MOVE}.test_no_downgrade_to_a_group_that_would_be_too_large",
        f"{MOVE}.test_a_static_member_replaced_by_a_classic_one_downgrades_the_group",
        f"{MOVE}.test_a_downgrade_with_a_stale_assignment_rebalances",
        f"{MOVE}.test_a_static_member_that_downgrades_the_group_gets_no_unreleased_partition",
        f"{MOVE}.test_a_member_waiting_for_a_static_member_that_downgrades_is_not_forgotten",
    ),
}

OFFSETS_OF_CONSUMERS: Final = {
    "5 OffsetCommit in a consumer group": (
        f"{HELD}.test_a_member_commits_and_reads_in_its_epoch",
        f"{HELD}.test_commits_from_invalid_members_are_refused",
        f"{HELD}.test_classic_members_get_the_classic_error",
        f"{HELD}.test_an_administrator_sets_offsets_of_an_empty_group_only",
    ),
    "5 a late commit counts for what was held since (KIP-1251)": (
        f"{HELD}.test_an_old_epoch_may_commit_for_a_partition_owned_since_that_epoch",
        f"{HELD}.test_a_member_may_commit_for_a_partition_that_is_being_revoked",
        f"{HELD}.test_one_unowned_partition_fails_the_whole_stale_commit",
    ),
    "5 OffsetFetch in a consumer group": (f"{HELD}.test_fetches_from_invalid_members_are_refused",),
    "5 TxnOffsetCommit in a consumer group": (f"{HELD}.test_commits_in_transactions",),
    "5 OffsetDelete in a consumer group": (
        f"{HELD}.test_offsets_of_a_topic_that_is_read_cannot_be_deleted",
    ),
    "5 expiry in a consumer group; offsets outlive a change of type": (
        f"{HELD}.test_unsubscribed_offsets_expire_and_then_the_empty_group",
        f"{HELD}.test_offsets_survive_an_upgrade_and_a_downgrade",
    ),
}

TOGETHER: Final = {
    "3 heartbeats and regular expressions, beside a naive model": (
        f"{MODEL}.test_random_groups_match_the_model",
    ),
    "proof 4 G1 to G4": (
        f"{INVARIANTS}.test_random_histories",
        f"{INVARIANTS}.test_an_unreleased_partition_is_not_reassigned",
    ),
}

CONSUMER_RULES: Final = {
    **TOGETHER,
    **HEARTBEAT,
    **EXPRESSIONS,
    **MIGRATION,
    **OFFSETS_OF_CONSUMERS,
}
CONSUMER_FILES: Final = (BEAT, MOVE, REGEX, HELD, ASSIGNORS, HASH)
