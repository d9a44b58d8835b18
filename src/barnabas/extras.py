"""Builds the install command that an error message suggests for an optional dependency.

The command lists the extra's libraries, because installing Barnabas again could compile it again.
In a clone, which keeps its build, it names the clone. Where uv manages the environment, it names
the extra, because uv would remove libraries that it was not told to keep.
"""

import json
import os
import re
import shlex
import shutil
import sys
from contextlib import suppress
from importlib import metadata, util
from pathlib import Path
from typing import Final

MISSING: Final = "BARNABAS_MISSING_EXTRAS"
"""`barnabas dev` lists its missing extras here, so that its children's commands install those too."""


def install_hint(*extras: str) -> str:
    """The command that installs extras into this environment: `pip install 'fastavro>=1.10'`."""
    if "rocksdb" in extras and sys.version_info >= (3, 15):
        return "install the extra rocksdb on Python 3.14; rocksdict has no newer build"
    wanted = sorted({*extras, *os.environ.get(MISSING, "").split()})
    if project := _uv_project():
        return _quoted(["uv", "add", *_elsewhere(project), f"barnabas[{','.join(wanted)}]"])
    if Path(sys.prefix).name == "barnabas" and Path(sys.prefix, "uv-receipt.toml").is_file():
        return _quoted(["uv", "tool", "install", _this_package(*wanted)])
    if _is_uvx():
        return _quoted(["uvx", "--from", _this_package(*wanted), "barnabas"])
    requirements = _requirements(wanted)
    if Path(sys.prefix, "pipx_metadata.json").is_file() and "-e" not in requirements:
        return _quoted(["pipx", "inject", Path(sys.prefix).name, *requirements])
    return _quoted([*installer(), *requirements])


def uv_launcher() -> str | None:
    """The command for another terminal, if uv has put `barnabas` on this process's PATH only."""
    if _is_uvx():
        return _quoted(["uvx", "--from", _this_package(), "barnabas"])
    if "UV_RUN_RECURSION_DEPTH" in os.environ and (project := _uv_project()):
        return _quoted(["uv", "run", *_elsewhere(project), "barnabas"])
    return None


def _uv_project() -> Path | None:
    """The project of this environment, if uv manages it and it says where Barnabas comes from."""
    project = Path(sys.prefix).parent
    with suppress(OSError):
        if (project / "uv.lock").is_file() and not is_clone(project):
            return project if b'"barnabas' in (project / "pyproject.toml").read_bytes() else None
    return None


def _elsewhere(project: Path) -> list[str]:
    return [] if project.samefile(".") else ["--project", str(project)]


def _is_uvx() -> bool:
    """Whether this is our command, in an environment in uv's cache."""
    in_cache = Path(sys.prefix).parent.name.startswith("archive-v")
    return in_cache and Path(sys.argv[0]).stem == "barnabas"


def _this_package(*more: str) -> str:
    """A requirement for Barnabas from the same source, with the extras that it has and `more`."""
    installed = metadata.distribution("barnabas")
    names = {_name(each.name or "") for each in metadata.distributions()}
    extras = {*more} | {
        extra
        for extra in installed.metadata.get_all("Provides-Extra") or ()
        if names.issuperset(map(_name, _libraries(installed, extra)))
    }
    package = f"barnabas[{','.join(sorted(extras))}]" if extras else "barnabas"
    origin = json.loads(installed.read_text("direct_url.json") or "{}")
    if vcs := origin.get("vcs_info"):
        return f"{package} @ {vcs['vcs']}+{origin['url']}@{vcs['commit_id']}"
    return f"{package} @ {origin['url']}" if origin else f"{package}=={installed.version}"


def _name(requirement: str) -> str:
    return re.split(r"[^\w.-]", requirement)[0].lower().replace("_", "-")


def _quoted(words: list[str]) -> str:
    if sys.platform == "win32":
        return " ".join(w if re.fullmatch(r"[\w.:\\-]+", w) else f'"{w}"' for w in words)
    return shlex.join(words)


def installer() -> list[str]:
    """The start of a command that installs packages for this Python."""
    pip = shutil.which("pip")
    if pip and Path(pip).parent == Path(sys.executable).parent:
        return ["pip", "install"]
    if util.find_spec("pip"):
        return [sys.executable, "-m", "pip", "install"]
    if shutil.which("uv"):
        return ["uv", "pip", "install", "--python", sys.executable]
    return ["pip", "--python", sys.executable, "install"]


def _requirements(extras: list[str]) -> list[str]:
    names = ",".join(extras)
    if is_clone(here := Path(__file__).parent.parent.parent):
        # Without -e, pip would replace an editable install with a copy that ignores later edits.
        return ["-e", f"{here}[{names}]"]
    try:
        installed = metadata.distribution("barnabas")
    except metadata.PackageNotFoundError:
        return [f"/path/to/clone[{names}]"]
    return list(dict.fromkeys(each for extra in extras for each in _libraries(installed, extra)))


def _libraries(installed: metadata.Distribution, extra: str) -> list[str]:
    wanted = re.compile(rf"extra == ['\"]{re.escape(extra)}['\"]")
    return [
        each.partition(";")[0].strip() for each in installed.requires or () if wanted.search(each)
    ]


def is_clone(place: Path) -> bool:
    """Whether a folder holds Barnabas's repository."""
    return (place / "pyproject.toml").is_file() and (place / "src" / "barnabas").is_dir()
