"""Records that a document's version blocks."""

import pytest

from barnabas.connect import Record
from barnabas.connect.connectors.opensearch import versions
from barnabas.connect.connectors.opensearch.documents import BY_KEY, Write


def test_conflicts_beyond_the_limit_are_logged_once(monkeypatch, caplog):
    monkeypatch.setattr(versions, "MAX_WAITING", 2)
    blocked = versions.Versions()
    for offset in range(5):
        record = Record(topic="t", value=None, offset=offset, origin=("t", 0))
        blocked.wait(Write(record, "index", str(offset), BY_KEY, "index", b""), version=9)
    (warning,) = caplog.messages
    assert warning.startswith("t-0: ")
    assert "From offset 2 on" in warning


@pytest.mark.parametrize(("later", "conflicts"), [("a", 0), ("b", 1)])
def test_a_gap_at_the_version_is_explained_only_by_a_later_write_of_the_document(later, conflicts):
    def write(offset, name):
        return Write(
            Record("t", None, offset=offset, origin=("t", 0)), "i", name, BY_KEY, "index", b""
        )

    blocked = versions.Versions()
    blocked.wait(write(0, "a"), version=1, end=4)
    assert (list(blocked.overdue(lambda _: 3)), blocked.safe({("t", 0): 3})) == ([], {("t", 0): 0})
    assert list(blocked.conflicts([write(3, later)])) == []
    assert len(list(blocked.overdue(lambda _: 4))) == conflicts
    assert blocked.safe({("t", 0): 4}) == {("t", 0): 4}
