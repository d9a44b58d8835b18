"""A test installs only what it needs, and changes the system only where that is allowed."""

import os
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.interop import installs
from tests.interop.installs import Cached, System

TOOL = System("some-tool", debian="some-tool")
OTHER = System("other-tool", debian="other-tool")
STAND_INS = {
    "sudo": '[ "$1" != -n ] || shift; exec "$@"',
    "apt-get": 'echo "$@" >>apt.log; for each; do case $each in *-tool) cp sudo $each; esac; done',
}


@pytest.fixture(autouse=True)
def _machine(tmp_path, monkeypatch):
    """A checkout outside CI, with a package manager that installs into the test's folder."""
    for name, script in STAND_INS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    for name in ("CI", "INSTALL_SYSTEM_PACKAGES"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(installs, "REPOSITORY", tmp_path)
    monkeypatch.setattr(installs, "CACHE", tmp_path / "cache")
    monkeypatch.setattr(installs, "_ENVIRONMENT", os.environ)


def test_a_skipped_test_names_one_command_for_all_that_it_lacks(tmp_path, monkeypatch):
    program = Cached(
        "a", 'touch "$TO/a"', uses=[Cached("b"), Cached("c", uses=[TOOL])], tools=[OTHER]
    )
    with pytest.raises(pytest.skip.Exception, match="lacks some-tool, other-tool") as skipped:
        program.need()
    monkeypatch.setenv("CI", "true")
    with pytest.raises(pytest.fail.Exception, match="lacks some-tool, other-tool"):
        program.need()
    assert {each.name for each in tmp_path.iterdir()} == set(STAND_INS)

    (command,) = re.findall("`(.*?)`", skipped.value.msg)
    subprocess.run(command, shell=True, check=True)
    assert (program.need() / "a").exists()
    (tmp_path / "other-tool").unlink()
    assert not program.lacking(), "a tool is needed only to install"


def test_with_permission_only_the_needed_package_is_installed(tmp_path, monkeypatch):
    for name in ("CI", "INSTALL_SYSTEM_PACKAGES"):
        monkeypatch.setenv(name, "true")
    assert [TOOL.need(), TOOL.need()] == [str(tmp_path / "some-tool")] * 2
    assert (tmp_path / "apt.log").read_text().count("some-tool") == 1
    assert not shutil.which("other-tool")


def test_a_program_is_installed_once_for_each_version_of_its_pins(tmp_path):
    def need(_worker):
        return Cached("a", "cat pins >>log", inputs=["pins"]).need()

    for version in "112":
        (tmp_path / "pins").write_text(version)
        with ThreadPoolExecutor() as workers:
            list(workers.map(need, range(4)))
    assert (tmp_path / "log").read_text() == "12"


def test_a_failed_installation_shows_its_output_and_starts_over_in_the_next_run(tmp_path):
    steps = ('mkdir "$TO/half"', "cat network")
    with pytest.raises(RuntimeError, match="cat: network"):
        Cached("a", *steps).need()
    (tmp_path / "network").touch()
    assert (Cached("a", *steps).need() / "half").exists()
