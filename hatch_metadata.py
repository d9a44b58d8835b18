"""Makes the package's page on PyPI from README.md, and its links to the project.

PyPI shows the README apart from the repository, so relative links would lead nowhere. The build
therefore takes the repository's address on GitHub from BARNABAS_REPOSITORY, and points each link at
the tag of this version. Without an address, links become plain text and pictures are left out.
"""

import os
import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

IN_A_CLONE = re.compile(r"(?s)<!-- in a clone -->.*?<!-- end -->")
FROM_PYPI = """With Python 3.14 or newer:

```console
$ pip install barnabas
$ barnabas start    # a node on localhost:9092, with its data in ./data
```

Leave the node running, and go on in a second terminal."""
RELATIVE_LINK = re.compile(r"(?P<picture>!?)\[(?P<text>[^\[\]]+)\]\((?P<path>[^\s():#][^\s():]*)\)")


def page(readme: str, repository: str, version: str) -> str:
    """The README for a reader who has pip, and no clone."""

    def link(found: re.Match[str]) -> str:
        picture, text, path = found.groups()
        if not repository:
            return "" if picture else text
        return f"{picture}[{text}]({_address(repository, version, path, raw=bool(picture))})"

    text = IN_A_CLONE.sub(FROM_PYPI, readme).replace("pip install -e '.[", "pip install 'barnabas[")
    return RELATIVE_LINK.sub(link, text)


def _address(repository: str, version: str, path: str, *, raw: bool = False) -> str:
    """The address of a file. A development version has no tag, so it links to the default branch."""
    revision = "HEAD" if ".dev" in version else f"v{version}"
    return f"{repository}/{'raw' if raw else 'blob'}/{revision}/{path}"


class PageHook(MetadataHookInterface):
    """Sets `project.readme` and `project.urls`."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Called before each build. A wheel that is built from a source archive keeps its page."""
        if "readme" in metadata:
            return
        repository = os.environ.get("BARNABAS_REPOSITORY", "").rstrip("/").removesuffix(".git")
        if repository and not re.fullmatch(r"https://[\w.-]+/[\w.-]+/[\w.-]+", repository):
            raise ValueError("BARNABAS_REPOSITORY must have the form https://HOST/OWNER/NAME")
        version, readme = metadata["version"], Path(self.root, "README.md").read_text("utf-8")
        text = page(readme, repository, version)
        metadata["readme"] = {"content-type": "text/markdown", "text": text}
        if repository:
            metadata["urls"] = {
                "Source": repository,
                "Issues": f"{repository}/issues",
                "Documentation": _address(repository, version, "docs/index.md"),
                "Changelog": _address(repository, version, "CHANGELOG.md"),
            }
