"""The commands and options that the documentation names exist."""

import re

import pytest

from tests.cli.documented import DOCS, commands, missing


@pytest.mark.parametrize(
    "page", ["kafka-scripts.md", "command-line.md", "operations.md", "security.md"]
)
def test_documented_commands_and_options_exist(page: str) -> None:
    found = commands(page)
    assert len(found) > 5
    assert {line: words for line in found if (words := missing(line))} == {}


def test_the_index_leads_to_every_page_and_example() -> None:
    index = (DOCS / "index.md").read_text()
    examples = [f"../examples/{page.parent.name}/" for page in DOCS.glob("../examples/*/README.md")]
    pages = {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md")}
    # reference/api.md leads to the modules' pages.
    pages = {page for page in pages if not page.startswith(("index.md", "reference/api/"))}
    assert examples
    assert [name for name in (*pages, *examples) if f"]({name}" not in index] == []
    links = re.findall(r"\]\(([^)#]+)", index)
    assert [link for link in links if not (DOCS / link).exists()] == []


def test_the_check_finds_misspelled_commands_and_options() -> None:
    assert missing("barnabas topics creat t") == ["creat"]
    assert missing("barnabas topics create t --partition 3") == ["--partition"]
    assert missing("barnabas topics create|list") == []
