"""How to install an optional dependency. The package is not on an index, so hints name the clone."""

from __future__ import annotations

import json
import shlex
from importlib import metadata
from pathlib import Path
from urllib.parse import unquote, urlsplit


def install_hint(extra: str) -> str:
    """The command that installs an extra: `pip install '/path/to/clone[avro]'`."""
    return "pip install " + shlex.quote(f"{_clone()}[{extra}]")


def _clone() -> str:
    """The clone that this code runs from or was installed from, else a placeholder."""
    places = [Path(__file__).parent.parent.parent]
    try:
        origin = metadata.distribution("barnabas").read_text("direct_url.json")  # PEP 610
        places.append(Path(unquote(urlsplit(json.loads(origin or "")["url"]).path)))
    except (metadata.PackageNotFoundError, ValueError, KeyError):
        pass
    for place in places:
        if (place / "pyproject.toml").is_file() and (place / "src" / "barnabas").is_dir():
            return str(place)
    return "/path/to/clone"
