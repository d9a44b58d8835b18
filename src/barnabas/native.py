"""Finds and loads the compiled form of the three units that mypyc compiles.

They are the *kernels* (`barnabas.records.kernels`), the *data path* (`barnabas.server.datapath`)
and some modules of `barnabas.client`. All are ordinary Python. A compiled function gives the same
results, only faster, so the sources can always run in its place. See "Compiled code" in
docs/internals.md.

A build is a folder named after a digest, in the package's `_native/` or in the user's cache.
`launch/compiling/` puts it there. The digest covers the package's sources, the modules in
`Unit.also_read`, and the interpreter's suffix for extension modules. Any edit changes the digest,
so a stale build is never found.

A build is code, so it is loaded only from a place that other users can't write. The exception is
for users who can replace the package's sources anyway, such as the owner of an installation: they
may also write its `_native/`.

The package's `__init__` calls `Unit.load`, before any of its modules is imported:

1. If `BARNABAS_KERNELS=plain` is set, the sources run even if a build exists.
2. It looks for a build that has a file for every module, and that other users can't write.
3. It puts the build's folders at the front of the `__path__` of the package and its subpackages.
   Ordinary imports then find the compiled modules first.
4. It imports one compiled module, the `probe`. If that fails, it removes the folders again.

If a step fails, `load` returns the reason, and the sources run.

A unit's modules are either all compiled or all plain. The data path's build is loaded only if
the kernels' build was.

`hatch_build.py` runs this file before anything is installed, so it imports only the standard
library.
"""

import io
import os
import stat
import sys
from contextlib import suppress
from functools import cache
from importlib import import_module
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, FileFinder
from importlib.util import source_hash
from types import ModuleType
from typing import Final, NamedTuple

SOURCE: Final = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
"""The folder that holds the package `barnabas`."""

SWITCHED_OFF: Final = "BARNABAS_KERNELS=plain is set"
NO_SOURCES: Final = "the .py files were removed, so no build can be matched to them"
NO_BUILD: Final = "these sources have not been compiled for this Python"
DOES_NOT_LOAD: Final = "the build does not load"


def cache_folder() -> str | None:
    """The folder for this user's builds, which may not exist yet. None for a user without a home."""
    usual = "~/Library/Caches" if sys.platform == "darwin" else "~/.cache"
    chosen = os.environ.get("LOCALAPPDATA" if sys.platform == "win32" else "XDG_CACHE_HOME", "")
    base = chosen if os.path.isabs(chosen) else os.path.expanduser(usual)
    return os.path.realpath(os.path.join(base, "barnabas")) if os.path.isabs(base) else None


def why_unsafe(folder: str, package: str | None = None) -> str | None:
    """Say where another user could change `folder`: in it, or in a folder above. None if nowhere.

    If `folder` is within the folder `package`, the users who can write that don't count. On Windows
    nothing is checked: permissions are access lists there, and a profile is private by default.
    """
    if sys.platform == "win32":
        return None
    # In a user namespace, root's files appear under another id.
    trusted = {f"user {uid}" for uid in (0, os.stat("/").st_uid, os.geteuid())}
    if package and folder.startswith(package + os.sep):
        trusted |= _writers(package)
    writers = {folder: _writers(folder)}
    for parent, folders, files in os.walk(folder):
        writers |= {f"{parent}/{n}": _writers(f"{parent}/{n}") for n in folders + files}
    while (folder := os.path.dirname(folder)) not in (package, *writers):
        writers[folder] = _writers(folder, is_above=True)
    # Any member of a group that shares the sources may have made the build, and so own it.
    is_shared = any(each.startswith("group") for each in trusted)
    for path, found in writers.items():
        others = [each for each in found - trusted if not (is_shared and each.startswith("user"))]
        if others and "every user" not in trusted:
            return f"{min(others)} can write {path}"
    return None


def _writers(path: str, *, is_above: bool = False) -> set[str]:
    try:
        status = os.stat(path)
    except OSError:  # Nothing can be loaded from there either.
        return set()
    found = {f"user {status.st_uid}"}
    # In a sticky folder, such as /tmp, other users can add entries but not replace ours.
    if is_above and status.st_mode & stat.S_ISVTX:
        return found
    if status.st_mode & stat.S_IWOTH:
        found.add("every user")
    if status.st_mode & stat.S_IWGRP:
        if not _is_private_group(status.st_uid, status.st_gid):
            found.add(f"group {status.st_gid}")
        with suppress(OSError):
            if sys.platform == "linux" and "system.posix_acl_access" in os.listxattr(path):
                found.add("groups or users in its access list")
    return found


@cache
def _is_private_group(uid: int, gid: int) -> bool:
    """Whether `gid` is the user's private group: it has the user's name, and no other member.

    Many systems make all of a user's files writable by such a group, which exposes nothing.
    """
    if sys.platform != "win32":
        import grp
        import pwd

        with suppress(KeyError):
            group = grp.getgrgid(gid)
            return {group.gr_name, *group.gr_mem} == {pwd.getpwuid(uid).pw_name}
    return False


class _Loader(ExtensionFileLoader):
    """An extension loader that sets a module's `__loader__` back to itself after loading.

    mypyc replaces it with a loader for the path that the module would have in mypyc's own layout.
    Python 3.15 warns about that mismatch whenever it formats a traceback through the module.
    """

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        module.__loader__ = self


class Unit(NamedTuple):
    """A package whose modules are compiled into one library. Either all of them load, or none."""

    package: str
    probe: str
    """The module that is imported to test the build. It should have few imports.

    If it loads, the library and mypyc's runtime are compatible with this Python.
    """
    also_read: tuple[str, ...]
    """Uncompiled modules whose constants the compiler copies into the build.

    They are part of the digest. The compiler sees no other uncompiled modules.
    """
    linked: tuple[str, ...] = ()
    """Modules from elsewhere that are compiled into the unit too, so that calls to them are direct.

    The build has its own copy of each, inside the package. Their objects must not leave the unit.
    """
    only: tuple[str, ...] = ()
    """The modules to compile, relative to the package, if not all."""

    @property
    def folder(self) -> str:
        """The folder of the package's sources."""
        return os.path.join(SOURCE, *self.package.split("."))

    def modules(self) -> list[str]:
        """The full names of the modules to compile. A package's `__init__` is never one."""
        if self.only:
            return [f"{self.package}.{name}" for name in self.only]
        found: list[str] = []
        for folder, children, files in os.walk(self.folder):
            children[:] = [name for name in children if name[0].isalpha()]
            package = os.path.relpath(folder, SOURCE).replace(os.sep, ".")
            found += (f"{package}.{n[:-3]}" for n in files if n.endswith(".py") and n[0].isalpha())
        return sorted(found)

    def build_folder(self) -> str:
        """The package's folder for a build of the current sources for this interpreter."""
        parts = [EXTENSION_SUFFIXES[0].encode()]
        for name in (*self.modules(), *self.also_read, *self.linked):
            with io.open_code(os.path.join(SOURCE, *name.split(".")) + ".py") as source:
                parts += (name.encode(), source.read())
        return os.path.join(self.folder, "_native", source_hash(b"\0".join(parts)).hex())

    def places(self) -> list[str]:
        """Where a build of the current sources may be: in the package, then in the user's cache."""
        own, cached = self.build_folder(), cache_folder()
        return [own, os.path.join(cached, self.package, os.path.basename(own))] if cached else [own]

    def why_unusable(self, build: str) -> str | None:
        """Return why the folder `build` is incomplete or unsafe, or None if it can be loaded."""
        if not all(map(os.path.isfile, self._files(build).values())):
            return NO_BUILD
        unsafe = why_unsafe(build, self.folder)
        return unsafe and f"the build is not loaded, because {unsafe}"

    def _files(self, build: str) -> dict[str, str]:
        start, suffix = len(self.package.split(".")), EXTENSION_SUFFIXES[0]
        return {n: os.path.join(build, *n.split(".")[start:]) + suffix for n in self.modules()}

    def load(self) -> str | None:
        """Make imports use the compiled build. Call it from the package's `__init__`.

        Returns None on success. Otherwise it returns the reason why the sources run instead.
        """
        if os.environ.get("BARNABAS_KERNELS") == "plain":
            return SWITCHED_OFF
        try:
            places = self.places()
        except OSError:
            return NO_SOURCES
        reasons = []
        for build in places:
            if (reason := self.why_unusable(build) or self._import_from(build)) is None:
                return None
            reasons.append(reason)
        return "; ".join(each for each in reasons if each != NO_BUILD) or NO_BUILD

    def _import_from(self, build: str) -> str | None:
        files = self._files(build)
        folders = {name.rpartition(".")[0]: os.path.dirname(at) for name, at in files.items()}
        folders[self.package] = build  # for the library itself, and the linked modules
        paths = {name: import_module(name).__path__ for name in folders}
        for name, path in paths.items():
            folder = folders[name]
            sys.path_importer_cache[folder] = FileFinder(folder, (_Loader, EXTENSION_SUFFIXES))
            path.insert(0, folder)
        try:
            import_module(f"{self.package}.{self.probe}")
        # A ValueError means that the binary interface of librt, mypyc's runtime library, has
        # changed.
        except (ImportError, ValueError) as error:
            for name, path in paths.items():
                path.remove(folders[name])
            for name in (self.probe, "shared__mypyc"):
                sys.modules.pop(f"{self.package}.{name}", None)
            return f"{DOES_NOT_LOAD} ({error})"
        return None


_BOTH_READ: Final = ("barnabas.records.batch", "barnabas.records.compiler_hints")
KERNELS: Final = Unit("barnabas.records.kernels", "decoding", _BOTH_READ)
DATA_PATH: Final = Unit(
    "barnabas.server.datapath",
    "fields",
    (*_BOTH_READ, "barnabas.server.requests.limits"),
    ("barnabas.wire.fields",),
)
CLIENT: Final = Unit(
    "barnabas.client",
    "fields",
    _BOTH_READ,
    ("barnabas.wire.fields",),
    only=(
        "channel",
        "exchange",
        "consumer.blocking_reader",
        "consumer.commit_holds",
        "consumer.position_cursor",
        "consumer.prefetch",
        "consumer.record_reader",
        "consumer.subscription_state",
        "fetching.core",
        "fetching.fetch_codec",
        "fetching.rounds",
        "fetching.runs",
        "fetching.session",
        "producer.accumulator",
        "producer.batches",
        "producer.core",
        "producer.dispatcher",
        "producer.produce_codec",
        "producer.produced",
        "producer.requests",
    ),
)
UNITS: Final = (KERNELS, DATA_PATH, CLIENT)
