"""Writes GitHub's Markdown, and converts it for MkDocs, whose dialect differs in a few rules."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence

from markdown_it import MarkdownIt

CODE_SPAN = re.compile(r"(`+)(?:(?!\n\n).)+?\1", re.DOTALL)
_PARSER = MarkdownIt("commonmark").enable("table")


def anchor(heading: str) -> str:
    """The anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", heading.strip().lower()).replace(" ", "-")


class Anchors:
    """The anchors of one page. As on GitHub, a repeated heading gets `-1`, `-2` and so on."""

    def __init__(self) -> None:
        self.seen: Counter[str] = Counter()

    def __call__(self, heading: str, _separator: str = "-") -> str:
        name = anchor(heading)
        self.seen[name] += 1
        return name if self.seen[name] == 1 else f"{name}-{self.seen[name] - 1}"


def escaped(text: str) -> str:
    """Help text or a docstring as Markdown: only its backticks and list markers are markup."""
    entities = {"<": "&lt;", "*": "\\*", "\\": "\\\\", "__": "\\_\\_"}
    pattern = rf"(?sm){CODE_SPAN.pattern}|^ *\* |<|\*|\\|__"
    return re.sub(pattern, lambda found: entities.get(found[0], found[0]), text)


def fenced(code: str, language: str = "") -> str:
    """A code block, whose fence is longer than any in `code`."""
    fence = "`" * max([3, *(len(run) + 1 for run in re.findall(r"`{3,}", code))])
    return f"{fence}{language}\n{code.rstrip()}\n{fence}"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table without its empty columns, or nothing if there are no rows."""
    cells = [[" ".join(cell.split()).replace("|", "\\|") for cell in row] for row in rows]
    used = [at for at in range(len(head)) if any(row[at] for row in cells)]
    lines = [head, ["---"] * len(head), *cells] if cells else []
    return "\n".join(f"| {' | '.join(line[at] for at in used)} |" for line in lines)


def blocks(parts: Iterable[str]) -> str:
    """Paragraphs, tables and headings as one text."""
    return "\n\n".join(filter(None, parts)) + "\n"


def for_mkdocs(text: str) -> str:
    """GitHub's Markdown in Python-Markdown's dialect.

    That needs four spaces for each level of a list, an empty line before a list and after an item
    of several blocks, and no backslash before a `|` in a table's code.
    """
    lines = text.split("\n")
    indents, gaps = [0] * len(lines), set()
    previous, end_of_blocks = "", -1
    for token in _PARSER.parse(text):
        first, end = token.map or (0, 0)
        if token.type == "list_item_open":
            for number in range(first + 1, end):
                indents[number] += 4 - len(f"{token.info}{token.markup} ")
            opens_list = previous.endswith("list_open")
            if (opens_list and token.level == 1) or end_of_blocks == first:
                gaps.add(first)
            if any(not line.strip() for line in lines[first : end - 1]):
                end_of_blocks = end
        elif token.type == "tr_open":
            lines[first] = CODE_SPAN.sub(lambda code: code[0].replace("\\|", "|"), lines[first])
        previous = token.type
    return "\n".join(
        ("\n" if number in gaps else "") + (" " * indents[number] + line if line else "")
        for number, line in enumerate(lines)
    )
