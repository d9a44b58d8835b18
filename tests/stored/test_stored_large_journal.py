"""A node recovers the journals that 73137bb9 and 3c7131c4 grew beyond what earlier releases read."""

import json

import pytest

from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.stored import large_journal_data, larger_journal_data
from tests.stored.archives import unpack
from tests.stored.clients import client_of, read, send
from tests.stored.journal_data import CONFIG
from tests.stored.power_cuts import cut_power
from tests.support.sets import in_release


@pytest.mark.parametrize("tails", ["lost", *in_release("kept", "torn", "zeroed")])
def test_a_journal_file_above_16_mib_is_recovered_to_its_end(tails, tmp_path):
    unpack("large-journal-73137bb9", tmp_path)
    check_recovery(tmp_path, large_journal_data, tails)


@pytest.mark.slow
def test_a_journal_file_above_128_mib_is_recovered_to_its_end(tmp_path):
    unpack("larger-journal-3c7131c4", tmp_path)
    assert max(each.stat().st_size for each in tmp_path.glob("node/*.journal")) > 128 << 20
    check_recovery(tmp_path, larger_journal_data, "lost")


def check_recovery(tmp_path, stored, tails):
    data = tmp_path / "node"
    synced = json.loads((tmp_path / "contents.json").read_text())["synced"]
    assert len(synced) == len(stored.BLOBS)
    assert max(synced.values()) < len(stored.TEXTS[1]), "the large records depend on the journal"
    assert list(data.glob("large*-journal-*"))
    cut_power(data, synced, tails)
    with Broker(CONFIG, directory=data) as node:
        with Producer(**client_of(node)) as producer:
            send(producer, stored.BLOBS, "new")
        found = read(client_of(node), stored.BLOBS)
    texts = [*stored.TEXTS, "new"]
    assert [row.offset for row in found] == [*range(len(texts))] * len(stored.BLOBS)
    assert [row[:3] for row in found if row.value != texts[row.offset]] == []
    assert not list(data.glob("large*-journal-*")), "after a clean stop, older releases may start"
