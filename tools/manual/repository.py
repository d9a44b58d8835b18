"""Makes a page of each file outside docs/ that the manual links to, so that the site stands alone.

Paths are relative to the repository. `docs/X` is `X` in the site, and the rest is in `repository/`.
"""

import posixpath
import re
from pathlib import Path
from typing import NamedTuple

from tools.manual.markdown_text import CODE_SPAN, blocks, fenced

ROOT = Path(__file__).resolve().parents[2]
PICTURES = (".png", ".svg", ".jpg", ".gif")
_CODE_OR_LINK = re.compile(
    rf"(?sm){CODE_SPAN.pattern}|\]\((?P<path>[^\s()#:]+)(?P<anchor>#[^\s()]*)?\)"
)
_FENCE = re.compile(r"(?sm)(^ *```.*?^ *```+$)")


class Linked(NamedTuple):
    """A page's text with the site's links, and the paths outside docs/ that it links to."""

    text: str
    outside: list[str]


def place_of(path: str) -> str:
    """Where the site has this file or folder."""
    if path.startswith("docs/"):
        return path.removeprefix("docs/")
    if (ROOT / path).is_dir():
        return f"repository/{path}/folder.md"
    return f"repository/{path}" if path.endswith((".md", *PICTURES)) else f"repository/{path}.md"


def relinked(text: str, path: str) -> Linked:
    """Point the links of the page at `path` into the site. Broken ones stay, for MkDocs to report."""
    folder = path if (ROOT / path).is_dir() else posixpath.dirname(path)
    outside = []

    def relink(found: re.Match[str]) -> str:
        if found["path"] is None:
            return found[0]
        target = posixpath.normpath(posixpath.join(folder, found["path"]))
        if target.startswith(("..", "/")) or not (ROOT / target).exists():
            return found[0]
        if not target.startswith("docs/"):
            outside.append(target)
        link = posixpath.relpath(place_of(target), posixpath.dirname(place_of(path)) or ".")
        return f"]({link}{found['anchor'] or ''})"

    parts = _FENCE.split(text)
    parts[::2] = [_CODE_OR_LINK.sub(relink, prose) for prose in parts[::2]]
    return Linked("".join(parts), outside)


def page_of(path: str) -> Linked:
    """A Markdown file as it is, a folder as a list, and any other file as code."""
    file = ROOT / path
    if file.suffix == ".md":
        return relinked(file.read_text("utf-8"), path)
    heading = f"---\nsearch:\n  exclude: true\n---\n\n# `{path}`"
    if file.is_dir():
        names = sorted(
            each.name for each in file.iterdir() if not each.name.startswith((".", "__"))
        )
        return relinked(blocks([heading, "\n".join(f"- [`{n}`]({n})" for n in names)]), path)
    return Linked(blocks([heading, fenced(file.read_text("utf-8"), file.suffix[1:])]), [])
