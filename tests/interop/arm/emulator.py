"""Python for 64-bit Arm under QEMU, with this checkout compiled for it.

Compiling under emulation would be many times slower. So the project's own build runs on this
machine's Python, with a cross-compiler in the place of `cc`. It works in a copy of the project, and
builds only the units whose digest has changed since the last run.
"""

import os
import platform
import shutil
import subprocess
import sys
import tomllib
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.metadata import version
from pathlib import Path

from packaging.requirements import Requirement

from tests.interop import outside
from tests.interop.installs import absent, one_at_a_time
from tests.support.paths import REPOSITORY

VERSION = f"python3.{sys.version_info.minor}"
HOME = (REPOSITORY / ".cache" / "arm" / VERSION).resolve()
TOOLS, PROJECT = HOME / "tools", HOME / "project"
PYTHON = str(TOOLS / "bin" / "python")
BUILD_FOLDERS = "from barnabas.native import UNITS\nfor unit in UNITS: print(unit.build_folder())"


@one_at_a_time("arm")
def install(folder):
    """Put a compiled Barnabas into `folder`, and return the environment in which `PYTHON` uses it."""
    _set_up_tools()
    _cross_compile()
    _copy_sources(folder)
    built = _build_folders(sys.executable, PROJECT / "src")
    for source, target in zip(built, _build_folders(PYTHON, folder), strict=True):
        shutil.copytree(source, target)
        for module in list(target.rglob(f"*{EXTENSION_SUFFIXES[0]}")):
            module.rename(module.with_name(module.name.replace("x86_64", "aarch64")))
    _write_bytecode(folder)
    return _environment(folder)


def _set_up_tools():
    if platform.machine() != "x86_64" or not shutil.which("apt-get"):
        absent("Debian on x86-64")
    outside.MICROMAMBA.need()
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    needed = map(Requirement, project["dependencies"] + project["optional-dependencies"]["avro"])
    names = [each.name for each in needed if not each.marker or each.marker.evaluate()]
    pins = [f"{name}=={version(name)}" for name in names]
    script, made = Path(__file__).with_name("unpack.sh"), TOOLS / ".made"
    recipe = f"{script.read_text()}{TOOLS} {pins}"
    if made.exists() and made.read_text() == recipe:
        return
    shutil.rmtree(HOME, ignore_errors=True)
    subprocess.run(["bash", script, TOOLS, VERSION], check=True)
    wheels = [f"--platform=manylinux{tag}_aarch64" for tag in ("2014", "_2_28", "_2_34")]
    pip = [sys.executable, "-m", "pip", "install", "-q", "--only-binary=:all:", *wheels]
    subprocess.run([*pip, f"--target={TOOLS}/lib/{VERSION}/site-packages", *pins], check=True)
    _write_bytecode(TOOLS / "python" / "lib" / VERSION)
    made.write_text(recipe)


def _cross_compile():
    for stale in list(PROJECT.rglob("*.py")):
        stale.unlink()
    _copy_sources(PROJECT / "src")
    shutil.copy(REPOSITORY / "hatch_build.py", PROJECT)
    compiler = TOOLS / "bin" / "cc"
    env = _environment(PROJECT / "src") | {
        "BARNABAS_KERNELS": "compiled",
        "CC": str(compiler),
        "LDSHARED": f"{compiler} -shared",
        "CFLAGS": "-DNDEBUG -fwrapv",
    }
    subprocess.run([sys.executable, "hatch_build.py"], cwd=PROJECT, env=env, check=True)


def _copy_sources(target):
    built = shutil.ignore_patterns("_native", "__pycache__")
    shutil.copytree(REPOSITORY / "src", target, ignore=built, dirs_exist_ok=True)


def _environment(sources):
    """The user's own cache must not get these builds, which are stored under the names of x86's."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "BARNABAS_"))}
    return kept | {"PYTHONPATH": str(sources), "XDG_CACHE_HOME": str(HOME / "cache")}


def _build_folders(python, sources):
    found = subprocess.check_output([python, "-c", BUILD_FOLDERS], env=_environment(sources))
    return [Path(line) for line in found.decode().splitlines()]


def _write_bytecode(folder):
    """Bytecode is the same on every processor, and far cheaper to write without emulation."""
    command = [sys.executable, "-m", "compileall", "-qq", folder]
    subprocess.run(command, env=_environment(""), check=False)
