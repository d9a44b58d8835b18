"""Counts the words of the manual's written pages: `python -m tools.manual.words`.

A word is whatever stands between white space, as for `wc -w`, so code and tables count. The
reference does not: docs/reference/ and the generated docs/configuration.md.
"""

from tools.manual.repository import ROOT

DOCS = ROOT / "docs"
LIMIT = 60_000
"""A new page is paid for by cuts, so that the manual stays short enough to read."""


def counts() -> dict[str, int]:
    """The words of each written page, by its path in docs/."""
    pages = {page.relative_to(DOCS).as_posix(): page for page in DOCS.rglob("*.md")}
    return {
        name: len(page.read_text("utf-8").split())
        for name, page in pages.items()
        if not name.startswith("reference/") and name != "configuration.md"
    }


if __name__ == "__main__":
    found = counts()
    for name in sorted(found, key=found.__getitem__):
        print(f"{found[name]:6,} {name}")
    print(f"{sum(found.values()):6,} of {LIMIT:,}")
