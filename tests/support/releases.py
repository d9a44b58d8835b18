"""The source of earlier releases."""

import subprocess
import tarfile
from io import BytesIO
from pathlib import Path

from tests.interop.installs import absent
from tests.stored.archives import extract
from tests.support.paths import REPOSITORY


def source_of(release: str, folder: Path) -> Path:
    """Unpack a commit's package, and return the path to import it from."""
    done = subprocess.run(
        ["git", "archive", release, "src"], cwd=REPOSITORY, capture_output=True, check=False
    )
    if done.returncode:
        absent(f"commit {release} in this checkout's history")
    with tarfile.open(fileobj=BytesIO(done.stdout)) as archive:
        extract(archive, folder / "released")
    return folder / "released" / "src"
