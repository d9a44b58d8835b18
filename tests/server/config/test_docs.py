"""The page on configuration says what the code does."""

import subprocess
import sys

import pytest

from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.processes


def test_the_tables_are_up_to_date() -> None:
    command = [sys.executable, str(REPOSITORY / "tools/generate_config_docs.py"), "--check"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
