"""The folders that 8d03ec8f set aside are kept, reported, and give their records back."""

from barnabas.testing import Broker
from tests.backup.support import on
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import client_of, read
from tests.stored.strays_data import SERVED, SET_ASIDE, TOPICS


def test_the_records_are_served_only_once_they_are_adopted(tmp_path):
    unpack("strays-8d03ec8f", tmp_path)
    data = tmp_path / "nodes"
    files = {path: path.read_bytes() for path in data.glob("*-stray/*")}
    with Broker(NEVER_EXPIRE, directory=data) as node:
        findings = "".join(on(node, "doctor", code=None).out.split())
        for topic in TOPICS:
            (stray,) = data.glob(f"{topic}-0.*-stray")
            assert f"{topic}-0" in findings
            assert [row.value for row in read(client_of(node), [(topic, 0)])] == SERVED
            on(node, f"adopt records {stray} --append")
            assert [row.value for row in read(client_of(node), [(topic, 0)])] == SERVED + SET_ASIDE
    assert {path: path.read_bytes() for path in data.glob("*-stray/*")} == files
