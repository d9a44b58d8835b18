"""Bugs of transactions: epochs, markers, verification, offsets."""

from typing import Final

from tests.planted.bug import Bug

END = "tests/server/coordinators/transactions/test_end.py::"
INIT = "tests/server/coordinators/transactions/test_init_producer_id.py::"
NODE = "tests/server/coordinators/transactions/test_node_transactions.py::"
HANGING = "tests/server/coordinators/transactions/test_node_hanging.py::"
OFFSETS = "tests/server/coordinators/transactions/test_node_txn_offsets.py::"
MODEL = "tests/server/coordinators/transactions/test_transaction_model.py::test_random_histories_match_the_model"

BUGS: Final = (
    Bug(
        "what version 0 of a record cannot say is forgotten",
        "A producer is told its next id, and nobody knows that id when it comes.",
        "server/coordinators/transactions/shard.py",
        "transaction.adopt(value, self.state.unstored.pop(key.transactional_id, None))",
        "transaction.adopt(value)",
        (
            "tests/server/coordinators/transactions/test_records.py::"
            "test_fields_that_version_0_lacks_are_kept_in_memory",
            MODEL,
        ),
    ),
    Bug(
        "a bump of the producer itself is not remembered",
        "A repeated InitProducerId whose first answer was lost is fenced.",
        "server/coordinators/transactions/producers.py",
        "last = NO_EPOCH if requested_epoch is None else epoch",
        "last = NO_EPOCH",
        (INIT + "test_a_repeated_bump_gets_the_same_epoch_again", MODEL),
    ),
    Bug(
        "no epoch per transaction",
        "A producer keeps its epoch, so that a late EndTxn ends its next transaction.",
        "server/coordinators/transactions/end.py",
        "        value.producer_epoch = min(transaction.epoch + 1, MAX_EPOCH)\n    return value",
        "        value.producer_epoch = transaction.epoch\n    return value",
        (END + "test_old_bug_a_delayed_end_does_not_end_a_later_transaction",),
    ),
    Bug(
        "markers before the prepare record is safe",
        "Markers are sent when the Prepare record is appended, and may survive it.",
        "server/coordinators/runtime.py",
        "if pending.end_offset <= hosted.replica.high_watermark and not slot.pending:",
        "if orders or pending.end_offset <= hosted.replica.high_watermark and not slot.pending:",
        (
            "tests/server/coordinators/test_runtime.py::test_side_effects_wait_until_earlier_records_are_committed",
        ),
    ),
    Bug(
        "a time-out forgets the markers",
        "When nobody waits for the answer any more its markers are not sent either.",
        "server/coordinators/runtime.py",
        "                if not each.orders:\n",
        "                if True:\n",
        (
            "tests/server/coordinators/test_runtime.py::test_side_effects_run_even_after_the_request_timed_out",
        ),
    ),
    Bug(
        "a load forgets what is prepared",
        "After a restart nobody sends the markers of a prepared transaction.",
        "server/coordinators/transactions/shard.py",
        "if each.state in PREPARED",
        "if each.state is TxnState.EMPTY",
        (
            END + "test_a_load_resends_the_markers_of_prepared_transactions",
            NODE + "test_after_a_crash_between_prepare_and_complete_the_markers_follow",
        ),
    ),
    Bug(
        "a coordinator elected anew waits to be asked",
        "Transactions of a shard that is led again hang until a client asks for it.",
        "server/coordinators/registry.py",
        "if topic in KINDS and not self._stopped:",
        "if False:",
        (
            "tests/server/replicas/test_replication.py"
            "::test_a_broker_ends_an_inherited_abandoned_transaction_without_a_request",
        ),
    ),
    Bug(
        "a late transaction needs a client's producer id",
        "At the last epoch the coordinator aborts only when a client has had ids fetched.",
        "server/coordinators/transaction_coordinator.py",
        "if not ids.at_hand:",
        "if False:",
        (HANGING + "test_a_timed_out_transaction_with_an_exhausted_epoch_ends_after_a_restart",),
    ),
    Bug(
        "complete without all markers",
        "A transaction is over although a partition refused its marker.",
        "server/coordinators/transaction_coordinator.py",
        "place for place, error in results.items() if error not in _NO_RETRY_RESULTS",
        "place for place in ()",
        (NODE + "test_after_a_crash_between_prepare_and_complete_the_markers_follow",),
    ),
    Bug(
        "guard not asked for",
        "Records that were verified before the marker are appended behind it.",
        "server/replicas/append.py",
        "batch.guard, verify=batch.verified)",
        "batch.guard, verify=False)",
        (NODE + "test_old_bug_a_delayed_produce_of_a_plain_transaction_opens_no_hanging_one",),
    ),
    Bug(
        "guard of offsets not asked for",
        "Offsets that were verified before the marker are appended behind it.",
        "server/coordinators/runtime.py",
        "read_header(batch), effects.guard, client=False, verify=verified",
        "read_header(batch), effects.guard, client=False, verify=False",
        (OFFSETS + "test_old_bug_a_delayed_plain_offset_commit_opens_no_hanging_transaction",),
    ),
    Bug(
        "transactional records without an id",
        "Who names no transactional id may write in a transaction that is open.",
        "server/datapath/handlers/delayed_produce.py",
        "if name is None or not broker",
        "if name is not None and not broker",
        (NODE + "test_records_of_a_transaction_need_its_id_in_the_request",),
    ),
    Bug(
        "the group never hears of the marker",
        "Offsets of a committed transaction stay undecided until the node restarts.",
        "server/coordinators/markers.py",
        "if not appended.error and hosted.topic == CONSUMER_OFFSETS:",
        "if appended.error and hosted.topic == CONSUMER_OFFSETS:",
        (OFFSETS + "test_offsets_count_with_their_transaction_or_not_at_all",),
    ),
    Bug(
        "the new instance does not fence",
        "A second instance of a producer gets the epoch that the first one has.",
        "server/coordinators/transactions/producers.py",
        "given = (producer_id, epoch + 1)",
        "given = (producer_id, epoch)",
        (INIT + "test_the_next_instance_gets_the_next_epoch",),
    ),
    Bug(
        "an epoch that overflows",
        "The last epoch that fences is given to a producer.",
        "server/coordinators/transactions/transaction.py",
        "return epoch >= MAX_EPOCH - 1",
        "return epoch >= MAX_EPOCH",
        (INIT + "test_an_exhausted_epoch_gives_a_new_producer_id",),
    ),
    Bug(
        "a late transaction is left alone",
        "What takes too long is never aborted: its partitions' readers wait for ever.",
        "server/coordinators/transactions/shard.py",
        "and transaction.start_ms + transaction.timeout_ms < now.wall",
        "and transaction.start_ms + transaction.timeout_ms < 0",
        (END + "test_a_transaction_that_takes_too_long_is_aborted_and_its_producer_fenced",),
    ),
    Bug(
        "markers are kept without a bound",
        "Made-up producer ids fill the node's memory.",
        "server/handlers/write_txn_markers.py",
        "if from_broker else Sender.CLIENT",
        "if from_broker else Sender.OWN_COORDINATOR",
        ("tests/server/config/test_kept_state.py::test_made_up_producer_ids_are_bounded",),
    ),
)
