"""Which form of the kernels is loaded: a build only if it is of these sources, and whole."""

import compileall
import os
import shutil
import subprocess
import sys
from importlib import import_module
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest

from barnabas import native
from barnabas.records import kernels

pytestmark = pytest.mark.processes

ASK = """
import barnabas.records.kernels as k, barnabas.records.kernels.hashing as h
print(k.WHY_PLAIN, h.murmur2(b""), h.__file__.endswith(".py"), k.KERNELS.build_folder(), sep="\\n")
"""


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """The kernels alone, with their build if there is one."""
    folder = tmp_path / "barnabas/records/kernels"
    shutil.copytree(Path(kernels.__file__).parent, folder)
    for name in ("native.py", "records/batch.py", "records/compiler_hints.py"):
        shutil.copy(Path(native.__file__).parent / name, folder.parents[1] / name)
    (folder.parent / "errors.py").write_text("class CorruptRecord(Exception): ...")
    for package in folder.parents[:2]:
        (package / "__init__.py").touch()
    return folder


def ask(copy: Path, form: str = "") -> list[str]:
    environment = {**os.environ, "BARNABAS_KERNELS": form, "XDG_CACHE_HOME": str(copy / "no")}
    environment["LOCALAPPDATA"] = environment["XDG_CACHE_HOME"]
    command = [sys.executable, "-B", "-c", ASK]
    return subprocess.check_output(
        command, cwd=copy.parents[2], env=environment, text=True
    ).splitlines()


def test_a_stale_build_never_hides_a_source_edit(copy: Path) -> None:
    if kernels.COMPILED:
        assert ask(copy)[:3] == ["None", "275646681", "False"]
    with (copy / "hashing.py").open("a") as source:
        source.write("\ndef murmur2(data):\n    return 7\n")
    form, value, plain, _ = ask(copy)
    assert (form == "None", value, plain) == (False, "7", "True")


def test_an_edit_of_a_constant_that_the_build_has_copied_is_not_hidden(copy: Path) -> None:
    with (copy.parent / "batch.py").open("a") as source:
        source.write("\nHEADER_SIZE = 62\n")
    assert ask(copy)[2] == "True"


def test_each_module_has_the_loader_of_its_spec() -> None:
    for name in (each for unit in native.UNITS for each in unit.modules()):
        module = import_module(name)
        assert module.__loader__ == module.__spec__.loader, name


def test_an_installation_with_only_bytecode_runs(copy: Path) -> None:
    root = copy.parents[1]
    compileall.compile_dir(root, legacy=True, quiet=1)
    for source in root.rglob("*.py"):
        source.unlink()
    command = [sys.executable, "-B", "-c", ASK.replace("k.KERNELS.build_folder(), ", "")]
    form, value, _ = subprocess.check_output(command, cwd=root.parent, text=True).splitlines()
    assert (form == "None", value) == (False, "275646681")


def test_a_build_that_does_not_load_is_passed_over(copy: Path) -> None:
    form, _, plain, folder = ask(copy, "plain")
    assert (form, plain) == ("BARNABAS_KERNELS=plain is set", "True")
    Path(folder).mkdir(parents=True, exist_ok=True)
    for name in ["shared__mypyc", *(each.split(".")[-1] for each in native.KERNELS.modules())]:
        path = Path(folder, name + EXTENSION_SUFFIXES[0])
        if name == "shared__mypyc" or not path.exists():
            path.write_bytes(b"no library")
    form, *rest, _ = ask(copy)
    assert form.startswith("the build does not load")
    assert rest == ["275646681", "True"]
