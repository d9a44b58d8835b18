"""Runs mypyc and the C compiler on one unit, within this process's limits of CPU and memory."""

import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
from collections.abc import Callable
from contextlib import suppress
from importlib import metadata, util
from pathlib import Path
from typing import Final

from barnabas.extras import installer, is_clone
from barnabas.host.system.limits import max_cores, max_memory_bytes
from barnabas.native import SOURCE, Unit

TOOLS: Final = ("mypy>=2.5,<2.6", "setuptools>=70")
"""The build tools. mypy is held to one minor version, because installations share their builds.
pyproject.toml must name the same one.
"""
MYPYC_MB: Final = 300
COMPILER_MB: Final = 100
BAR_WIDTH: Final = 24
ANY_NAME: Final = "from typing import Any\ndef __getattr__(name: str) -> Any: ...\n"
"""A stub `__init__.py` that makes mypy accept imports from outside the unit, typed as `Any`."""

# Each module is a C file of its own, and setuptools would compile those of one library in turn.
# Hidden symbols make calls between them direct. A new warning must not fail the build.
# The files `planned` and `compiled` get a byte for each KB of C, which shows the build's progress.
# The script's input ends if its parent is killed. It then kills itself and its compilers.
SETUP: Final = """
import os, sys, threading
if sys.platform != "win32":
    threading.Thread(target=lambda: (os.read(0, 1), os.killpg(0, 9)), daemon=True).start()
from concurrent.futures import ThreadPoolExecutor
from mypyc.build import mypycify
from setuptools import setup
from setuptools.command.build_ext import build_ext

def count(tally, source):
    with open(tally, "ab") as file:
        file.write(bytes(os.path.getsize(source) // 1000))

class InParallel(build_ext):
    def build_extensions(self):
        if self.compiler.compiler_type == "msvc":
            self.compiler.initialize()  # each thread would otherwise look for the compiler
        in_turn = self.compiler.compile
        def compile_one(source, options):
            objects = in_turn([source], **options)
            count("compiled", source)
            return objects
        def compile(sources, **options):
            largest_first = sorted(sources, key=os.path.getsize, reverse=True)
            done = pool.map(lambda source: compile_one(source, options), largest_first)
            return [each for objects in done for each in objects]
        link = self.compiler.link
        self.compiler.link = lambda *args, **options: pool.submit(link, *args, **options).result()
        self.compiler.compile = compile
        self.parallel = int(sys.argv[2])
        with ThreadPoolExecutor(self.parallel) as pool:
            super().build_extensions()

extensions = mypycify(
    ["--config-file=", "--ignore-missing-imports", "--no-site-packages", *sys.argv[3:]],
    opt_level="2", debug_level="0", group_name=sys.argv[1] + ".shared", multi_file=True,
)
for each in extensions:
    flags = [flag for flag in each.extra_compile_args if flag != "-Werror"]
    each.extra_compile_args = flags if sys.platform == "win32" else [*flags, "-fvisibility=hidden"]
    each.include_dirs.append(os.path.join("build", *sys.argv[1].split(".")))
    for source in each.sources:
        count("planned", source)
setup(
    name="native", packages=[], ext_modules=extensions, cmdclass={"build_ext": InParallel},
    script_args=["--quiet", "build_ext", "-b", "out"],
)
"""

# Microsoft's compiler is not on the PATH. setuptools finds it through Visual Studio's installer.
FIND_MSVC: Final = "import setuptools, distutils.ccompiler as c; c.new_compiler().initialize()"


class CannotCompile(Exception):
    """The first line of the message gives the reason. Any further lines are a tool's output."""


def missing_tool() -> str | None:
    """What the user must install before anything can be compiled, or None."""
    compiler = (os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc").split() or ["cc"]
    if sys.platform == "win32":
        search = [sys.executable, "-P", "-c", FIND_MSVC]
        if util.find_spec("setuptools") and subprocess.run(search, capture_output=True).returncode:
            return "there is no C compiler. Install Microsoft's Build Tools for C++"
    elif shutil.which(compiler[0]) is None:
        return f"there is no C compiler ({compiler[0]}). Install one (Debian has build-essential)"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python.h is missing. Install Python's headers (Debian has python3-dev)"
    return None


def compiler_count(reserved_mb: int) -> int:
    """How many C compilers may run at once. Raises `CannotCompile` if not even one fits."""
    cores, limit = max(1, int(max_cores())), max_memory_bytes()
    if limit is None:
        return cores
    limit_mb, needed_mb = limit >> 20, reserved_mb + MYPYC_MB + COMPILER_MB
    if limit_mb < needed_mb:
        raise CannotCompile(f"memory is limited to {limit_mb} MB. Raise that to {needed_mb} MB")
    return min(cores, 1 + (limit_mb - needed_mb) // COMPILER_MB)


def fetch_tools(scratch: Path, progress: Callable[[str], None]) -> None:
    """Download `TOOLS` into `scratch`, unless they are installed. The environment is not changed."""
    with suppress(metadata.PackageNotFoundError):
        setuptools = int(metadata.version("setuptools").partition(".")[0])
        if metadata.version("mypy").startswith("2.5.") and setuptools >= 70:
            return
    pins = Path(SOURCE).parent / "requirements" / "compile.txt"
    wanted = ("-r", str(pins)) if is_clone(pins.parents[1]) and pins.exists() else TOOLS
    command = [*installer(), "--quiet", "--no-compile", "--target", str(scratch / "tools"), *wanted]
    if shutil.which(command[0]) is None:
        raise CannotCompile(f"there is neither pip nor uv to download {TOOLS[0]}. Install either")
    step = f"downloading {' and '.join(TOOLS)}"
    _run(step, command, scratch, scratch, lambda: progress("downloading mypy"))


def compile_unit(
    unit: Unit, scratch: Path, compilers: int, progress: Callable[[str], None]
) -> Path:
    """Compile in `scratch`, and return the folder of the build. Raises `CannotCompile`.

    mypyc sees the unit alone. To it, all that the unit imports from elsewhere is a plain object.
    """
    name = unit.package.rpartition(".")[2]
    work = scratch / name
    copies = {each: f"{unit.package}.{each.rpartition('.')[2]}" for each in unit.linked}
    modules = [*unit.modules(), *unit.linked]
    files = {n: copies.get(n, n).replace(".", "/") + ".py" for n in (*modules, *unit.also_read)}
    for module, file in files.items():
        (work / file).parent.mkdir(parents=True, exist_ok=True)
        for package in Path(file).parents[:-1]:
            (work / package / "__init__.py").write_text(ANY_NAME)
        text = Path(SOURCE, module.replace(".", "/") + ".py").read_text("utf-8")
        for original, copy in copies.items():
            text = text.replace(f"from {original} import", f"from {copy} import")
        (work / file).write_text(text, "utf-8")
    command = [sys.executable, "-c", SETUP, unit.package, str(compilers)]
    command += (files[each] for each in modules)
    _run("the build", command, work, scratch, lambda: progress(f"{name:8}  {_stage(work)}"))
    return work.joinpath("out", *unit.package.split("."))


def _stage(work: Path) -> str:
    if not (work / "compiled").exists():
        return "translating to C"
    planned, compiled = ((work / each).stat().st_size for each in ("planned", "compiled"))
    return f"[{'#' * (BAR_WIDTH * compiled // planned):{BAR_WIDTH}}] {100 * compiled // planned} %"


def _run(step: str, command: list[str], cwd: Path, scratch: Path, tick: Callable[[], None]) -> None:
    """Call `tick` each second until `command` ends. None of its processes outlives this call."""
    # The temporary files of a killed tool are removed with `scratch`.
    env = os.environ | {"TMPDIR": str(scratch), "PIP_NO_INPUT": "1", "PIP_USER": "0"}
    if not os.access(os.path.expanduser("~"), os.W_OK):  # uv fails without a cache
        env.setdefault("UV_CACHE_DIR", str(scratch / "uv"))
    if (scratch / "tools").exists():
        env["PYTHONPATH"] = str(scratch / "tools")
    with (scratch / "output").open("w+", errors="replace") as log:
        group = None if sys.platform == "win32" else 0
        with subprocess.Popen(
            command,
            cwd=cwd,
            env=env,
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=log,
            process_group=group,
        ) as tool:
            try:
                while tool.returncode is None:
                    with suppress(subprocess.TimeoutExpired):
                        tool.wait(1)
                    tick()
            finally:
                with suppress(OSError):
                    if sys.platform != "win32":
                        os.killpg(tool.pid, signal.SIGKILL)
                    elif tool.returncode is None:
                        subprocess.run(f"taskkill /F /T /PID {tool.pid}", capture_output=True)
        log.seek(0)
        output = log.read().strip()
    if code := tool.returncode:
        # The first error is the cause. setuptools' last line only repeats the compiler's flags.
        line = re.findall(r"(?im)^.*\berror: .*|^.*\Z", output)[0][:200] or f"exit code {code}"
        cause = f"killed by signal {-code}" if code < 0 else line
        raise CannotCompile(f"{step} failed ({cause})\n{output[-3000:]}".strip())
