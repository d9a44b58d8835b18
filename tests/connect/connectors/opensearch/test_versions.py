"""Records that a document's version blocks."""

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
