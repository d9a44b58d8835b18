"""The page on PyPI has no link that needs the repository around it. test_readme.py follows its steps."""

import re

import pytest
from markdown_it import MarkdownIt

from barnabas import __version__
from hatch_metadata import PageHook
from tests.support.paths import REPOSITORY

ADDRESS = "https://example.org/owner/barnabas"


def metadata_for(address, monkeypatch, **known):
    monkeypatch.setenv("BARNABAS_REPOSITORY", address)
    metadata = {"version": "1.2.0", **known}
    PageHook(str(REPOSITORY), {}).update(metadata)
    return metadata


def links(markdown):
    return re.findall(r'(?:href|src)="(.*?)"', MarkdownIt().enable("table").render(markdown))


def test_each_link_leads_to_its_file_at_the_tag(monkeypatch):
    metadata = metadata_for(f"{ADDRESS}.git", monkeypatch)
    relative = links((REPOSITORY / "README.md").read_text("utf-8"))
    assert [path for path in relative if not (REPOSITORY / path.partition("#")[0]).is_file()] == []
    assert links(metadata["readme"]["text"]) == [
        f"{ADDRESS}/{'raw' if path.endswith('.png') else 'blob'}/v1.2.0/{path}" for path in relative
    ]
    assert metadata["urls"]["Changelog"] == f"{ADDRESS}/blob/v1.2.0/CHANGELOG.md"


def test_without_an_address_no_link_is_left(monkeypatch):
    metadata = metadata_for("", monkeypatch)
    assert links(metadata["readme"]["text"]) == []
    assert "urls" not in metadata


def test_a_wheel_keeps_the_page_of_its_source_archive(monkeypatch):
    assert metadata_for("", monkeypatch, readme="with links")["readme"] == "with links"


def test_an_address_with_a_login_is_not_published(monkeypatch):
    with pytest.raises(ValueError, match="must have the form"):
        metadata_for("https://user:token@example.org/owner/barnabas", monkeypatch)


def test_the_chart_and_the_manual_name_this_version():
    chart = (REPOSITORY / "packaging/helm/barnabas/Chart.yaml").read_text()
    assert f"\nappVersion: {__version__}\n" in chart
    if ".dev" not in __version__:
        assert f"\nversion: {__version__}\n" in chart
        manual = (REPOSITORY / "docs/kubernetes.md").read_text()
        assert set(re.findall(r"/barnabas:([\d.]+)", manual)) == {__version__}
