"""Builds the install command that an error message suggests for an optional dependency.

Barnabas is not on a package index, so the command names the clone, file or repository that it was
installed from. If that no longer exists, the command lists the extra's libraries instead.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
from importlib import metadata, util
from pathlib import Path
from urllib.parse import unquote, urlsplit


def install_hint(extra: str) -> str:
    """The command that installs an extra into this environment: `pip install '/my/clone[avro]'`."""
    if extra == "rocksdb" and sys.version_info >= (3, 15):
        return "install the extra rocksdb on Python 3.14 or older; rocksdict has no newer build"
    words = [*_installer(), *_requirements(extra)]
    if sys.platform == "win32":
        return " ".join(w if re.fullmatch(r"[\w.:\\-]+", w) else f'"{w}"' for w in words)
    return shlex.join(words)


def _installer() -> list[str]:
    pip = shutil.which("pip")
    if pip and Path(pip).parent == Path(sys.executable).parent:
        return ["pip", "install"]
    if util.find_spec("pip"):
        return [sys.executable, "-m", "pip", "install"]
    if shutil.which("uv"):
        return ["uv", "pip", "install", "--python", sys.executable]
    return ["pip", "--python", sys.executable, "install"]


def _requirements(extra: str) -> list[str]:
    if _is_clone(here := Path(__file__).parent.parent.parent):
        # Without -e, pip would replace an editable install with a copy that ignores later edits.
        return ["-e", f"{here}[{extra}]"]
    try:
        installed = metadata.distribution("barnabas")
        origin = json.loads(installed.read_text("direct_url.json") or "{}")  # PEP 610
    except (metadata.PackageNotFoundError, ValueError):
        return [f"/path/to/clone[{extra}]"]
    url = origin.get("url", "")
    if vcs := origin.get("vcs_info"):
        url = url.replace("file:///", "file://localhost/")  # pip before 23.3 needs a host here
        folder = f"#subdirectory={origin['subdirectory']}" if "subdirectory" in origin else ""
        return [f"barnabas[{extra}] @ {vcs['vcs']}+{url}@{vcs['commit_id']}{folder}"]
    place = Path(unquote(urlsplit(url).path))
    if url.startswith("file:") and (_is_clone(place) or place.is_file()):
        return [f"{place}[{extra}]"]
    wanted = re.compile(rf"extra == ['\"]{re.escape(extra)}['\"]")
    return [
        each.partition(";")[0].strip() for each in installed.requires or () if wanted.search(each)
    ]


def _is_clone(place: Path) -> bool:
    return (place / "pyproject.toml").is_file() and (place / "src" / "barnabas").is_dir()
