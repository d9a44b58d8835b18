"""What MkDocs calls while `make docs` builds the manual."""

import json
import re
import tomllib
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

from tools.manual import repository
from tools.manual.markdown_text import Anchors, for_mkdocs

#: Browsers refuse to load a worker from file://, but run one from a blob. Without a polyfill that
#: has "iframe-worker" in its name, Material loads its own from a CDN.
POLYFILL = "assets/iframe-worker.js"
WORKER_FROM_BLOB = """if (location.protocol === "file:") {
  const script = URL.createObjectURL(new Blob([%s], {type: "text/javascript"}));
  window.Worker = class extends Worker { constructor() { super(script); } };
}
"""

#: The factor for a page's scores in the search, by the start of its path. A guide has 1.
SEARCH_WEIGHTS = {
    "how-do-i.md": 1.5,
    "concepts.md": 1.5,
    # It repeats the asyncio client's text.
    "reference/api/barnabas.sync.md": 0.01,
    "reference/": 0.05,
    "configuration.md": 0.05,
    "internals.md": 0.05,
    "repository/": 0.05,
}

SYNONYMS = Path(__file__).with_name("synonyms.toml")
#: Few sections have synonyms, so the index takes the field for a long one, and discounts it. This
#: factor makes up for that.
SYNONYM_WEIGHT = 8

_anchors = Anchors()


@event_priority(100)
def on_config(config: MkDocsConfig) -> None:
    config.mdx_configs.setdefault("toc", {})["slugify"] = _anchors
    # Unlike `extra_javascript`, these load before Material starts its worker.
    config.extra["polyfills"] = [POLYFILL, "assets/questions.js"]


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the files outside docs/ that a page links to."""
    waiting = []
    for file in files.documentation_pages():
        linked = repository.relinked(file.content_string, f"docs/{file.src_uri}")
        file.content_string = linked.text
        waiting += linked.outside
    while waiting:
        path = waiting.pop()
        place = repository.place_of(path)
        if files.get_file_from_path(place):
            continue
        if path.endswith(repository.PICTURES):
            content, outside = (repository.ROOT / path).read_bytes(), []
        else:
            content, outside = repository.page_of(path)
        files.append(
            File.generated(config, place, content=content, inclusion=InclusionLevel.NOT_IN_NAV)
        )
        waiting += outside


def on_page_markdown(markdown: str, page: Page, **_context: object) -> str:
    path = page.file.src_uri
    weights = (weight for start, weight in SEARCH_WEIGHTS.items() if path.startswith(start))
    page.meta.setdefault("search", {})["boost"] = next(weights, 1.0)
    _anchors.seen.clear()
    return for_mkdocs(markdown)


def on_post_page(output: str, **_context: object) -> str:
    """Let long names in tables wrap between their words."""

    def wrapped(name: re.Match[str]) -> str:
        return re.sub(r"[.,_]|[a-z](?=[A-Z])", r"\g<0><wbr>", name[0])

    def cell(found: re.Match[str]) -> str:
        return re.sub(r"[^\s<>]{26,}(?=[^<>]*<)", wrapped, found[0])

    return re.sub(r"<td\b.*?</td>", cell, output)


def _add_synonyms(file: Path) -> None:
    """Give the search's index one more field, which the results don't show."""
    index = json.loads(file.read_text("utf-8"))
    sections = {each["location"]: each for each in index["docs"]}
    for page, synonyms in tomllib.loads(SYNONYMS.read_text("utf-8")).items():
        for anchor, words in synonyms.items():
            location = f"{page}.html" if anchor == "top" else f"{page}.html#{anchor}"
            if location not in sections:
                raise PluginError(f"{SYNONYMS.name} names {location}, which the manual lacks")
            sections[location]["synonyms"] = words
    index["config"]["fields"]["synonyms"] = {"boost": SYNONYM_WEIGHT}
    file.write_text(json.dumps(index, separators=(",", ":")), "utf-8")


def on_post_build(config: MkDocsConfig) -> None:
    """Runs after the plugin `search` has written its index, and before `offline` copies it."""
    site = Path(config.site_dir)
    _add_synonyms(site / "search" / "search_index.json")
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    (site / POLYFILL).write_text(WORKER_FROM_BLOB % json.dumps(worker.read_text("utf-8")), "utf-8")
