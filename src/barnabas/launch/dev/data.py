"""Names all that `barnabas dev` keeps in its data folder. `--data` may name one with other files."""

import shutil
from pathlib import Path
from typing import Final

from barnabas.host.files.locks import is_locked
from barnabas.operations.exits import Exit, Failure

DATA: Final = ".barnabas"
NODE: Final = "node"
OFFSETS: Final = "connect.offsets"
CONFIGS: Final = "client-configs"
STATE: Final = "streams-state"
URLS: Final = "streams-urls"


def prepare(data: Path, *, fresh: bool) -> None:
    """Make the folder, without the data of earlier runs if `fresh`. Raises `Failure`."""
    if is_locked(str(data / NODE / ".lock")):
        hint = "Stop the `barnabas dev` that runs there, or choose another --data."
        raise Failure(f"Another node uses {data}.", Exit.CANNOT_START, hint)
    try:
        # The node is last. If this fails halfway, the next run still knows the folder as ours.
        if fresh and (data / NODE / "meta.properties").exists():
            (data / OFFSETS).unlink(missing_ok=True)
            for folder in filter(Path.exists, (data / STATE, data / CONFIGS, data / NODE)):
                shutil.rmtree(folder)
        shutil.rmtree(data / URLS, ignore_errors=True)
        (data / CONFIGS).mkdir(parents=True, exist_ok=True)
        ignoring = data if data.name == DATA else data / CONFIGS
        (ignoring / ".gitignore").write_text("*\n", encoding="utf-8")
    except OSError as error:
        raise Failure(f"Cannot use {data}: {error}.", Exit.CANNOT_START) from None
