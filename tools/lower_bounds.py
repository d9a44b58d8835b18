"""Raises each lower bound in pyproject.toml to its version in requirements/. `make lock` runs it.

The tests run only on the locked versions, so no older version is promised.
"""

import re
from functools import cache
from pathlib import Path

from packaging.version import Version

ROOT = Path(__file__).resolve().parent.parent
PROJECT = ROOT / "pyproject.toml"
BY_HAND = {"botocore"}
"""The extra `dlt` needs aiobotocore, which accepts only a botocore that is some weeks old."""


@cache
def locked_versions() -> dict[str, Version]:
    """Each locked package's version. If platforms have different ones, this is the lowest."""
    found: dict[str, Version] = {}
    for path in ROOT.glob("requirements/*.txt"):
        for name, text in re.findall(r"(?m)^([\w.-]+)==(\S+)", path.read_text("utf-8")):
            found[name] = min(Version(text), found.get(name, Version(text)))
    return found


def with_locked_bounds(project: str) -> str:
    """The text of pyproject.toml, with the locked versions as the bounds of what users install."""
    locked = {name: each for name, each in locked_versions().items() if name not in BY_HAND}
    start, end = project.index("\ndependencies = ["), project.index("\n[project.scripts]")
    raised = re.sub(
        r'"([\w.-]+)(\[[^]]*])?>=([\w.]+)',
        lambda found: f'"{found[1]}{found[2] or ""}>={locked.get(found[1], found[3])}',
        project[start:end],
    )
    return project[:start] + raised + project[end:]


if __name__ == "__main__":
    PROJECT.write_text(with_locked_bounds(PROJECT.read_text("utf-8")), "utf-8")
