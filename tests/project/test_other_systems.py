"""What can be checked here of `make run` and the workflows on systems that we can't run."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop import outside
from tests.support.paths import REPOSITORY
from tools import make_venv

SYSTEMS = [
    f"{cpu}-{system}"
    for cpu in ("x86_64", "aarch64")
    for system in ("apple-darwin", "unknown-linux-gnu", "unknown-linux-musl")
]
WITHOUT_LIBRARIES = """
import runpy, sys
sys.modules.update(pyarrow=None, duckdb=None, re2=None)
runpy.run_module("tests.host.systems.portable", run_name="__main__", alter_sys=True)
"""


@pytest.mark.interop
@pytest.mark.release
@pytest.mark.parametrize("system", SYSTEMS)
def test_all_that_make_run_installs_has_wheels(system, tmp_path):
    install = [outside.UV.need() / "bin/uv", "pip", "install", "--dry-run", "--only-binary=:all:"]
    install += [
        "--no-deps",
        f"--target={tmp_path}",
        f"--python={sys.executable}",
        f"--python-platform={system}",
    ]
    pins = ["-r", "requirements/node.txt", "-r", "requirements/compile.txt"]
    for python in ("3.14", "3.15"):
        subprocess.run([*install, f"--python-version={python}", *pins], cwd=REPOSITORY, check=True)


@pytest.mark.slow
@pytest.mark.processes
def test_on_macos_no_file_of_the_environment_is_below_a_dot(tmp_path):
    make_venv.main(str(tmp_path / ".venv"), "darwin")
    program = "import pip, sysconfig; print(sysconfig.get_path('purelib'))"
    found = subprocess.check_output([tmp_path / ".venv/bin/python", "-c", program], text=True)
    packages = Path(found.strip()).resolve().relative_to(tmp_path.resolve())
    assert not [part for part in packages.parts if part.startswith(".")]


@pytest.mark.processes
@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_job_for_musl_collects_its_tests():
    options = ["--collect-only", "-q", "-k", "not readme", "-p", "no:cacheprovider"]
    command = [sys.executable, "-c", WITHOUT_LIBRARIES, *options]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:]
    assert re.search(r"(?m)^tests/server/security/test_security\.py::", done.stdout)
