"""Bugs in the client for Python: what would lose, double or mix up records."""

from tests.planted.bug import Bug

CORE = "tests/client/producer/test_core.py::"
FRAMES = "tests/wire/test_frames.py::"
SENDER = "tests/client/producer/test_sender.py::"
SORTING = "tests/client/producer/test_send_order.py::"
SPLIT = "tests/client/producer/test_splitting.py::"
GATHER = "tests/client/producer/test_accumulator.py::"
TRANSACTION = "tests/client/producer/test_transaction_core.py::"
ADMIN = "tests/client/admin/test_progress.py::"
KNOWN = "tests/client/test_known_nodes.py::test_"
SILENT = "tests/client/test_silent_brokers.py::test_"
STEADY = "tests/client/test_gathering.py::test_"

BUGS = (
    Bug(
        "a reader that gathers waits with a backlog",
        "With small fetch limits, it reads one response in each interval.",
        "client/fetching/rounds.py",
        "not self._asked and core.may_be_behind(now)",
        "not self._asked and core.jumped",
        (STEADY + "a_backlog_does_not_wait",),
    ),
    Bug(
        "a quiet node's record overtakes those that are gathering",
        "A join misses a row that was written before its record.",
        "client/fetching/rounds.py",
        "        elif self.core.found:\n",
        "        elif False:\n",
        (STEADY + "a_quiet_nodes_record_does_not_wait_and_overtakes_no_earlier_one",),
    ),
    Bug(
        "a running program takes the file of another cluster",
        "That cluster's password goes to the old address.",
        "host/credentials/environment.py",
        "                _check_successor(old, new)\n",
        "",
        ("tests/client/test_new_login.py::test_a_file_for_another_cluster_changes_nothing",),
    ),
    Bug(
        "records without sequences are given up at a former leader",
        "It has stored them, and the new leader stores them again.",
        "client/watchdog.py",
        "return has_records or not",
        "return not",
        (SILENT + "a_record_whose_response_is_late_is_stored_once_and_delivered",),
    ),
    Bug(
        "known nodes race a slow bootstrap address",
        "A new client sends its login and its records to the former cluster.",
        "client/cluster.py",
        "len(failures) >= len(own) and not refused",
        "not refused",
        (KNOWN + "a_slow_address_keeps_a_new_client_from_the_former_cluster",),
    ),
    Bug(
        "a change is given up at a silent broker",
        "The broker wakes up, and deletes a topic that was created again.",
        "client/watchdog.py",
        "has_records or not _CHANGES.isdisjoint(keys)",
        "has_records",
        (SILENT + "a_change_does_not_return_while_a_silent_broker_may_still_carry_it_out",),
    ),
    Bug(
        "a connection that is given up still delivers its requests",
        "They arrive when the link is back, after their retries and later requests.",
        "client/channel.py",
        "self._transport.abort_with_reset()",
        "pass",
        (SILENT + "a_request_that_was_given_up_does_not_arrive_when_the_link_is_back",),
    ),
    Bug(
        "an unsure batch under a new sequence",
        "A batch that may be written starts over and is stored twice.",
        "client/producer/core.py",
        "            if batch.maybe_written:\n                failed =",
        "            if False:\n                failed =",
        (CORE + "test_a_batch_that_may_be_written_never_gets_a_second_sequence",),
    ),
    Bug(
        "the old epoch after a hole",
        "A partition begins at sequence 0 again under the epoch that the node knows.",
        "client/producer/core.py",
        "            self.identified(producer_id, epoch + 1)",
        "            self.identified(producer_id, epoch)",
        (CORE + "test_unknown_producer_id_resends_the_oldest_batch_with_a_new_epoch",),
    ),
    Bug(
        "one sequence for all parts",
        "What a batch was cut into carries the sequence of its first record.",
        "client/producer/core.py",
        "                sequence = (sequence + part.count) & _MAX_SEQUENCE\n",
        "                pass\n",
        (SPLIT + "test_parts_carry_the_sequences_of_their_records",),
    ),
    Bug(
        "written as a whole, then in parts",
        "The parts of a batch that may be in the log start over and are stored twice.",
        "client/producer/splitting.py",
        "    part.maybe_written = batch.maybe_written\n",
        "",
        (SPLIT + "test_a_batch_that_may_be_written_is_not_duplicated_by_its_parts",),
    ),
    Bug(
        "commit after a failure",
        "A transaction is committed although a record of it failed.",
        "client/producer/transaction_core.py",
        "            self.state, self.error = TransactionPhase.FAILED, error\n",
        "            self.error = error\n",
        (TRANSACTION + "test_after_an_error_only_abort_is_allowed",),
    ),
    Bug(
        "times of others",
        "A batch forgets that its timestamp changed, so results give the time of an earlier record.",
        "records/kernels/sending.py",
        "        if not self.count or timestamp != self._timestamp:\n",
        "        if not self.count:\n",
        (GATHER + "test_single_and_many_share_a_batch_in_order",),
    ),
    Bug(
        "lost in silence",
        "A failure that nobody asked for is not told by flush.",
        "client/producer/deliveries.py",
        "            raise error from first\n",
        "            return\n",
        (SENDER + "test_flush_raises_a_failure_whose_result_was_not_checked",),
    ),
    Bug(
        "a record overtakes the queue",
        "When the blocking producer empties its queue, it takes the second record first.",
        "records/kernels/intake.py",
        "        now = self._wall_ms()\n        while count < most",
        "        if len(queue) > 1 and type(queue[0]) is type(queue[1]) is Queued:\n"
        "            queue[0], queue[1] = queue[1], queue[0]\n"
        "        now = self._wall_ms()\n        while count < most",
        (SORTING + "test_threads_flushes_and_failures_lose_and_reorder_nothing",),
    ),
    Bug(
        "a response in another's memory",
        "Fetched records are overwritten while they wait for the application.",
        "wire/spares.py",
        "                memory.pop()\n",
        "                memory[-1] = 0\n",
        (FRAMES + "test_a_buffer_is_not_reused_while_a_view_of_it_exists",),
    ),
    Bug(
        "the same memory twice",
        "What waits for its topic still counts once it is in a batch.",
        "client/producer/awaiting_metadata.py",
        "            self._records.buffered_bytes -= _size(record)\n",
        "",
        (SENDER + "test_a_record_waits_for_its_topic_in_order",),
    ),
    Bug(
        "a misspelt topic costs the whole time-out",
        "An administrative call about a topic that there is not hangs for a minute.",
        "client/admin/progress.py",
        "            return times <= UNKNOWN_RETRIES\n",
        "            return True\n",
        (ADMIN + "test_an_unknown_topic_is_retried_only_a_few_times",),
    ),
    Bug(
        "the last error is forgotten when time is up",
        "An administrative call says that it was too slow, and not what it met.",
        "client/admin/progress.py",
        "self._end(item, error or late)",
        "self._end(item, late)",
        (ADMIN + "test_an_item_that_times_out_fails_with_its_last_error",),
    ),
)
