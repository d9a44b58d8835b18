"""Bugs in the server, the metadata log and the host: promises, order, sessions, devices."""

from __future__ import annotations

from tests.planted.bug import Bug

MEMORY = "tests/server/network/test_memory_budget.py::"
CONNECTION = "tests/server/network/test_connection.py::"
FRAMING = "tests/server/network/test_framing.py::"
SESSIONS = "tests/server/replicas/test_fetch_sessions.py::"
FETCH = "tests/server/handlers/test_node_fetch.py::"
TRICKLE = "tests/server/network/test_trickling_frames.py::"
SLOW = "tests/server/network/test_slow_transfers.py::"
PRODUCE = "tests/server/handlers/test_node_produce.py::"
METADATA = "tests/server/metadata_store/test_metadata_log.py::"
DRIVER = "tests/server/metadata_store/test_quorum_driver.py::"
HOST = "tests/host/test_host_disk.py::"
SEEDS = "tests/server/test_simulated_node.py::test_seeds"
VIOLATED = r"^\d+ violations(.|\n)*\b({})\b"

BUGS = (
    Bug(
        "client work does not yield",
        "Deferred work and time slices run in each of the iterations that an event goes through.",
        "server/scheduling/scheduler.py",
        "and self._yields < MAX_YIELDS:",
        "and self._yields < 0:",
        (
            "tests/server/scheduling/test_scheduler.py::test_deferred_work_yields_to_events_but_does_not_starve",
        ),
    ),
    Bug(
        "any client is a replica",
        "A client without ClusterAction gets the replicas' memory and priority by its client id.",
        "server/datapath/network/connection.py",
        "if not self._logging_in and context.may_act_as_node(self):",
        "if context:",
        ("tests/server/network/test_traffic_classes.py::test_a_higher_class_needs_cluster_action",),
    ),
    Bug(
        "acknowledged before the sync",
        "The high watermark follows what is written, not what is synced.",
        "server/datapath/replicas/partition.py",
        "safe = log.durable_offset if self.synced else log.written_offset",
        "safe = log.written_offset",
        (SEEDS,),
        # The node may itself notice that committed records are gone, and then refuses to read on.
        VIOLATED.format("lost|P6|P7") + "|^the last reading gets CORRUPT_MESSAGE",
    ),
    Bug(
        "acknowledged before the write",
        "acks=1 is answered when the records are in memory only.",
        "server/datapath/handlers/delayed_produce.py",
        "end > hosted.log.written_offset or end > hosted.local_offset",
        "end > hosted.log.end_offset",
        (PRODUCE + "test_the_response_waits_for_the_write_or_sync_that_acks_requires",),
    ),
    Bug(
        "acknowledged one early",
        "acks=all is answered when the high watermark is one record short.",
        "server/datapath/replicas/partition.py",
        "self._acks.release(self, self.replica.high_watermark)",
        "self._acks.release(self, self.replica.high_watermark + 1)",
        (
            "tests/server/replicas/test_partitions.py::test_a_waiter_completes_at_its_offset_and_not_before",
        ),
    ),
    Bug(
        "read beyond the high watermark",
        "Consumers are given records that may still be lost.",
        "server/datapath/handlers/delayed_fetch.py",
        "if self.committed_only else result.high_watermark",
        "if self.committed_only else hosted.log.end_offset",
        (SEEDS,),
        VIOLATED.format("P6"),
    ),
    Bug(
        "aborted transactions not named",
        "read_committed consumers are not told which records to leave out.",
        "server/handlers/common/stored_reads.py",
        "aborted=fetch.committed_only,\n                span",
        "aborted=False,\n                span",
        (FETCH + "test_read_committed_stops_at_open_transactions_and_names_aborted_ones",),
    ),
    Bug(
        "session forgets a partition",
        "A partition that did not fit into a response is not looked at again until it changes.",
        "server/datapath/replicas/fetch_sessions.py",
        "(unread and not has_data) or ",
        "",
        (FETCH + "test_sessions_rotate_between_partitions",),
    ),
    Bug(
        "session is not told",
        "A long poll does not hear of new records of its partition.",
        "server/datapath/replicas/fetch_sessions.py",
        "hosted.add_reader(self, self.session.replica_id >= 0)",
        "pass",
        (FETCH + "test_a_parked_fetch_is_woken_by_new_records",),
    ),
    Bug(
        "nothing beside those who do not read",
        "Clients that do not read their answers keep everybody else from the smallest event.",
        "server/datapath/handlers/delayed_fetch.py",
        "budget -= max(0, self.response_bytes - FETCH_CROWDED_BYTES)",
        "budget = 0",
        (FETCH + "test_small_batches_arrive_when_response_memory_is_exhausted",),
    ),
    Bug(
        "only what is read counts for min_bytes",
        "A consumer that is far behind waits in vain at the end of a segment, or with a full response.",
        "server/datapath/handlers/delayed_fetch.py",
        "look.enough = self._enough_waiting()",
        "pass",
        (FETCH + "test_a_fetch_waits_only_while_less_than_min_bytes_are_there",),
    ),
    Bug(
        "the next request waits for the one behind it",
        "Who once sent byte by byte is read late for ever: the kernel goes on collecting.",
        "server/datapath/network/connection.py",
        "self._expect(frame, 1)\n",
        "self._memory.limit\n",
        (TRICKLE + "test_a_trickling_frame_is_read_when_the_rest_has_arrived",),
    ),
    Bug(
        "session waits for nobody",
        "A lost connection takes away the waiter of the next poll of its session.",
        "server/datapath/handlers/delayed_fetch.py",
        "if self.session.waiter == self._wake:",
        "if self.session.waiter is not None:",
        (FETCH + "test_a_lost_connection_does_not_cancel_the_next_fetch_of_its_session",),
    ),
    Bug(
        "former failure remembered",
        "A partition that was deleted while it was opened cannot be used when it comes again.",
        "server/replicas/partition_table.py",
        "replica.refusal = error.code",
        "self.replicas.of(key).refusal = error.code",
        (
            "tests/server/replicas/test_partitions.py::"
            "test_an_open_failure_of_a_deleted_partition_is_not_cached",
        ),
    ),
    Bug(
        "session keeps its epoch",
        "A fetch session takes the same request twice.",
        "server/datapath/replicas/fetch_sessions.py",
        "session.epoch = next_epoch(epoch)",
        "session.epoch = epoch",
        (SESSIONS + "test_a_session_is_found_and_advances",),
    ),
    Bug(
        "a read is begun in one go",
        "Thousands of small requests of one read hold the loop together.",
        "server/datapath/network/connection.py",
        "left -= 1\n            self._receive(",
        "self._receive(",
        (FRAMING + "test_one_read_starts_a_bounded_number_of_requests_per_loop_iteration",),
    ),
    Bug(
        "a backlog is begun in one go",
        "What waited for one answer holds the loop, however much it is.",
        "server/datapath/network/connection.py",
        "left -= 1\n            backlog.popleft()",
        "backlog.popleft()",
        (FRAMING + "test_requests_unblocked_by_a_response_start_in_bounded_groups",),
    ),
    Bug(
        "answers out of order",
        "An answer that is there at once overtakes those of earlier requests.",
        "server/datapath/network/connection.py",
        "elif self.pending:\n            request.payload = payload",
        "elif self._pending_other:\n            request.payload = payload",
        (CONNECTION + "test_an_immediate_response_waits_for_earlier_ones",),
    ),
    Bug(
        "anything overtakes a commit",
        "Requests of any kind begin while a commit is not answered.",
        "server/datapath/network/connection.py",
        " or OVERLAP[frame[5]] != OVERLAP[pending[-1].api_key]",
        "",
        (CONNECTION + "test_heartbeats_and_commits_overlap_each_other_and_nothing_else",),
    ),
    Bug(
        "produce overtakes produce",
        "A batch whose records are checked off the loop is overtaken by the next one.",
        "server/datapath/network/connection.py",
        "self._pending_other |= request.exclusive",
        "pass",
        (CONNECTION + "test_an_exclusive_produce_is_not_overtaken",),
    ),
    Bug(
        "whole frames cost nothing",
        "Produce requests that wait for a slow disk may fill the memory, one for each connection.",
        "server/datapath/network/memory_budget.py",
        "if self.parked > self.parked_limit:",
        "if self.parked > PARKED_BYTES * PARKED_BYTES:",
        (MEMORY + "test_frames_of_parked_requests_are_bounded_across_all_clients",),
    ),
    Bug(
        "a poll keeps its request",
        "A long poll holds the bytes of its request for as long as its client likes.",
        "server/datapath/network/connection.py",
        "request.forget_frame()\n                return",
        "return",
        (MEMORY + "test_a_request_that_waits_does_not_keep_its_bytes",),
    ),
    Bug(
        "the end before the answers",
        "A client that ends its half of the connection misses the answers to what it has asked.",
        "server/datapath/network/connection.py",
        "if self._ended and not (self.pending or self.backlog or self._uncut):",
        "if self._ended:",
        (
            "tests/server/network/test_connection_end.py"
            "::test_requests_sent_before_eof_get_responses",
        ),
    ),
    Bug(
        "members wait when they are gone",
        "The connection of a member that is gone stays open until the others have joined.",
        "server/datapath/network/connection.py",
        "elif self.responses.transport is not None:",
        "elif self.responses.transport is None:",
        (
            "tests/server/network/test_connection_end.py"
            "::test_a_pending_join_keeps_its_connection_only_for_a_limited_time_after_eof",
        ),
    ),
    Bug(
        "parts without a sum",
        "A request that is decided in parts may write any number of records.",
        "server/requests/chunking.py",
        "total += more if",
        "total = more if",
        (
            "tests/server/controller/test_chunked_changes.py"
            "::test_a_request_over_the_record_limit_is_refused_before_any_chunk_is_written",
        ),
    ),
    Bug(
        "told as often as asked",
        "A small request that names the same broker again and again makes an answer of gigabytes.",
        "server/handlers/describe_configs.py",
        "slices.each(distinct.values(), at_once=1)",
        "slices.each(message.resources, at_once=1)",
        (
            "tests/server/requests/test_amplification.py::test_a_repeated_name_appears_once_in_the_response",
        ),
    ),
    Bug(
        "appended behind the stop",
        "An event of a client that came while the node stops is behind what the clean stop has settled.",
        "server/broker.py",
        "        self.partitions.close()\n",
        "",
        (
            "tests/server/test_node_stop.py"
            "::test_no_record_is_appended_after_the_final_flush_of_a_clean_stop",
        ),
    ),
    Bug(
        "acks=0 answered",
        "A refused batch of an acks=0 producer is answered, which it takes for a later answer.",
        "server/datapath/handlers/delayed_produce.py",
        "if self.acks == ACKS_NONE:",
        "if self.acks == ACKS_NONE and not self.failed:",
        (PRODUCE + "test_a_refused_batch_closes_the_connection_of_an_acks_none_producer",),
    ),
    Bug(
        "waits at a partition that is gone",
        "A request waits for an acknowledgement of a partition that was deleted meanwhile.",
        "server/datapath/handlers/delayed_produce.py",
        "late[hosted], self.late, self.failed = error, late, True",
        "pass",
        (PRODUCE + "test_a_partition_deleted_while_others_are_validated_gets_an_error",),
    ),
    Bug(
        "failed request never answered",
        "A bug of ours in a task leaves the request open, and its client waiting.",
        "server/context.py",
        'on_failure("internal error")',
        "pass",
        (PRODUCE + "test_a_bug_while_a_request_waits_closes_its_connection",),
    ),
    Bug(
        "no back-pressure of the disk",
        "Producers are read from however much waits in memory for a slow disk.",
        "server/datapath/log/writer.py",
        "self._admitted_bytes += nbytes",
        "pass",
        (PRODUCE + "test_producers_wait_while_the_disk_does_not_keep_up",),
    ),
    Bug(
        "connections take the files of logs",
        "Clients may open so many connections that a log cannot open its files and fails.",
        "server/network/connection_limits.py",
        "if self._most is not None and self._total > self._most and not reserved:",
        "if self._most is not None and self._total < 0:",
        (CONNECTION + "test_open_files_bound_connections_whatever_is_configured",),
    ),
    Bug(
        "sessions without bound",
        "Fetch sessions remember as many partitions as clients can think of.",
        "server/datapath/replicas/fetch_sessions.py",
        "over = self.partitions + size - self.partitions_max",
        "over = 0",
        (FETCH + "test_sessions_remember_a_bounded_number_of_partitions",),
    ),
    Bug(
        "damage told as a failing disk",
        "A reader of a damaged batch is told to ask for metadata, and asks for ever.",
        "server/handlers/common/stored_reads.py",
        "if isinstance(failure, LogDamaged):",
        "if isinstance(failure, OffsetOutOfRange):",
        (FETCH + "test_damage_in_a_file_is_reported_and_the_rest_is_served",),
    ),
    Bug(
        "time of append not in the index",
        "With LogAppendTime the indexes hold the time that the producer claimed.",
        "server/datapath/replicas/appending.py",
        "    batch.replace(stamped)\n",
        "    claimed = batch.data[batch.start + 21 : batch.start + 61]\n    batch.replace(stamped)\n    batch.data = batch.data[:21] + claimed\n",
        (FETCH + "test_list_offsets_searches_by_log_append_time",),
    ),
    Bug(
        "unknown topic's files deleted",
        "A folder with another topic id is taken for that of a deleted topic.",
        "server/storage/folders.py",
        "FolderAction.KEEP if ours else FolderAction.SET_ASIDE",
        "FolderAction.KEEP if ours else FolderAction.DELETE",
        (
            "tests/server/replicas/test_partition_files.py::test_files_of_an_unknown_topic_of_the_same_name_are_set_aside",
        ),
    ),
    Bug(
        "metadata answered before its commit",
        "CreateTopics is answered when its records are appended, not when they are committed.",
        "server/metadata_store/fold.py",
        "await shield(last.done)",
        "pass",
        (METADATA + "test_a_reply_comes_after_the_commit_and_the_publishers",),
    ),
    Bug(
        "snapshot named before its contents",
        "A metadata snapshot gets its name before its bytes are synced.",
        "server/metadata_store/kraft/metadata_files.py",
        "file.sync()\n    finally:\n        file.close()\n    disk.rename(part, final)",
        "pass\n    finally:\n        file.close()\n    disk.rename(part, final)",
        ("tests/server/crashes/test_crash_metadata.py::test_a_snapshot_stays_once_it_is_written",),
    ),
    Bug(
        "name of a snapshot not synced",
        "The log before a metadata snapshot goes though the snapshot's name may be lost.",
        "server/metadata_store/kraft/metadata_files.py",
        "disk.rename(part, final)\n    disk.sync_dir(directory)",
        "disk.rename(part, final)",
        ("tests/server/crashes/test_crash_metadata.py::test_a_snapshot_stays_once_it_is_written",),
    ),
    Bug(
        "vote told before it is durable",
        "A quorum node goes on while its vote is being written.",
        "server/metadata_store/kraft/quorum_driver.py",
        "self._persisted = election\n        self._storing = True",
        "self._persisted = election\n        self._storing = False",
        (DRIVER + "test_effects_and_events_after_a_persist_wait_until_it_is_durable",),
    ),
    Bug(
        "producer ids given twice",
        "The block of producer ids that was given out is not taken out of the next one.",
        "server/metadata/controller/producer_ids.py",
        "next_producer_id=first + BLOCK_SIZE,",
        "next_producer_id=first,",
        (
            "tests/server/metadata/test_broker_decisions.py::test_producer_ids_come_in_blocks_of_a_thousand",
        ),
    ),
    Bug(
        "failed sync tried again",
        "A file whose sync failed is synced again, which Linux answers with success.",
        "host/files/file.py",
        "self.check_not_failed()\n        try:",
        "try:",
        (HOST + "test_failed_sync_is_never_retried",),
    ),
    Bug(
        "short writes",
        "What a short write left is not written.",
        "host/files/file.py",
        "if written < total:\n            self._write_rest(buffers, position, written)",
        "",
        (HOST + "test_short_writes_are_continued",),
    ),
    Bug(
        "files before what waits",
        "Bytes of a file go into the socket before those that the transport still holds.",
        "host/net/network.py",
        "if self._descriptor >= 0 and not self.get_write_buffer_size():",
        "if self._descriptor >= 0:",
        ("tests/host/test_host_ports.py::test_a_file_region_does_not_overtake_buffered_writes",),
    ),
    Bug(
        "what comes during a slow look",
        "An event that comes while a Fetch reads from the disk is told when the next one comes.",
        "server/datapath/replicas/fetch_sessions.py",
        " or partition.changed_in == self.looks",
        "",
        (
            "tests/server/handlers/test_cold_fetch.py"
            "::test_records_appended_during_a_disk_read_reach_the_next_poll",
        ),
    ),
    Bug(
        "a slow reader counts as stalled",
        "A response is judged by its age, so a client that reads it steadily is closed.",
        "server/network/transfers.py",
        "self._left, self._patience = left, PATIENCE_TICKS",
        "self._left, self._patience = left, self._patience - 1",
        (SLOW + "test_a_steady_reader_is_not_closed_when_its_budget_is_short",),
    ),
    Bug(
        "a slow transfer stays in the ordinary budget",
        "Transfers that are slow but move keep the memory that quick ones wait for.",
        "server/network/transfers.py",
        "            _set_aside(connection)\n",
        "",
        (SLOW + "test_slow_transfers_of_ordinary_size_leave_the_ordinary_budget",),
    ),
    Bug(
        "a closed login is a cycle",
        "A lost connection and its session keep each other until a full garbage collection.",
        "server/datapath/network/connection.py",
        "session, self.session = self.session, None",
        "session = self.session",
        ("tests/server/memory/test_churn.py::test_closed_connections_leave_nothing",),
        "Session in a cycle",
    ),
)
