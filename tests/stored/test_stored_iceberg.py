"""The Iceberg sink goes on from the offsets that a release stored in a table."""

import pytest

from barnabas.connect.testing import SinkHarness
from tests.stored.archives import unpack
from tests.stored.connect_data import ICEBERG

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("libraries")]


@pytest.mark.parametrize("release", ["de954c2d", "f1f78856"])
def test_stored_rows_are_not_written_again(release, tmp_path, monkeypatch):
    unpack(f"iceberg-{release}", tmp_path)
    monkeypatch.chdir(tmp_path)
    with SinkHarness("IcebergSink", ICEBERG) as sink:
        sink.put({"n": n} for n in (-1, -1, -1, 3, 4))
        assert sink.commit() == {("test", 0): 5}
        rows = sink.task._catalog.load_table("default.test").scan().to_arrow()
    assert sorted(rows["n"].to_pylist()) == [0, 1, 2, 3, 4]
