"""Turns the path of a node's data folder into a value of `log.dirs`, which is a list."""

import os
from pathlib import Path
from typing import Final

from barnabas.properties import join_paths
from barnabas.telemetry import get_logger

log = get_logger("barnabas.cli")

SCATTERED: Final = (
    "%s is read as a list of folders, because a node's data is in each of them: %s. An earlier "
    "release split the path at its commas. Back the data up before you move or delete any of them"
)
OTHER_DATA: Final = (
    "%s is one folder. The data in %s, where an earlier release split this path, is not used"
)


def as_log_dirs(path: str) -> str:
    """The `log.dirs` for one folder, whose name may have commas.

    The path is left as a list if it clearly is one, such as `/disk1,/disk2`, or if a node has
    already used it as one.
    """
    first, *others = parts = [each.strip() for each in path.split(",")]
    if all(os.path.isabs(each) or each.startswith(("./", "../")) for each in others):
        return path
    if _is_formatted(path):
        return join_paths([path])
    used = [each for each in parts if _is_formatted(each)]
    with_comma = next(each for each in (Path(path), *Path(path).parents) if "," in each.name)
    if not os.path.isdir(with_comma):
        # A disk of such a list may be new, or not mounted. The node knows how to deal with that.
        return path if used or all(map(os.path.isdir, parts)) else join_paths([path])
    if used == parts:
        log.warning(SCATTERED, path, " and ".join(map(os.path.abspath, parts)))
        return path
    if first in used:
        log.warning(OTHER_DATA, path, first)
    return join_paths([path])


def _is_formatted(folder: str) -> bool:
    return os.path.exists(Path(folder, "meta.properties"))
