"""Commands that read a crashed node's files see its journal, or refuse."""

import json
import os

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.log import names
from barnabas.server.log.checkpoints import encode_partition_metadata
from barnabas.server.log.journal import (
    EMPTY_FRAME_BYTES,
    ENTRY,
    RANDOM_GENERATIONS,
    encode_frame,
    first_frame,
)
from tests.backup.support import barnabas

TOPIC_ID = bytes(range(16))
BATCHES = [bytes(build_batch([(None, b"v%d" % n, 1, ())], base_offset=n)) for n in range(4)]
SIZE = len(BATCHES[0])


def crashed(data, in_segment, topic_id=TOPIC_ID):
    """The segment has its first `in_segment` bytes, and the journal all batches but the first."""
    (folder := data / "t-0").mkdir()
    (data / names.JOURNAL_GUARD).mkdir()
    (folder / names.PARTITION_METADATA).write_bytes(encode_partition_metadata(TOPIC_ID))
    (segment := folder / f"{0:020d}.log").write_bytes(b"".join(BATCHES)[:in_segment])
    entries = [ENTRY.pack(3, topic_id, 0, n * SIZE, SIZE) + b"t-0" + BATCHES[n] for n in (1, 2, 3)]
    nbytes = EMPTY_FRAME_BYTES + sum(map(len, entries))
    frame = encode_frame(entries, nbytes, RANDOM_GENERATIONS, 0, 0)
    (data / names.JOURNALS[0]).write_bytes(b"".join([*first_frame(RANDOM_GENERATIONS), *frame]))
    (data / names.JOURNALS[1]).write_bytes(b"".join(first_frame()))
    return segment


def dumped(segment):
    lines = barnabas("log", "dump", "--records", "-o", "json", segment).out.splitlines()
    return [json.loads(line) for line in lines]


@pytest.mark.parametrize("in_segment", [SIZE, 2 * SIZE + 7, 3 * SIZE, 4 * SIZE])
def test_a_dump_has_the_batches_of_the_journal(tmp_path, in_segment):
    segment = crashed(tmp_path, in_segment)
    items = dumped(segment)
    barnabas("log", "dump", "--verify", segment)
    assert segment.stat().st_size == in_segment
    segment.write_bytes(b"".join(BATCHES))
    for name in names.JOURNALS:
        (tmp_path / name).unlink()
    assert items == dumped(segment)


def test_the_journal_of_a_former_topic_of_that_name_is_left_out(tmp_path):
    items = dumped(crashed(tmp_path, SIZE, bytes(16)))
    assert [each["value"] for each in items if "value" in each] == ["v0"]


def test_records_are_not_adopted_without_those_in_the_journal(tmp_path):
    result = barnabas("adopt", "records", crashed(tmp_path, SIZE).parent, code=1)
    assert "Start the node on that directory and stop it" in result.err


def test_an_unreadable_journal_is_not_treated_as_absent(tmp_path):
    segment = crashed(tmp_path, SIZE)
    (journal := tmp_path / names.JOURNALS[0]).unlink()
    os.symlink(journal, journal)
    assert "may be in the journal" in barnabas("log", "dump", segment, code=1).err
