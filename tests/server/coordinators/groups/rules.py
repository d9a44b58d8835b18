"""The rules of groups, offsets and transactions, and the tests for each.

Rules are numbered by subject. `test_rules.py` checks that every rule has an existing test, and that
every test in these files belongs to a rule.
"""

from typing import Final

from tests.server.coordinators.groups.rules_consumer import CONSUMER_FILES, CONSUMER_RULES
from tests.server.coordinators.transactions.rules import (
    TRANSACTION_FILES,
    TRANSACTION_FOLDERS,
    TRANSACTION_RULES,
)

CLASSIC, RULES_, OFFSETS = "test_classic_groups", "test_classic_rules", "test_offsets"
GROWTH = "test_growth"
FOLDERS: Final = {
    CLASSIC: "tests/server/coordinators/groups",
    RULES_: "tests/server/coordinators/groups",
    OFFSETS: "tests/server/coordinators/groups",
    "test_placement": "tests/server/coordinators",
    "test_framing": "tests/server/coordinators",
    "test_runtime": "tests/server/coordinators",
    "test_server_groups": "tests/server/hostile",
    GROWTH: "tests/server/coordinators/groups",
    "test_consumer_group_configs": "tests/server/config",
    "test_node_groups": "tests/server/coordinators/groups",
    **dict.fromkeys(CONSUMER_FILES, "tests/server/coordinators/groups"),
    "test_consumer_model": "tests/server/coordinators/groups",
    "test_consumer_invariants": "tests/server/coordinators/groups",
    "test_classic_model": "tests/server/coordinators/groups",
    "test_offsets_model": "tests/server/coordinators/groups",
    **TRANSACTION_FOLDERS,
}
WHOLE: Final = (CLASSIC, RULES_, OFFSETS, GROWTH, *CONSUMER_FILES, *TRANSACTION_FILES)
"""Files whose every test is named here."""

PLACEMENT: Final = {
    "1 partition: Java's hash of the id, arithmetic absolute value, modulo": (
        "test_placement.test_hash_of_java",
        "test_placement.test_the_absolute_value_is_taken_not_a_mask",
        "test_placement.test_the_smallest_hash_has_no_absolute_value",
    ),
    "1 key: type, then fields; value: version, then fields; null is a tombstone": (
        "test_framing.test_offset_commit_is_laid_out_as_kafka_does",
        "test_framing.test_a_null_value_is_a_tombstone",
        "test_framing.test_types_and_versions_of_later_releases_are_skipped",
        "test_framing.test_a_damaged_record_raises",
        "test_framing.test_a_truncated_value_raises",
    ),
    "1 what the topics are made with": (
        "test_runtime.test_the_offsets_topic_is_created_as_configured",
        "test_node_txn_offsets.test_the_transaction_state_topic_is_created_as_configured",
    ),
    "1 COORDINATOR_LOAD_IN_PROGRESS while a partition is read": (
        "test_runtime.test_a_request_times_out_waiting_for_a_load",
    ),
    "1 what clients are told of a refused write": (
        "test_runtime.test_client_errors_for_a_refused_write",
    ),
    "1 who is no coordinator says so": (
        "test_runtime.test_without_the_topic_there_is_no_coordinator",
        "test_runtime.test_stop_fails_all_waiting_requests",
    ),
    "1 a load reads the whole partition": (
        "test_runtime.test_used_partitions_are_loaded_at_the_start",
    ),
    "1 an answer that depends on records waits for the high watermark": (
        "test_runtime.test_the_reply_waits_for_the_high_watermark",
        "test_runtime.test_acknowledged_writes_survive_a_power_cut",
    ),
    "1 a refused write changes nothing": (
        "test_runtime.test_a_record_that_is_too_large_is_refused_and_changes_nothing",
        f"{CLASSIC}.test_a_new_group_that_the_log_refuses_is_forgotten",
    ),
}

JOINING: Final = {
    "2 an empty group id": ("test_server_groups.test_a_group_without_a_name",),
    "2 bounds of the session timeout": (f"{CLASSIC}.test_session_timeouts_have_bounds",),
    "2 a member id without a group": (f"{CLASSIC}.test_a_member_of_an_unknown_group_is_unknown",),
    "2 a full group": (
        f"{CLASSIC}.test_a_full_group_refuses_new_members",
        f"{RULES_}.test_during_a_rebalance_rejoined_members_count_against_the_maximum",
    ),
    "2 protocols have to fit": (f"{CLASSIC}.test_inconsistent_group_protocols_are_refused",),
    "2 v4+: MEMBER_ID_REQUIRED, a pending id with a session": (
        f"{CLASSIC}.test_a_dynamic_member_rejoins_with_its_assigned_id",
        f"{CLASSIC}.test_an_id_that_is_not_used_expires_with_its_session",
        f"{CLASSIC}.test_a_pending_member_may_leave",
        f"{GROWTH}.test_an_id_that_was_given_out_long_ago_is_forgotten_unless_it_is_used",
        f"{GROWTH}.test_the_oldest_issued_ids_are_evicted",
    ),
    "2 v0-3: added at once": (f"{CLASSIC}.test_before_version_4_a_member_joins_without_an_id",),
    "2 a known instance id without a member id replaces the member": (
        f"{CLASSIC}.test_a_rejoining_static_member_keeps_its_assignment_without_a_rebalance",
        f"{CLASSIC}.test_a_static_member_keeps_its_old_id_when_writing_the_new_one_fails",
        f"{CLASSIC}.test_a_rejoining_static_leader_need_not_assign",
        f"{CLASSIC}.test_a_static_member_with_another_protocol_causes_a_rebalance",
        f"{CLASSIC}.test_a_waiting_request_of_the_old_member_id_is_fenced",
    ),
    "2 a known id in CompletingRebalance or Stable": (
        f"{CLASSIC}.test_a_repeated_join_returns_the_current_generation",
        f"{CLASSIC}.test_a_rejoining_leader_triggers_a_rebalance",
    ),
    "2 a known id in Empty": (f"{RULES_}.test_an_empty_group_rejects_its_former_member",),
    "2 ids: client or instance, and something new": (
        f"{RULES_}.test_a_member_id_is_a_name_and_a_unique_suffix",
    ),
    "2 a new member has five minutes for its first rebalance": (
        f"{CLASSIC}.test_a_new_member_whose_client_is_gone_does_not_block_for_ever",
    ),
}

REBALANCING: Final = {
    "2 the first rebalance waits, longer while members come": (
        f"{CLASSIC}.test_the_first_rebalance_waits_while_members_keep_coming",
        f"{CLASSIC}.test_the_first_rebalance_waits_no_longer_than_the_rebalance_timeout",
    ),
    "2 complete when all have joined; generation + 1": (
        f"{CLASSIC}.test_a_new_member_makes_the_others_join_again",
    ),
    "2 who has not rejoined is dropped, static members stay": (
        f"{CLASSIC}.test_a_member_that_does_not_rejoin_in_time_is_removed",
        f"{CLASSIC}.test_static_members_stay_when_they_miss_a_rebalance",
    ),
    "2 the vote for the protocol": (
        f"{CLASSIC}.test_the_protocol_with_most_votes_among_those_common_to_all_is_taken",
    ),
    "2 the leader is kept if it rejoined, else the first who did": (
        f"{CLASSIC}.test_a_leader_that_does_not_rejoin_is_replaced",
    ),
    "2 an empty group: generation bump and record": (
        f"{CLASSIC}.test_a_group_is_empty_after_its_last_member_leaves_and_after_a_reload",
    ),
    "2 who waits in SyncGroup during a new rebalance": (
        f"{CLASSIC}.test_a_second_rebalance_fails_waiting_sync_requests",
    ),
    "2 SyncGroup: generation, protocol, phase": (
        f"{CLASSIC}.test_sync_checks_generation_and_protocol",
    ),
    "2 SyncGroup of the leader writes, then all are answered; missing members get nothing": (
        f"{CLASSIC}.test_members_without_an_assignment_get_an_empty_one",
        f"{RULES_}.test_the_generation_is_written_when_the_leader_brings_the_assignment",
    ),
    "2 SyncGroup whose write fails": (
        f"{CLASSIC}.test_an_assignment_that_the_log_refuses_starts_another_rebalance",
    ),
    "2 who does not sync in time is out": (
        f"{CLASSIC}.test_a_member_that_does_not_sync_is_removed",
    ),
}

STAYING: Final = {
    "2 Heartbeat, and sessions that end": (
        f"{CLASSIC}.test_heartbeats_keep_a_session",
        f"{RULES_}.test_a_heartbeat_during_a_rebalance_restarts_the_session",
    ),
    "2 LeaveGroup, member by member": (
        f"{CLASSIC}.test_leaving_starts_a_rebalance",
        f"{CLASSIC}.test_removing_a_member_fails_its_waiting_request",
        f"{CLASSIC}.test_an_administrator_removes_a_static_member_by_its_instance",
    ),
    "2 DescribeGroups": (
        f"{RULES_}.test_an_unknown_group_is_described_as_dead",
        f"{RULES_}.test_metadata_is_described_once_the_group_is_stable_and_assignments_always",
    ),
    "2 DeleteGroups": (
        f"{OFFSETS}.test_a_group_is_deleted_with_all_its_offsets",
        f"{OFFSETS}.test_a_group_of_very_many_offsets_is_deleted_incrementally",
        f"{OFFSETS}.test_a_commit_during_deletion_keeps_the_group",
        f"{OFFSETS}.test_deleting_a_large_group_can_be_retried_after_a_failed_write",
        f"{OFFSETS}.test_unload_returns_a_waiting_group_deletion",
    ),
    "2 after a load sessions begin anew; what is too large rebalances": (
        f"{CLASSIC}.test_a_reload_keeps_a_group_stable_and_restarts_its_sessions",
        f"{CLASSIC}.test_a_rebalance_under_way_is_forgotten_by_a_reload",
        f"{CLASSIC}.test_a_group_that_is_too_large_after_a_reload_has_to_shrink",
        f"{CLASSIC}.test_unload_returns_all_waiting_requests",
        f"{GROWTH}.test_after_a_load_sessions_restart_in_steps",
    ),
}

COMMITTED: Final = {
    "5 OffsetCommit without a group": (
        f"{OFFSETS}.test_a_group_without_members_can_store_offsets",
        f"{OFFSETS}.test_a_commit_with_a_generation_to_an_unknown_group_is_refused",
    ),
    "5 OffsetCommit of members": (
        f"{OFFSETS}.test_members_commit_in_their_generation_only",
        f"{OFFSETS}.test_commits_are_refused_only_between_join_and_sync",
        f"{OFFSETS}.test_a_commit_restarts_the_session",
    ),
    "5 metadata has a bound": (f"{OFFSETS}.test_metadata_has_a_bound",),
    "5 OffsetFetch: topics null, other topic ids, unstable offsets": (
        f"{OFFSETS}.test_a_fetch_without_topics_returns_all_offsets_of_the_group",
        f"{OFFSETS}.test_an_offset_is_not_returned_for_another_topic_id",
        f"{OFFSETS}.test_offsets_of_a_transaction_count_when_it_is_committed",
    ),
    "5 OffsetDelete": (f"{OFFSETS}.test_offsets_can_be_deleted_unless_the_topic_is_subscribed",),
    "5 TxnOffsetCommit: pending until the marker; the later record wins": (
        f"{OFFSETS}.test_offsets_of_an_aborted_transaction_are_forgotten",
        f"{OFFSETS}.test_a_later_plain_commit_wins_over_an_earlier_one_in_a_transaction",
        f"{OFFSETS}.test_of_two_transactions_the_later_record_wins_whatever_ends_first",
        f"{OFFSETS}.test_members_commit_in_transactions_too",
    ),
    "5 expiry: an empty group, since it became empty": (
        f"{OFFSETS}.test_offsets_of_an_empty_group_expire_with_it",
        f"{OFFSETS}.test_offsets_of_a_legacy_empty_group_expire_by_commit_time",
    ),
    "5 expiry: a stable group of consumers, topics that it does not read": (
        f"{OFFSETS}.test_offsets_of_topics_that_are_read_do_not_expire",
        f"{OFFSETS}.test_the_progress_of_a_redrive_does_not_expire",
    ),
    "5 expiry: a simple group": (
        f"{OFFSETS}.test_very_many_offsets_expire_incrementally",
        f"{OFFSETS}.test_a_group_of_very_many_offsets_expires_incrementally",
        f"{OFFSETS}.test_a_scan_of_very_many_offsets_pauses",
        f"{OFFSETS}.test_expiry_continues_after_the_log_refused_its_tombstones",
    ),
    "5 expiry: a group without offsets and members": (
        f"{GROWTH}.test_many_empty_groups_trigger_an_early_expiry",
    ),
    "5 expiry: otherwise never": (
        f"{RULES_}.test_offsets_of_members_that_are_no_consumers_do_not_expire",
        f"{RULES_}.test_offsets_do_not_expire_while_a_group_rebalances",
    ),
    "5 expiry: an explicit time": (
        f"{OFFSETS}.test_a_commit_may_set_its_retention_time",
        f"{OFFSETS}.test_an_offset_that_is_to_be_kept_for_ever_is_kept",
    ),
    "5 pending offsets block expiry": (f"{OFFSETS}.test_pending_offsets_do_not_expire",),
    "5 a deleted topic takes its offsets along": (
        f"{OFFSETS}.test_deleting_a_topic_deletes_its_offsets",
        f"{OFFSETS}.test_deleting_a_topic_deletes_very_many_offsets_incrementally",
    ),
    "8 numbers and fields of the records": (
        "test_framing.test_every_type_survives_in_every_version",
    ),
    "8 versions that are written": (f"{RULES_}.test_the_versions_of_the_records",),
    "8 type 0 is read only": (f"{RULES_}.test_legacy_offset_records_are_applied_as_by_kafka",),
}

MODELS: Final = {
    "2 all of it, beside a naive model": ("test_classic_model.test_random_histories",),
    "5 all of it, beside a naive model": ("test_offsets_model.test_random_histories",),
}

RULES: Final = {
    **MODELS,
    **PLACEMENT,
    **JOINING,
    **REBALANCING,
    **STAYING,
    **COMMITTED,
    **CONSUMER_RULES,
    **TRANSACTION_RULES,
}
