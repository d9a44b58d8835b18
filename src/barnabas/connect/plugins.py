"""Finds plugins by name.

A plugin is built in, installed with an entry point, or found in `plugin.path`. A class name in a
connector's config is only looked up among these plugins. It is never used to import a module.
"""

import importlib
import importlib.util
import inspect
import sys
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from barnabas import __version__
from barnabas.connect import connectors, converters, transforms
from barnabas.connect.config import is_typo
from barnabas.connect.connector import Sink, Source
from barnabas.connect.converters.base import Converter
from barnabas.connect.errors import ConnectError
from barnabas.connect.plugin import Plugin, PluginClass
from barnabas.connect.transforms.base import Predicate, Transform, from_function
from barnabas.telemetry import get_logger

ENTRY_POINTS: Final = "barnabas.connect.plugins"
CONNECTORS: Final = ("source", "sink")
_BASES: Final[dict[str, PluginClass]] = {
    "source": Source,
    "sink": Sink,
    "converter": Converter,
    "transformation": Transform,
    "predicate": Predicate,
}
_log = get_logger("barnabas.connect")


class UnknownPlugin(ConnectError):
    """No plugin has this name."""


class Plugins:
    """All plugins of a worker. Built-in ones are imported when they are first used."""

    def __init__(self, paths: Iterable[Path] = (), extra: Iterable[Any] = ()) -> None:
        """Load the plugins in `paths`, and add the classes or functions in `extra`.

        Raises `ConnectError` if a file fails to load.
        """
        self._own = [plugin_of(each) for each in extra]
        for path in paths:
            self._own += _in_path(path)

    @cached_property
    def all(self) -> list[Plugin]:
        """All plugins: first the user's, then the installed ones, then the built-in ones."""
        built_in = (*connectors.BUILT_IN, *converters.BUILT_IN, *transforms.BUILT_IN)
        return [*self._own, *_installed(), *built_in]

    def find(self, name: str, *kinds: str) -> Plugin:
        """Return the plugin with this full name, simple name or alias. Raises `UnknownPlugin`.

        If `kinds` are given, only plugins of those kinds are considered.
        """
        name = name.strip()
        candidates = [each for each in self.all if not kinds or each.kind in kinds]
        found = [each for each in candidates if each.name == name][:1] or [
            each for each in candidates if name in each.names
        ]
        if len(found) == 1:
            return found[0]
        if found:
            raise UnknownPlugin(f"{name!r} is ambiguous: use {' or '.join(p.name for p in found)}")
        what = "connector" if kinds == CONNECTORS else kinds[0] if kinds else "plugin"
        raise UnknownPlugin(f"no {what} named {name!r} is installed.{_advice(name, candidates)}")


def _advice(name: str, installed: list[Plugin]) -> str:
    """Return a hint for an unknown plugin name, with a likely correction and what is installed."""
    simple = name.rstrip(".").rpartition(".")[2][:200]
    known = sorted(other for each in installed for other in each.names if "." not in other)
    meant = next((other for other in known if is_typo(simple, other)), None)
    meant = meant or next((other for other in known if other.startswith(f"{simple}$")), None)
    full = [other.partition("$")[0] for each in installed for other in each.names]
    if meant and any(is_typo(name.rstrip(".")[:200].partition("$")[0], other) for other in full):
        hint = f" Did you mean {meant!r}?"
    elif name.count(".") == 1:  # It has the form MODULE.CLASS, and Java's names are longer.
        hint = " If it is your own, put its file into the worker's plugin.path, and restart that."
    else:
        hint = " The class is missing: Java's jars can't run here, only plugins in Python."
    names = sorted({each.name.rpartition(".")[2].partition("$")[0] for each in installed})
    return f"{hint} Installed: {', '.join(names)}. `barnabas connect plugins` has their full names."


def version_of(kind: type) -> str:
    """Return the `version` that a plugin's class declares, or else the version of Barnabas."""
    return getattr(kind, "version", None) or __version__


def plugin_of(found: Any, *aliases: str) -> Plugin:
    """Make a `Plugin` from a class, or from a function that is a transform or a predicate."""
    name = f"{found.__module__}.{found.__name__}"
    made = from_function(found) if inspect.isfunction(found) else found
    for kind, base in _BASES.items():
        if isinstance(made, type) and issubclass(made, base):
            return Plugin(kind, name, made, aliases=aliases)
    raise ConnectError(f"{name} is not a Source, Sink, Converter, Transform or Predicate")


def _installed() -> Iterator[Plugin]:
    from importlib.metadata import entry_points

    for entry in entry_points(group=ENTRY_POINTS):
        try:
            yield plugin_of(entry.load(), entry.name)
        except Exception as error:
            _log.error("The plugin %s (%s) can't be loaded: %s", entry.name, entry.value, error)


def _in_path(path: Path) -> Iterator[Plugin]:
    """The plugins of one Python file, or of the files and packages in a folder."""
    if not path.exists():
        _log.warning("plugin.path: %s does not exist", path)
        return
    files = [*path.glob("*.py"), *path.glob("*/__init__.py")] if path.is_dir() else [path]
    for file in sorted(each for each in files if each.suffix == ".py"):
        module = _import(file)
        for name, found in list(vars(module).items()):
            is_plugin = hasattr(found, "connect_plugin") or (
                isinstance(found, type) and issubclass(found, tuple(_BASES.values()))
            )
            if is_plugin and name[0] != "_" and found.__module__.split(".")[0] == module.__name__:
                yield plugin_of(found)


def _import(file: Path) -> ModuleType:
    top = file.parent if file.name == "__init__.py" else file
    name = top.stem
    loaded = sys.modules.get(name)
    if loaded is not None and getattr(loaded, "__file__", None) == str(file):
        return loaded
    if loaded is not None or name in sys.stdlib_module_names:
        raise ConnectError(f"plugin.path: rename {top}; Python already has a module {name!r}")
    if str(top.parent) not in sys.path:
        sys.path.append(str(top.parent))  # so that a plugin can import the modules next to it
    spec = importlib.util.spec_from_file_location(name, file)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except Exception as error:
        del sys.modules[name]
        raise ConnectError(
            f"plugin.path: {file} can't be loaded: {type(error).__name__}: {error}"
        ) from error
    return module
