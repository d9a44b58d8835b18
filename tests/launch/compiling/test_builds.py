"""Compiling a plain installation. A stand-in for mypyc counts its calls and hands over our own build."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tomllib
from contextlib import ExitStack
from pathlib import Path

import pytest

from barnabas import __version__, native
from barnabas.launch.compiling import form, toolchain
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.processes

MYPYC = """
import os, pathlib, shutil, subprocess, sys
def mypycify(paths, *, group_name, **options):
    unit, top = group_name.removesuffix(".shared"), pathlib.Path(__file__).parents[2]
    with (top / "calls").open("a") as calls:
        print(unit, file=calls)
    if (top / "fail").exists():
        sys.exit("gcc: fatal error: Killed")
    if (top / "gate").exists():
        subprocess.run("echo $$ >compiler; read line <gate; rm gate", shell=True, cwd=top)
    shutil.copytree(BUILDS[unit], pathlib.Path("out", *unit.split(".")))
    os._exit(0)
"""
COMPILED = "kernels: compiled"


def without_builds(source, target):
    """Copy the units, and link all else."""
    units = [Path(unit.folder) for unit in native.UNITS]
    if source in units:
        shutil.copytree(source, target, ignore=shutil.ignore_patterns("_native"))
        target.chmod(0o755)
    elif any(unit.is_relative_to(source) for unit in units):
        target.mkdir(parents=True)
        for each in source.iterdir():
            without_builds(each, target / each.name)
    else:
        target.symlink_to(source)


class Installation(ExitStack):
    def __init__(self, top):
        super().__init__()
        self.top, self.site = top, top / "src"
        without_builds(Path(native.SOURCE, "barnabas"), self.site / "barnabas")
        builds = {unit.package: unit.build_folder() for unit in native.UNITS}
        (self.site / "mypyc").mkdir()
        (self.site / "mypyc/__init__.py").touch()
        (self.site / "mypyc/build.py").write_text(f"BUILDS = {builds}{MYPYC}")
        (self.site / "setuptools").mkdir()  # The real one is slow to import.
        (self.site / "setuptools/__init__.py").write_text("setup = None")
        (self.site / "setuptools/command").mkdir()
        (self.site / "setuptools/command/build_ext.py").write_text("build_ext = object")
        (top / "tmp").mkdir()
        self.env = os.environ | {"CC": "true", "XDG_CACHE_HOME": str(top / "cache")}
        self.env |= {"PYTHONPATH": str(self.site), "TMPDIR": str(top / "tmp"), "PIP_NO_INDEX": "1"}

    def start(self, line, **variables):
        log = self.top / f"{len(list(self.top.glob('*.log')))}.log"
        with log.open("w") as file:
            command, env = [sys.executable, "-m", *shlex.split(line)], self.env | variables
            process = subprocess.Popen(command, cwd=self.top, env=env, stdout=file, stderr=file)
        self.enter_context(process)
        self.callback(process.kill)
        process.output = log.read_text
        return process

    def run(self, line, code=0, **variables):
        process = self.start(line, **variables)
        assert process.wait(PATIENCE_S) == code, process.output()
        return process.output()

    def start_held(self, line):
        """Returns the process, and the id of a compiler that runs until `release`."""
        os.mkfifo(self.top / "gate")
        process = self.start(line)
        noted = self.top / "compiler"
        return process, int(eventually(noted.read_text, process.output, ignoring=OSError))

    def release(self):
        (self.top / "gate").write_text("\n")

    def calls(self):
        return len((self.top / "calls").read_text().split())

    def remove_own_builds(self):
        for each in list(self.site.rglob("_native")):
            shutil.rmtree(each)


@pytest.fixture
def plain(tmp_path):
    if form.why_plain() or any(each.why_unusable(each.build_folder()) for each in native.UNITS):
        pytest.skip("the stand-in needs a build: make kernels")
    with Installation(tmp_path) as installation:
        yield installation


def has_ended(pid):
    try:
        return ") Z " in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


@pytest.mark.release
@pytest.mark.slow
def test_each_reason_for_the_plain_form_is_named_and_its_advice_mends_it(plain):
    said = plain.run("barnabas --version", CC="absent")
    command = re.search(r"no C compiler \(absent\).*`(.+)`", said)[1]
    (plain.top / "fail").touch()
    assert "gcc: fatal error" in plain.run(command, 1)
    assert f"(gcc: fatal error: Killed). Run `{command}`" in plain.run("barnabas --version")
    (plain.top / "fail").unlink()
    record = plain.site / f"barnabas-{__version__}.dist-info/RECORD"
    record.parent.mkdir()
    record.touch()
    assert "is compiled" in plain.run(command)
    listed = {plain.site / row.removesuffix(",,") for row in record.read_text().split()}
    assert listed == set(plain.site.rglob("*.so"))

    for damage, reason in [
        (lambda file: file.chmod(0o777), "every user can write"),
        (lambda file: file.write_text("no library"), "does not load"),
    ]:
        for library in list(plain.top.rglob("shared__mypyc.*")):
            damage(library)
        assert re.search(f"{reason}.*`{command}`", plain.run("barnabas --version"))
        assert "is compiled" in plain.run(command)


@pytest.mark.release
@pytest.mark.slow
def test_a_node_serves_while_it_compiles_and_nobody_compiles_again(plain):
    node, compiler = plain.start_held("barnabas start --compile --port 0")
    assert re.search(r"listens on(?s:.*)every produced record\n.*plain Python", node.output())
    assert os.getpriority(os.PRIO_PROCESS, compiler) >= 10
    shutil.copy(REPOSITORY / "hatch_build.py", plain.top)
    hook = "import hatch_build; hatch_build.KernelsHook.initialize(None, 'editable', {})"
    (plain.top / "add_an_extra.py").write_text(hook)
    assert plain.run("add_an_extra", BARNABAS_KERNELS="") == ""
    second = plain.start("barnabas compile")
    eventually(lambda: "waiting for another" in second.output(), second.output)
    plain.release()
    assert second.wait(PATIENCE_S) == 0
    eventually(lambda: "Restart the node" in node.output(), node.output)
    plain.remove_own_builds()
    assert COMPILED in plain.run("barnabas --version")
    plain.run("hatch_build", CC="absent")
    assert COMPILED in plain.run("barnabas --version", XDG_CACHE_HOME="/nonexistent")
    assert plain.calls() == len(native.UNITS)


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "how"),
    [
        ("start --compile --port 0", signal.SIGINT),
        ("compile", signal.SIGKILL),
        ("compile", signal.SIGHUP),
    ],
)
def test_a_stopped_build_leaves_no_process_and_no_build(plain, line, how):
    process, compiler = plain.start_held(f"barnabas {line}")
    process.send_signal(how)
    code = process.wait(PATIENCE_S)
    eventually(lambda: has_ended(compiler))
    assert not list(plain.top.glob("cache/barnabas/*/*"))
    if how == signal.SIGINT:
        assert (code, list(plain.top.glob("tmp/barnabas-*"))) == (0, [])
    if how == signal.SIGHUP:
        assert not list(plain.top.glob("tmp/barnabas-*"))


def test_a_download_needs_an_installer_but_no_home(tmp_path, monkeypatch):
    monkeypatch.setattr(toolchain.metadata, "version", lambda _: "1")
    monkeypatch.setattr("barnabas.extras.util.find_spec", lambda _: None)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("HOME", str(tmp_path / "absent"))
    monkeypatch.delenv("UV_CACHE_DIR", raising=False)
    with pytest.raises(toolchain.CannotCompile, match="neither pip nor uv"):
        toolchain.fetch_tools(tmp_path, print)
    (tmp_path / "uv").write_text('#!/bin/sh\necho > "$UV_CACHE_DIR"\n')
    (tmp_path / "uv").chmod(0o755)
    (tmp_path / "scratch").mkdir()
    toolchain.fetch_tools(tmp_path / "scratch", print)


@pytest.mark.slow
def test_a_build_needs_one_safe_place_and_says_how_to_give_it_one(plain):
    for shared in (plain.top / "cache", own := plain.site / "barnabas/client/_native"):
        shared.mkdir()
        shared.chmod(0o777)
    assert "Set XDG_CACHE_HOME" in plain.run("barnabas compile", 1)
    plain.run("barnabas compile", XDG_CACHE_HOME=str(plain.top / "private"))
    own.rmdir()
    plain.run("barnabas compile")
    assert not list((plain.top / "cache").iterdir())


@pytest.mark.slow
def test_sources_that_change_during_a_build_get_none(plain):
    process, _ = plain.start_held("barnabas compile")
    with (plain.site / "barnabas/records/kernels/hashing.py").open("a") as source:
        source.write("\n")
    plain.release()
    assert process.wait(PATIENCE_S) == 1
    assert "sources changed" in process.output()


@pytest.mark.parametrize(
    ("cores", "memory_mb", "compilers"), [(0.5, None, 1), (8, None, 8), (64, 512, 2), (2, 8192, 2)]
)
def test_compilers_fit_the_limits(cores, memory_mb, compilers, monkeypatch):
    monkeypatch.setattr(toolchain, "max_cores", lambda: cores)
    monkeypatch.setattr(toolchain, "max_memory_bytes", lambda: memory_mb and memory_mb << 20)
    assert toolchain.compiler_count(0) == compilers


def test_too_little_memory_is_refused_with_a_limit_that_suffices(monkeypatch):
    monkeypatch.setattr(toolchain, "max_memory_bytes", lambda: 256 << 20)
    with pytest.raises(toolchain.CannotCompile, match="limited to 256 MB") as refusal:
        toolchain.compiler_count(150)
    advised_mb = int(str(refusal.value).split()[-2])
    monkeypatch.setattr(toolchain, "max_memory_bytes", lambda: advised_mb << 20)
    assert toolchain.compiler_count(150) == 1


def test_every_way_to_build_takes_the_same_tools():
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text("utf-8"))
    assert list(toolchain.TOOLS) == project["dependency-groups"]["compile"]
    assert set(toolchain.TOOLS) < set(project["build-system"]["requires"])


def test_the_build_hook_needs_none_of_our_dependencies():
    program = """
import sys, types
sys.modules["hatchling.builders.hooks.plugin.interface"] = types.SimpleNamespace(BuildHookInterface=object)
import hatch_build
"""
    subprocess.run([sys.executable, "-S", "-E", "-c", program], cwd=REPOSITORY, check=True)


def test_a_failed_build_names_the_compilers_error_and_not_its_flags(tmp_path, monkeypatch):
    error = "Python.h:23:12: fatal error: stdlib.h: No such file or directory"
    output = f"In file included from a.c:1:\n{error}\nerror: Command gcc {'-Wall ' * 600}"
    monkeypatch.setattr(toolchain, "SETUP", f"raise SystemExit({output!r})")
    with pytest.raises(toolchain.CannotCompile, match=rf"^the build failed \({error}\)\n"):
        toolchain.compile_unit(native.KERNELS, tmp_path, 1, lambda _stage: None)
