"""Names of metadata.version levels, and the feature levels that come with each (KIP-1022)."""

from collections.abc import Mapping
from typing import Final

from barnabas.server.metadata.features import (
    ELR_VERSION,
    GROUP_VERSION,
    KRAFT_VERSION,
    METADATA_VERSION,
    MV_LATEST,
    MV_MINIMUM,
    SHARE_VERSION,
    STREAMS_VERSION,
    TRANSACTION_VERSION,
    dependencies,
    supported_features,
)

#: Each Kafka release after 3.3, with the number of metadata.version levels that it added.
_RELEASES: Final = (
    ("3.4", 1),
    ("3.5", 3),
    ("3.6", 3),
    ("3.7", 5),
    ("3.8", 1),
    ("3.9", 1),
    ("4.0", 4),
    ("4.1", 2),
    ("4.2", 2),
    ("4.3", 1),
    ("4.4", 3),
)
#: The name of each supported level. Of release 3.3, only the last level is supported.
_NAMES: Final = (
    "3.3-IV3",
    *(f"{release}-IV{n}" for release, count in _RELEASES for n in range(count)),
)
#: For each feature, maps a metadata.version to the default level that applies from there on.
_DEFAULTS: Final = {
    TRANSACTION_VERSION: {24: 2},
    GROUP_VERSION: {22: 1},
    ELR_VERSION: {26: 1},
    SHARE_VERSION: {28: 1, 31: 2},
    STREAMS_VERSION: {29: 1},
}


def release_name(level: int) -> str:
    """The name of a metadata.version level, such as `4.3-IV0`. An unknown level gives its number."""
    if MV_MINIMUM <= level <= MV_LATEST:
        return _NAMES[level - MV_MINIMUM]
    return str(level)


def release_level(text: str) -> int:
    """The metadata.version level that a name such as `4.3-IV0` stands for. Raises ValueError.

    A release such as `4.3` or `4.3.1` stands for its last level.
    """
    name = ".".join(text.split(".")[:2])
    for level in range(MV_LATEST, MV_MINIMUM - 1, -1):
        full = release_name(level)
        if name in (full, full.partition("-")[0]):
            return level
    raise ValueError(
        f"there is no metadata.version {text!r}; valid versions are {_NAMES[0]} to {_NAMES[-1]}"
    )


def levels_at(metadata_version: int) -> dict[str, int]:
    """The default levels of all features at a metadata.version, with metadata.version first.

    kraft.version is left out, because it depends on how the quorum is formatted.
    """
    levels = {METADATA_VERSION: metadata_version}
    for name, steps in _DEFAULTS.items():
        reached = (level for first, level in steps.items() if metadata_version >= first)
        levels[name] = max(reached, default=0)
    return levels


def formatted_levels(
    release: int | None, features: Mapping[str, int], *, dynamic: bool
) -> dict[str, int]:
    """The levels with which a cluster is formatted: those of `release`, overridden by `features`.

    `dynamic` is true if the voters are named in the metadata log and not in the configuration. It
    determines kraft.version. Raises ValueError with a message for the user.
    """
    if METADATA_VERSION in features and release is not None:
        raise ValueError(f"Give the release, or {METADATA_VERSION}, not both.")
    chosen = MV_LATEST if release is None else release
    levels = levels_at(features.get(METADATA_VERSION, chosen))
    levels[KRAFT_VERSION] = int(dynamic)
    levels |= features
    for name, level in levels.items():
        _check(name, level, levels)
    if levels[KRAFT_VERSION] != int(dynamic):
        raise ValueError(
            f"{KRAFT_VERSION} is 1 when the voters are given for the log, and 0 when the "
            "configuration has controller.quorum.voters."
        )
    return levels


def _check(name: str, level: int, levels: Mapping[str, int]) -> None:
    known = supported_features()
    if name not in known:
        raise ValueError(
            f"There is no feature {name}; the features are {', '.join(sorted(known))}."
        )
    low, high = known[name]
    if not low <= level <= high:
        raise ValueError(f"{name} has levels {low} to {high}, not {level}.")
    for other, needed in dependencies(name, level).items():
        if levels[other] < needed:
            raise ValueError(f"{name} {level} needs {other} {needed} or above.")
