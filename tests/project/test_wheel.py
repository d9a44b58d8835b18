"""The steps of `make dist`: what `pip install barnabas` gives works by itself."""

import os
import re
import subprocess
import sys
import tarfile
import tomllib
from contextlib import suppress
from pathlib import Path
from zipfile import ZipFile

import pytest

from tools import dist
from tools.dist import REPOSITORY, DistError

pytestmark = [pytest.mark.interop, pytest.mark.timeout(dist.TIMEOUT_S)]


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return dist.build_archive(tmp_path_factory.mktemp("dist") / "archive")


@pytest.mark.release
def test_the_compiled_wheel_works_in_a_clean_environment(archive: Path, tmp_path: Path) -> None:
    wheel = dist.build_wheel(archive, tmp_path / "wheel")
    assert not wheel.name.endswith("-any.whl")
    dist.install_and_try(wheel, "compiled")


def test_without_a_compiler_the_wheel_is_portable(archive: Path, tmp_path: Path) -> None:
    dist.check_metadata(archive)
    wheel = dist.build_wheel(archive, tmp_path / "wheel", CC="/nonexistent")
    assert wheel.name.endswith("-py3-none-any.whl")
    with ZipFile(wheel) as opened:
        assert not [name for name in opened.namelist() if "_native/" in name]


def test_without_a_compiler_a_release_fails(archive: Path, tmp_path: Path) -> None:
    with pytest.raises(DistError, match=r"must be compiled .* no C compiler"):
        dist.build_wheel(archive, tmp_path / "out", CC="/nonexistent", BARNABAS_KERNELS="compiled")


SMALL_BUILD = """
import fcntl, pathlib, sys, termios, hatch_build
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
from barnabas.launch.compiling import toolchain
from barnabas.native import Unit
toolchain.SOURCE = sys.argv[1]
with hatch_build._reported() as progress:
    unit = Unit("small", "one", (), only=("one", "two"))
    toolchain.compile_unit(unit, pathlib.Path(sys.argv[1], "scratch"), 2, progress.show)
"""


@pytest.mark.release
@pytest.mark.parametrize("under_pip", [True, pytest.param(False, marks=pytest.mark.release)])
def test_a_build_shows_its_progress_also_where_pip_hides_its_output(tmp_path, under_pip) -> None:
    (tmp_path / "small").mkdir()
    for name in ("one", "two"):
        (tmp_path / "small" / f"{name}.py").write_text("NUMBER = 1\n")
    variables = {"PIP_BUILD_TRACKER": str(tmp_path)} if under_pip else {}
    screen, terminal = os.openpty()
    with subprocess.Popen(
        [sys.executable, "-c", SMALL_BUILD, tmp_path],
        cwd=REPOSITORY,
        env=os.environ | variables,
        stdin=terminal,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as build:
        os.close(terminal)
        shown = b""
        with suppress(OSError):  # That is how Linux reports the end of a terminal.
            while more := os.read(screen, 1000):
                shown += more
        os.close(screen)
        logged = build.stderr.read()
    assert build.returncode == 0, logged
    assert re.search(rb"small +\[#+\] 100 %\s+$", shown if under_pip else logged)
    assert not (logged if under_pip else shown)


def test_an_archive_with_an_untracked_file_is_refused(tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    clone.mkdir()
    for name in ("tracked.py", "server.key"):
        (clone / name).touch()
    with tarfile.open(tmp_path / "clone.tar", "w") as packed:
        packed.add(clone, "barnabas-1")
    dist.run("git", "init", cwd=clone)
    dist.run("git", "add", "tracked.py", cwd=clone)
    with pytest.raises(DistError, match=r"delete them:\n  server\.key$"):
        dist.check_tracked(tmp_path / "clone.tar", clone)


def test_a_failed_release_leaves_no_older_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "dist").mkdir()
    (tmp_path / "dist" / "barnabas-0.1.0.tar.gz").touch()
    monkeypatch.setattr(dist, "BUILD", ("false",))
    with pytest.raises(DistError):
        dist.release(tmp_path / "dist")
    assert not (tmp_path / "dist").exists()


def test_all_brings_every_extra_that_needs_no_compiler() -> None:
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]

    def packages(extra: str) -> set[str]:
        found = set()
        for each in extras[extra]:
            if each.startswith("barnabas["):
                found.update(*map(packages, each.removeprefix("barnabas[")[:-1].split(",")))
            else:
                found.add(each)
        return found

    assert [name for name in extras if not packages(name) <= packages("all")] == ["kerberos"]
