"""Makes each build once, whether pip, `make`, `barnabas compile` or a starting node asks for it.

A new build goes into the user's cache, and is copied from there into packages and wheels. The cache
has a lock for each version of the sources, so a second process waits for the first and then finds
its builds. A build gets its name by a rename, after its files are synced, so a half-made one is
never found. Without a usable cache, a temporary folder takes its place.
"""

import os
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from barnabas import __version__
from barnabas.host.files.locks import is_locked, lock_file
from barnabas.launch.compiling import toolchain
from barnabas.launch.compiling.toolchain import CannotCompile
from barnabas.native import SOURCE, UNITS, Unit, cache_folder, why_unsafe


class Request(NamedTuple):
    """How to make the builds that are missing."""

    progress: Callable[[str], None]
    """Gets the current stage about once a second. If it raises, the work stops."""
    may_download: bool = True
    again: bool = False
    """Replace the builds that exist, too."""
    reserved_mb: int = 0
    """The part of a memory limit that is left to other processes."""


def install(request: Request) -> None:
    """Make this installation compiled. Raises `CannotCompile`.

    The builds are copied into the package if it is writable, so that its other users get them too.
    """
    if not request.again and not any(unit.why_unusable(unit.build_folder()) for unit in UNITS):
        return
    problems = {unit: _prepare(Path(unit.folder, "_native"), unit.folder) for unit in UNITS}
    problem = next((problems[unit] for unit in UNITS if problems[unit] and not _find(unit)), None)
    if problem and (no_cache := _prepare_cache()):
        raise CannotCompile(
            f"there is no place for a build: {problem}, and {no_cache}. "
            "Set XDG_CACHE_HOME to a folder that only you can write"
        )
    with builds(request) as made:
        for unit, build in made.items():
            own = Path(unit.folder, "_native", build.name)
            if build != own and not problems[unit]:
                _store(build, own)
                _list_for_uninstall(own)
                for older in set(own.parent.glob("[!.]*")) - {own}:
                    shutil.rmtree(older, ignore_errors=True)


@contextmanager
def builds(request: Request) -> Iterator[dict[Unit, Path]]:
    """Yield the folder of each unit's build, valid during the block. Raises `CannotCompile`."""
    try:
        with ExitStack() as stack:
            temporary = tempfile.TemporaryDirectory(prefix="barnabas-", ignore_cleanup_errors=True)
            scratch = Path(stack.enter_context(temporary))
            store = scratch if _prepare_cache() else Path(cache_folder() or scratch)
            while True:
                with suppress(BlockingIOError):
                    stack.callback(lock_file(str(_attempt_file(store, "lock"))))
                    break
                request.progress("waiting for another process's build")
                threading.Event().wait(1)
            made = {unit: found for unit in UNITS if not request.again and (found := _find(unit))}
            if missing := [unit for unit in UNITS if unit not in made]:
                made |= _compile(missing, store, scratch, request)
            yield made
    except OSError as error:
        raise CannotCompile(f"the build failed ({error})") from None


def last_failure() -> str | None:
    """Why this user's last attempt to compile these sources failed, if it did."""
    with suppress(OSError):
        if (cache := cache_folder()) and not why_unsafe(
            str(note := _attempt_file(Path(cache), "failure"))
        ):
            return note.read_text("utf-8", "replace").partition("\n")[0]
    return None


def is_under_way() -> bool:
    """Whether another process of this user is compiling these sources."""
    cache = cache_folder()
    return cache is not None and is_locked(str(_attempt_file(Path(cache), "lock")))


def _attempt_file(store: Path, kind: str) -> Path:
    return store / "-".join([kind, *(Path(unit.build_folder()).name for unit in UNITS)])


def _find(unit: Unit) -> Path | None:
    return next((Path(each) for each in unit.places() if not unit.why_unusable(each)), None)


def _compile(units: list[Unit], store: Path, scratch: Path, request: Request) -> dict[Unit, Path]:
    if problem := toolchain.missing_tool():
        raise CannotCompile(problem)
    made, note = {}, _attempt_file(store, "failure")
    note.unlink(missing_ok=True)
    try:
        compilers = toolchain.compiler_count(request.reserved_mb)
        if request.may_download:
            toolchain.fetch_tools(scratch, request.progress)
        for unit in units:
            own = unit.build_folder()
            built = toolchain.compile_unit(unit, scratch, compilers, request.progress)
            if unit.build_folder() != own:
                raise CannotCompile("the sources changed during the build")
            made[unit] = store / unit.package / Path(own).name
            _store(built, made[unit])
    except CannotCompile as error:
        with suppress(OSError):
            note.touch(0o600)
            note.write_text(str(error), "utf-8")
        raise
    return made


def _prepare_cache() -> str | None:
    if (cache := cache_folder()) is None:
        return "you have no home directory"
    folders = [Path(cache), *(Path(cache, unit.package) for unit in UNITS)]
    return next(filter(None, map(_prepare, folders)), None)


def _prepare(folder: Path, package: str | None = None) -> str | None:
    """Create a folder for builds. Returns the reason if it is not safe or not writable."""
    new_build = str(folder / "new")
    if unsafe := why_unsafe(new_build, package):
        return unsafe
    try:
        for each in (*reversed(folder.parents), folder):
            if not each.exists():
                each.mkdir(0o700, exist_ok=True)
                if package:
                    shutil.copymode(package, each)
    except OSError as error:
        return f"{error.filename} can't be created ({error.strerror})"
    return (
        why_unsafe(new_build, package) if os.access(folder, os.W_OK) else f"{folder} is read-only"
    )


def _store(build: Path, target: Path) -> None:
    """Copy a build to `target`, in place of any that is there. The umask has no effect."""
    target.parent.mkdir(0o700, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".", dir=target.parent) as staging:
        copy = Path(shutil.copytree(build, Path(staging, "new")))
        for path in (copy, *copy.rglob("*")):
            path.chmod(0o755)
            if path.is_file():
                with path.open("r+b") as file:
                    os.fsync(file.fileno())
        with suppress(FileNotFoundError):
            target.rename(Path(staging, "old"))
        copy.rename(target)


def _list_for_uninstall(build: Path) -> None:
    """Add a build's files to the package's RECORD, so that `pip uninstall` removes them.

    A folder that was left behind could still be imported.
    """
    record = Path(SOURCE, f"barnabas-{__version__}.dist-info", "RECORD")
    with suppress(OSError):
        listed = record.read_text("utf-8")
        names = (each.relative_to(SOURCE).as_posix() for each in build.rglob("*.*"))
        rows = [*listed.splitlines(), *(f"{name},," for name in names if name not in listed)]
        record.with_suffix(".new").write_text("\n".join(rows) + "\n", "utf-8")
        shutil.copymode(record, record.with_suffix(".new"))
        record.with_suffix(".new").replace(record)
