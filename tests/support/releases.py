"""The earlier releases, and their sources."""

import re
import subprocess
from pathlib import Path

from tests.interop.installs import Cached, absent
from tests.support.paths import REPOSITORY

_CHANGELOG = (REPOSITORY / "CHANGELOG.md").read_text("utf-8")
COMMITS = dict(re.findall(r"(?m)^\| (\d[\d.]+) \| ([0-9a-f]{8}) \|", _CHANGELOG))
"""The commit of each release since 0.3.0, newest first, from the changelog's table."""
LAST_RELEASE = next(iter(COMMITS.values()))
"""The commit of the newest release, the only one from which a rolling upgrade is promised."""


def source_of(commit: str) -> Path:
    """Unpack a commit's package into the cache, and return the path to import it from."""
    command = ["git", "cat-file", "-e", f"{commit}^{{commit}}"]
    if subprocess.run(command, cwd=REPOSITORY, capture_output=True, check=False).returncode:
        absent(f"commit {commit} in this checkout's history")
    return Cached(f"release-{commit}", f'git archive {commit} src | tar -xC "$TO"').need() / "src"
