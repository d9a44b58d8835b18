"""The progress of restores, as `KafkaStreams.run` shows it."""

import logging
import sys

from barnabas.streams.progress import RestoreDisplay
from barnabas.streams.restore import RestoreProgress

RESTORING = [
    RestoreProgress("counts", "app-counts-changelog", 0, 100, 130, 200, 30),
    RestoreProgress("sums", "app-sums-changelog", 0, 0, 55, 50, 55),
]


def test_progress_is_logged_without_a_terminal(caplog):
    with caplog.at_level(logging.INFO, "barnabas.streams"):
        RestoreDisplay().show(RESTORING[1:])
        RestoreDisplay().show(RESTORING)
    assert caplog.messages == ["Restoring counts: 80 of 150 offsets."]


def test_a_terminal_gets_a_progress_bar(capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "100")
    display = RestoreDisplay()
    display.show(RESTORING)
    display.show([])
    shown = capsys.readouterr().err
    assert "Restoring counts" in shown
    assert "80/150" in shown
