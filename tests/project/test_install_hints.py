"""A hint to install an extra names where Barnabas came from."""

import json
import shlex
import sys
from importlib import metadata
from types import SimpleNamespace

import pytest

from barnabas import extras

GIT = {"url": "https://example.org/b.git", "vcs_info": {"vcs": "git", "commit_id": "abc"}}


@pytest.mark.parametrize(
    ("origin", "wanted"),
    [
        (GIT | {"url": "file:///b"}, "barnabas[console] @ git+file://localhost/b@abc"),
        (GIT, "barnabas[console] @ git+https://example.org/b.git@abc"),
        ({"url": "file:///gone/barnabas.whl"}, "duckdb>="),
        ({}, "starlette>="),
    ],
)
def test_the_install_hint_names_the_origin_outside_a_clone_and_a_virtualenv(
    origin, wanted, monkeypatch, tmp_path
):
    requires = metadata.requires("barnabas")
    installed = SimpleNamespace(read_text=lambda _: json.dumps(origin), requires=requires)
    monkeypatch.setattr(extras, "__file__", str(tmp_path / "lib/barnabas/extras.py"))
    monkeypatch.setattr(metadata, "distribution", lambda _: installed)
    monkeypatch.setenv("PATH", str(tmp_path))
    words = shlex.split(extras.install_hint("console"))
    assert words[:4] == [sys.executable, "-m", "pip", "install"]
    assert any(each.startswith(wanted) for each in words[4:])
