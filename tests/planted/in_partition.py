"""Bugs in a replica's decisions: sequences, transactions, epochs, watermarks; and in the quorum."""

from tests.planted.bug import Bug

PRODUCERS = "tests/server/datapath/state/test_producers.py::"
EPOCHS = "tests/server/datapath/state/test_epochs.py::"
RAFT = "tests/server/metadata_store/raft/test_leading.py::"
SEEDS = "tests/server/test_simulated_node.py::test_seeds"

REPLICA = "tests/server/datapath/state/test_replica.py::"

BUGS = (
    Bug(
        "a proposed member does not count",
        "Records are committed without a follower that the controller may already elect.",
        "server/datapath/state/replica.py",
        "proposed = self.proposed_isr or ()",
        "proposed: tuple[int, ...] = ()",
        (REPLICA + "test_a_proposal_stands_until_it_is_refused_or_the_metadata_is_newer",),
    ),
    Bug(
        "a follower reports what it has not synced",
        "A power cut on all nodes takes acknowledged records from the followers.",
        "server/datapath/replicas/partition.py",
        "return self.log.durable_offset if self.synced else self.log.written_offset",
        "return self.log.end_offset",
        (
            "tests/server/replicas/test_node_follower.py::test_a_follower_reports_only_what_it_has_synced",
        ),
    ),
    Bug(
        "a shortened log leads",
        "A replica that has lost committed records is not noticed.",
        "server/log/manager.py",
        "replica.set_lacks(log.integrity.expected_end)",
        "pass",
        (
            "tests/server/log/test_follower_recovery.py::"
            "test_a_log_that_ends_below_its_high_watermark_stays_incomplete_through_restarts",
        ),
    ),
    Bug(
        "sequences may skip",
        "A batch whose sequence leaves a gap is appended.",
        "server/datapath/state/producers.py",
        "return sequence == last + 1 or",
        "return sequence >= last + 1 or",
        (PRODUCERS + "test_sequences_must_continue",),
    ),
    Bug(
        "sequence check off by one",
        "The last record of a producer may be sent again as a batch of its own.",
        "server/datapath/state/producers.py",
        "return sequence == last + 1 or",
        "return sequence in (last, last + 1) or",
        (PRODUCERS + "test_sequences_must_continue",),
    ),
    Bug(
        "duplicates not recognised",
        "A batch that is sent again is answered with an error instead of its offset.",
        "server/datapath/state/producers.py",
        "if client and (duplicate := entry.duplicate_of(header)):",
        "if not client and (duplicate := entry.duplicate_of(header)):",
        (PRODUCERS + "test_five_batches_are_remembered", SEEDS),
    ),
    Bug(
        "inherited batches outlive a truncation",
        "A batch that is no longer in the log is acknowledged as a duplicate.",
        "server/datapath/state/producers.py",
        "self._verifications.clear()\n        self.inherit(0)",
        "self._verifications.clear()",
        (PRODUCERS + "test_an_inherited_batch_that_was_truncated_is_no_duplicate",),
    ),
    Bug(
        "sequences not checked",
        "A repeated batch is appended again.",
        "server/datapath/state/producers.py",
        "and entry.next_sequence == sequence\n",
        "\n",
        (SEEDS,),
        r"^\d+ violations(.|\n)*T1",
    ),
    Bug(
        "four batches remembered",
        "A producer with five batches in flight gets an error for a retry of the first.",
        "server/datapath/state/producer_entry.py",
        "BATCHES_KEPT: Final = 5",
        "BATCHES_KEPT: Final = 4",
        (PRODUCERS + "test_five_batches_are_remembered",),
    ),
    Bug(
        "wrapped sequence restored wrong",
        "The first sequence of a batch that wrapped is one off after a restart.",
        "server/datapath/state/producer_entry.py",
        "last_sequence - delta + 2**31",
        "last_sequence - delta + 2**31 - 1",
        ("tests/server/datapath/state/test_producer_snapshot.py::test_a_sequence_that_wrapped",),
    ),
    Bug(
        "zombies may write",
        "A producer with an older epoch than the newest known is not fenced.",
        "server/datapath/state/producers.py",
        "if epoch < entry.epoch:\n                return _INVALID_EPOCH",
        "if epoch < entry.epoch - 1:\n                return _INVALID_EPOCH",
        (PRODUCERS + "test_a_new_epoch_starts_at_sequence_zero_and_fences_the_old_one",),
    ),
    Bug(
        "stable before the watermark",
        "A transaction counts as decided before its marker is below the high watermark.",
        "server/datapath/state/producers.py",
        "while completed and completed[0][0] < high_watermark:",
        "while completed and completed[0][0] <= high_watermark:",
        (PRODUCERS + "test_the_last_stable_offset_waits_for_decision_and_watermark",),
    ),
    Bug(
        "open transaction forgotten by a restart",
        "The first offset of an open transaction is not taken from the producer snapshot.",
        "server/datapath/state/producers.py",
        "if entry.txn_first_offset != NO_OFFSET",
        "if entry.txn_first_offset < NO_OFFSET",
        (PRODUCERS + "test_truncation_and_reload",),
    ),
    Bug(
        "open transaction expires",
        "A producer with an open transaction is forgotten when it is idle.",
        "server/datapath/state/producer_entry.py",
        "return self.txn_first_offset < 0 and now_ms",
        "return now_ms",
        (PRODUCERS + "test_idle_producers_are_forgotten",),
    ),
    Bug(
        "last stable offset is the high watermark",
        "read_committed consumers read open transactions.",
        "server/datapath/state/replica.py",
        "return first_unstable_offset",
        "return self.high_watermark",
        (
            "tests/server/handlers/test_node_fetch.py::"
            "test_read_committed_stops_at_open_transactions_and_names_aborted_ones",
        ),
    ),
    Bug(
        "epoch ends at its own start",
        "OffsetForLeaderEpoch answers the start of an epoch instead of its end.",
        "server/datapath/state/epochs.py",
        "higher = bisect_right(epochs, epoch)",
        "higher = bisect_right(epochs, epoch - 1)",
        (EPOCHS + "test_end_offset_for_an_epoch",),
    ),
    Bug(
        "epoch survives the cut",
        "An epoch that begins exactly at the new log end is kept.",
        "server/datapath/state/epochs.py",
        "keep = bisect_right(self._starts, offset - 1)",
        "keep = bisect_right(self._starts, offset)",
        (EPOCHS + "test_truncate_from_end",),
    ),
    Bug(
        "older epochs commit",
        "A leader commits records of former epochs before one of its own.",
        "server/metadata_store/raft/leader.py",
        "if candidate <= self.epoch_start_offset or candidate <= self.high_watermark:",
        "if candidate <= self.high_watermark:",
        (RAFT + "test_nothing_is_committed_before_a_record_of_the_leaders_own_epoch_is",),
    ),
    Bug(
        "half is a majority",
        "With an even number of voters half of them commit.",
        "server/metadata_store/raft/leader.py",
        "candidate = ends[len(ends) // 2]",
        "candidate = ends[(len(ends) - 1) // 2]",
        (RAFT + "test_half_of_an_even_number_of_voters_is_no_majority",),
    ),
)
