"""The log reader follows what the real logrotate does."""

import os
import random
import subprocess

import pytest

from tests.connect.connectors.rotating import check_rotations
from tests.interop import outside

pytestmark = pytest.mark.interop

NAMES = [
    [],
    ["extension .log"],
    ["addextension .log"],
    ["olddir old", "createolddir"],
    ["start 0"],
    ["dateext", "dateformat -2025{date:04}"],
]
PACKING = [[], ["compress"], ["compress", "delaycompress"]]


def logrotate(folder, directives):
    """A function that rotates a log."""
    home, dates = outside.LOGROTATE.need(), iter(range(101, 1000))
    libraries = ":".join(map(str, home.glob("**/lib/*-linux-*")))

    def rotate(log):
        lines = "\n".join(["rotate 30", "missingok", *directives]).format(date=next(dates))
        config = folder / "logrotate.conf"
        config.write_text(f"{log} {{\n{lines}\n}}\n")
        config.chmod(0o644)
        command = [home / "usr/sbin/logrotate", "--force", "--state", folder / "state", config]
        subprocess.run(command, check=True, env=os.environ | {"LD_LIBRARY_PATH": libraries})

    return rotate


@pytest.mark.parametrize("rounds", [6, pytest.param(24, marks=pytest.mark.release)])
@pytest.mark.parametrize("style", ["create", "nocreate", "copytruncate", "copy", "renamecopy"])
def test_random_writes_rotations_and_restarts(tmp_path, seed, style, rounds):
    for number in range(rounds):
        draw, folder = random.Random(f"{seed} {style} {number}"), tmp_path / str(number)
        rotate = logrotate(folder, [style, *NAMES[number % len(NAMES)], *draw.choice(PACKING)])
        check_rotations(folder, draw, rotate, steps=25, settings={"rotated.folders": "old"})
