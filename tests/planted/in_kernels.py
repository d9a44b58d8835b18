"""Bugs in the record kernels, and in how a node uses them."""

from tests.planted.bug import Bug

KERNELS = "tests/records/test_kernels.py::"
NODE = "tests/server/handlers/test_node_record_checks.py::"

BUGS = (
    Bug(
        "every sequence is judged in plain Python",
        "The results are right, but the interpreter runs for each batch.",
        "server/datapath/replicas/appending.py",
        "if producer_id >= 0 and not log.producers.continues(",
        "if producer_id >= 0 or not log.producers.continues(",
        (
            "tests/server/datapath/test_no_work_per_batch.py::test_producing_to_100_partitions_costs_as_many_calls_as_to_one",
        ),
        "append.py",
    ),
    Bug(
        "a varint may have too many bits",
        "Compiled, the number wraps; plain, it grows: the forms disagree.",
        "records/kernels/decoding.py",
        "if shift + 7 > bits and byte >> (bits - shift):",
        "if shift + 7 > bits and byte > 127:",
        (KERNELS + "test_readers_agree_on_every_last_byte_of_the_longest_varints",),
    ),
    Bug(
        "a small compressed batch is not checked",
        "One producer's malformed record stops every consumer of the partition.",
        "server/datapath/replicas/appending.py",
        "return _PASSES if passes else code",
        "return _PASSES",
        (NODE + "test_malformed_records_behind_a_good_checksum_are_refused",),
    ),
    Bug(
        "the fast path ignores the limit on a record's size",
        "A small compressed batch passes max.decompressed.message.bytes.",
        "records/kernels/checking.py",
        "stop - start <= rules.max_record_bytes",
        "stop >= start",
        (KERNELS + "test_the_fast_path_passes_only_batches_that_full_validation_leaves_unchanged",),
    ),
)
