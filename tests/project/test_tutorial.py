"""docs/tutorial.md on Apache Kafka. test_readme.py follows it on Barnabas, after the README."""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from barnabas.sync import Consumer
from tests.project import tutorial
from tests.support.node import BARNABAS
from tests.support.served import kafka_alone

pytestmark = pytest.mark.interop

DEADLINE_S = 240
"""For each command; when to give up."""
PROGRAMS = {
    "barnabas": BARNABAS,
    "python": (sys.executable,),
    "pytest": (sys.executable, "-m", "pytest", "-p", "no:cacheprovider"),
}


def type_in(line: str, address: str, folder: Path) -> str:
    """What a command of the page prints."""
    program, *arguments = shlex.split(line)
    done = subprocess.run(
        [*PROGRAMS[program], *arguments],
        cwd=folder,
        env=os.environ | {"BARNABAS_BOOTSTRAP": address},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert done.returncode == 0, (line, done.stdout)
    return done.stdout


@pytest.fixture
def address(tmp_path: Path) -> Iterator[str]:
    """Of an Apache Kafka that has nothing yet."""
    with kafka_alone(tmp_path / "kafka") as kafka:
        # Kafka creates its topic of offsets at the first use, and that client logs its wait.
        with Consumer(bootstrap_servers=kafka.address, group_id="billing") as first:
            first.committed(("orders", 0))
        yield kafka.address


@pytest.mark.release
def test_the_tutorial_prints_what_it_shows(tmp_path: Path, address: str) -> None:
    """On Apache Kafka. In CI, test_readme.py follows it on our node."""
    folder = tmp_path / "shop"
    folder.mkdir()
    tutorial.follow(folder, address, lambda line: type_in(line, address, folder))
