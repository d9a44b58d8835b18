"""Finds the compiled form of a package that mypyc compiles (docs/internals.md, "Compiled code").

A build lies in the package's folder `_native/<digest of the sources>/`, and goes in front of its
path. An edit changes the digest, so a stale build is never loaded: the sources run instead, with the
same results. BARNABAS_KERNELS=plain runs them even where a build exists.

`hatch_build.py` runs this file before anything is installed, so it imports nothing of Barnabas.
"""

from __future__ import annotations

import io
import os
import sys
from importlib import import_module
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, FileFinder
from importlib.util import source_hash
from types import ModuleType
from typing import Final, NamedTuple

SOURCE: Final = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
"""The folder that holds the package `barnabas`."""


class _Loader(ExtensionFileLoader):
    """mypyc gives a module a second loader, for the path that it would have in mypyc's own layout.

    Python 3.15 warns of that whenever it formats a traceback through the module.
    """

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        module.__loader__ = self


class Unit(NamedTuple):
    """A package whose modules are compiled into one library, and are loaded all or none."""

    package: str
    probe: str
    """A module with few imports. If it loads, the library and mypyc's runtime fit this Python."""
    also_read: tuple[str, ...]
    """Plain modules whose constants the compiler copies into the build. It sees no others."""

    @property
    def folder(self) -> str:
        """Where the package's sources are."""
        return os.path.join(SOURCE, *self.package.split("."))

    def modules(self) -> list[str]:
        """The full names of the compiled modules: all but the packages' `__init__`."""
        found: list[str] = []
        for folder, children, files in os.walk(self.folder):
            children[:] = [name for name in children if name[0].isalpha()]
            package = os.path.relpath(folder, SOURCE).replace(os.sep, ".")
            found += (f"{package}.{n[:-3]}" for n in files if n.endswith(".py") and n[0].isalpha())
        return sorted(found)

    def build_folder(self) -> str:
        """Where a build of the present sources for this interpreter belongs."""
        parts = [EXTENSION_SUFFIXES[0].encode()]
        for name in (*self.modules(), *self.also_read):
            with io.open_code(os.path.join(SOURCE, *name.split(".")) + ".py") as source:
                parts += (name.encode(), source.read())
        return os.path.join(self.folder, "_native", source_hash(b"\0".join(parts)).hex())

    def load(self) -> str | None:
        """Use the build. Call it from the package's `__init__`. Returns None, or why the sources run."""
        if os.environ.get("BARNABAS_KERNELS") == "plain":
            return "BARNABAS_KERNELS=plain is set"
        if not os.path.isdir(os.path.join(self.folder, "_native")):
            return (
                "this build has none compiled; install from source, with a C compiler and Python.h"
            )
        try:
            build, start = self.build_folder(), len(self.package.split("."))
        except OSError:
            return "the .py files were removed, so no build can be matched to them; install again"
        places = {name: os.path.join(build, *name.split(".")[start:]) for name in self.modules()}
        if not all(os.path.isfile(place + EXTENSION_SUFFIXES[0]) for place in places.values()):
            return "the build is of other sources or another Python; install again"
        folders = {name.rpartition(".")[0]: os.path.dirname(at) for name, at in places.items()}
        paths = {name: import_module(name).__path__ for name in folders}
        for name, path in paths.items():
            folder = folders[name]
            sys.path_importer_cache[folder] = FileFinder(folder, (_Loader, EXTENSION_SUFFIXES))
            path.insert(0, folder)
        try:
            import_module(f"{self.package}.{self.probe}")
        # A ValueError says that librt's binary interface has changed.
        except (ImportError, ValueError) as error:
            for name, path in paths.items():
                path.remove(folders[name])
            sys.modules.pop(f"{self.package}.{self.probe}", None)
            return f"the build does not load ({error}); install again"
        return None


KERNELS: Final = Unit("barnabas.records.kernels", "decoding", ("barnabas.records.batch",))
DATA_PATH: Final = Unit(
    "barnabas.server.datapath",
    "protocol",
    ("barnabas.records.batch", "barnabas.server.requests.limits"),
)
