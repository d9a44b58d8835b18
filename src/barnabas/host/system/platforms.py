"""The features that are unavailable on some operating systems (see docs/platforms.md)."""

import sys
from typing import Final, Literal, TypeAlias

Feature: TypeAlias = Literal["forked workers", "programs", "PostgreSQL's replication"]

_NOT_ON_WINDOWS: Final[dict[Feature, str]] = {
    "forked workers": (
        "processes above 1 needs fork, which Windows lacks. Start the program several times instead."
    ),
    "programs": (
        "Singer's and Airbyte's programs can't be run on Windows. Run this worker in WSL or a container."
    ),
    "PostgreSQL's replication": (
        "Change capture from PostgreSQL does not run on Windows. Run this worker in WSL or a container."
    ),
}


def why_unavailable(feature: Feature) -> str | None:
    """A message for the user if `feature` is unavailable on this system, otherwise None."""
    return _NOT_ON_WINDOWS[feature] if sys.platform == "win32" else None
