"""Reads a node's `server.properties`, and corrects its paths if its folder was copied or moved.

A folder of `barnabas cluster up` has `node-N/server.properties` and `node-N/data`. The file has
absolute paths, because Kafka's tools need them. In a copy of the folder, those paths would point to
the original's data.
"""

import re
from pathlib import Path
from typing import Final

from barnabas.operations.exits import Exit
from barnabas.operations.properties_file import parse_properties, read_text
from barnabas.properties import join_paths, split_paths
from barnabas.server.config.own import AUTO_CREATE_WAIT_MS
from barnabas.telemetry import get_logger

log = get_logger("barnabas.cli")

#: Matches a Windows path with an unescaped backslash. `C:\kafka\data` is read as `C:kafkadata`.
_LOST_BACKSLASH: Final = re.compile(
    r"(?m)^[ \t]*([\w.]+\.(?:dirs?|location))[ \t]*=(?:.*[^\\\r\n])?(?:\\\\)*\\(?!u[\da-fA-F]{4})\w"
)
_SUPER_USERS: Final = re.compile(r"(?m)^[ \t]*super\.users[ \t]*[=:]")


def node_file(file: Path) -> dict[str, str]:
    """Read a node's properties. Raises `Failure`.

    If `cluster up` wrote the file, paths inside the cluster's folder are changed to the folder's
    current location.
    """
    text = read_text(str(file), Exit.CANNOT_START, is_properties=True)
    for name in _LOST_BACKSLASH.findall(text):
        log.warning("%s: a backslash in %s is an escape; write the path with /", file, name)
    properties, home = parse_properties(str(file), text, Exit.CANNOT_START), file.absolute().parent
    if len(_SUPER_USERS.findall(text)) > 1:
        log.warning(
            "%s: only the last super.users counts. Put all in one line, with ; between", file
        )
    written = Path(next(iter(split_paths(properties.get("log.dirs", ""))), ""))
    generated = re.fullmatch(r"node-\d+", home.name) and AUTO_CREATE_WAIT_MS in properties
    if not generated or written.parts[-2:] != (home.name, "data") or not written.is_absolute():
        return properties
    if written.exists() and not (home / "data").exists():
        return properties  # the operator has moved the file, but left the data where it was
    former = re.compile(rf"(^|,|^file://){re.escape(str(written.parent.parent))}(?=/)")

    def moved(text: str) -> str:
        return former.sub(lambda found: f"{found[1]}{home.parent}", text)

    return {name: moved(value) for name, value in properties.items()} | {
        "log.dirs": join_paths(map(moved, split_paths(properties["log.dirs"])))
    }
