"""The generated reference is complete and current, and pages mean the same in the site as in the repository.

`make docs` checks the links.
"""

import functools
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from barnabas import __version__
from barnabas.cli.main import cli
from barnabas.connect.plugins import Plugins
from tests.project.public_api import commands as commands_of
from tests.project.public_api import documented_imports, python_api
from tools.manual import api, commands, connectors, reference, repository, words
from tools.manual.markdown_text import Anchors, escaped, for_mkdocs

RELEASED = json.loads(Path(__file__).with_name("public_api.json").read_text())


@functools.cache
def api_pages() -> dict[str, str]:
    return {module: api.page(module) for module in api.MODULES}


def test_the_committed_reference_is_current(tmp_path: Path) -> None:
    """In a process of its own, since other tests add plugins and commands to this one."""
    program = "import sys, pathlib, tools.manual.reference as r; r.FOLDER = pathlib.Path(sys.argv[1]); r.main()"
    subprocess.run([sys.executable, "-c", program, tmp_path], cwd=repository.ROOT, check=True)
    made, committed = (
        {page.relative_to(folder).as_posix(): page.read_bytes() for page in folder.rglob("*.md")}
        for folder in (tmp_path, reference.FOLDER)
    )
    committed = {
        n: t for n, t in committed.items() if reference.FOLDER / n in reference.generated()
    }
    stale = sorted(name for name in {*made, *committed} if made.get(name) != committed.get(name))
    assert stale == [], "run `make reference`"


@pytest.mark.slow
def test_the_reference_has_every_public_name_and_method() -> None:
    pages, missing = api_pages(), []
    everything = "".join(pages.values())
    for path, found in python_api():
        owner, _, name = path.rpartition(".")
        if path in pages:
            missing += [f"{path}.{each}" for each in found if f"`{each}`" not in pages[path]]
        elif owner and owner not in pages and not re.search(rf"(\.|\| `){name}`", everything):
            missing.append(path)
    assert [path for path in missing if ".pytest_plugin.pytest_" not in path] == []


def test_the_reference_has_every_import_that_the_documents_show() -> None:
    described = {f"{e.module}:{e.name}" for module in api.MODULES for e in api.exports(module)}
    assert sorted({*documented_imports(), *RELEASED["documented imports"]} - described) == []


def test_a_blocking_call_has_the_text_of_the_asyncio_one() -> None:
    section = api_pages()["barnabas.sync"].split("### `Admin.create_topics`")[1].split("###")[0]
    assert "    validate_only: bool = False,\n" in section
    assert "- `validate_only`: " in section
    assert "[`NewTopic`](barnabas.admin.md#newtopic)" in section
    assert "await" not in section


def test_the_reference_has_every_command_and_option() -> None:
    first, *rest = re.split(r"(?m)^#+ (barnabas .*)$", commands.page())
    sections = {"barnabas": first, **dict(zip(rest[::2], rest[1::2], strict=True))}
    missing = []
    for path, options in commands_of(cli, "barnabas"):
        text = sections[path] + (first if "#options-for-connecting" in sections[path] else "")
        names = "".join(re.findall(r"(?m)^\| (`-.*?) \| ", text))
        missing += [f"{path} {option}" for option in options if f"`{option}`" not in names]
    assert missing == []


def test_the_reference_has_every_setting_of_a_plugin() -> None:
    sections = connectors.page().split("\n### ")
    for plugin in Plugins().all:
        (section,) = (each for each in sections if f"`{plugin.name}`" in each.partition("\n|")[0])
        assert [s.name for s in plugin.load().settings if f"| `{s.name}` |" not in section] == []


def test_only_the_table_of_releases_names_their_commits() -> None:
    guide = repository.ROOT / "CHANGELOG.md"
    commits = re.findall(rb"(?m)^\| [\w .]+ \| ([0-9a-f]{7})[0-9a-f]* \|", guide.read_bytes())
    assert len(commits) >= 5
    patterns = ("*.md", "docs/**/*.md", "examples/**/*.md", "examples/**/*.py", "packaging/**/*")
    named = [
        (file, commit)
        for pattern in (*patterns, "src/**/*.py")
        for file in filter(Path.is_file, repository.ROOT.glob(pattern))
        for commit in re.findall(b"|".join(commits), file.read_bytes())
    ]
    assert named == [(guide, commit) for commit in commits]


def test_the_written_pages_stay_within_their_words() -> None:
    counts = words.counts()
    assert {"tutorial.md", "guides/joins.md"} <= counts.keys()
    assert sum(counts.values()) <= words.LIMIT, "see `python -m tools.manual.words`"


def test_the_changelog_is_short_and_has_one_release() -> None:
    changelog = (repository.ROOT / "CHANGELOG.md").read_text("utf-8")
    assert len(changelog.encode()) <= 25_000, "list only what a user must do"
    release = "Unreleased" if ".dev" in __version__ else __version__
    assert re.findall(r"(?m)^## (.*)", changelog) == [release, "Older releases"]


def test_only_the_upgrade_guide_and_the_changelog_name_older_releases() -> None:
    changelog = (repository.ROOT / "CHANGELOG.md").read_text("utf-8")
    older = set(re.findall(r"(?m)^\| (?:\w+ )?(\d+\.\d+\.\d+) \|", changelog)) - {__version__}
    assert "0.1.0" in older
    # Not another program's version, which follows its name, nor the tag of the latest image.
    named = rf"(?<![\d.:])(?<!target-csv )({'|'.join(map(re.escape, older))})"
    pages = set(words.DOCS.rglob("*.md")) - {
        words.DOCS / "guides/upgrading.md",
        *reference.generated(),
    }
    assert [page.name for page in pages if re.search(named, page.read_text("utf-8"))] == []


def test_the_pages_that_the_source_names_exist() -> None:
    named = {
        page
        for source in (repository.ROOT / "src").rglob("*.py")
        for page in re.findall(r"docs/([\w/-]+\.md)", source.read_text("utf-8"))
    }
    assert "internals.md" in named
    assert sorted(page for page in named if not (words.DOCS / page).is_file()) == []


def test_links_that_leave_docs_lead_to_copies() -> None:
    text = "[a](../../LICENSE) [`b`](../../README.md#speed) [c](../sql.md) [d](../../nothing.md)"
    code = " `[e](../../LICENSE)`\n```\n[f](../../LICENSE)\n```\n"
    assert repository.relinked(text + code, "docs/guides/page.md") == (
        "[a](../repository/LICENSE.md) [`b`](../repository/README.md#speed) [c](../sql.md) "
        "[d](../../nothing.md)" + code,
        ["LICENSE", "README.md"],
    )
    assert repository.relinked("[a](docs/sql.md)", "README.md").text == "[a](../sql.md)"


def test_anchors_are_those_of_github() -> None:
    headings = ["Kafka's scripts", "State of 0.1.0", "CPU: a - b", "send_many", "Speed", "Speed"]
    expected = ["kafkas-scripts", "state-of-010", "cpu-a---b", "send_many", "speed", "speed-1"]
    assert list(map(Anchors(), headings)) == expected


def test_lists_and_tables_are_converted_for_mkdocs() -> None:
    assert for_mkdocs("Steps:\n1. a\n   - b\n     c") == "Steps:\n\n1. a\n    - b\n        c"
    assert for_mkdocs("| a |\n|---|\n| `x\\|y` \\| |") == "| a |\n|---|\n| `x|y` \\| |"


def test_help_text_stays_text() -> None:
    assert escaped("<name> * `<a>*`") == "&lt;name> \\* `<a>*`"
