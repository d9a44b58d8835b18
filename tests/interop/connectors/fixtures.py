"""The libraries of the heavy extras."""

import sys

import pytest

from tests.interop import outside


@pytest.fixture
def libraries(monkeypatch, tmp_path):
    """They come last on the path, and are told to contact nothing on their own."""
    monkeypatch.setattr(sys, "path", [*sys.path, str(outside.HEAVY_EXTRAS.need())])
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("RUNTIME__DLTHUB_TELEMETRY", "false")
    monkeypatch.setenv("DLT_DATA_DIR", str(tmp_path / "dlt"))
