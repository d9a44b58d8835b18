"""Finds the application or topology in a user's Python file or module."""

import importlib
import importlib.util
import sys
import traceback
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import patch

from barnabas.operations.exits import Exit, Failure
from barnabas.streams import KafkaStreams, StreamsBuilder, Topology, TopologyError

_KINDS = (KafkaStreams, Topology, StreamsBuilder)


class _Ran(BaseException):
    """Aborts the import of a program at the point where it starts its application."""

    def __init__(self, streams: KafkaStreams) -> None:
        self.streams = streams


def _intercept(streams: KafkaStreams, *_: object, **options: object) -> None:
    """Replaces the methods that start a `KafkaStreams` while a program is loaded."""
    if options.get("until_drained"):
        streams._options["stop_when_drained"] = True
    raise _Ran(streams)


def load(program: str, *, may_start: bool = False) -> KafkaStreams | Topology:
    """Load the application or topology in `FILE.py[:NAME]` or `MODULE[:NAME]`. Raises `Failure`.

    If the program calls `KafkaStreams.run` while it is loaded, it is stopped there and that
    application is returned. Unless `may_start` is set, the same applies to `start` and
    `async with`.
    """
    calls = ["run"] if may_start else ["run", "start", "__aenter__"]
    stops: dict[str, Any] = dict.fromkeys(calls, _intercept)
    source, colon, name = program.rpartition(":")
    if not colon or (program.endswith(".py") and not source.endswith(".py")):
        source, name = program, ""  # no :NAME; any colon is part of the path, as in C:\app.py
    try:
        with patch.multiple(KafkaStreams, **stops):
            found = _pick(_import(source), source, name)
            found = found() if callable(found) else found
        found = found.build() if isinstance(found, StreamsBuilder) else found
    except _Ran as ran:
        return ran.streams
    except Failure:
        raise
    except TopologyError as error:
        raise Failure(str(error), Exit.USAGE) from None
    except Exception as error:
        # Show the traceback, because the error is in the user's code.
        traceback.print_exception(error)
        raise Failure(f"{source} failed while it was loaded.", Exit.USAGE) from None
    if not isinstance(found, KafkaStreams | Topology):
        raise Failure(
            f"{program} is a {type(found).__name__}.",
            Exit.USAGE,
            "Name a KafkaStreams, a Topology, a StreamsBuilder, or a function that returns one.",
        )
    return found


def _import(source: str) -> ModuleType:
    path = Path(source).absolute()
    missing = Failure(
        f"There is no Python file or module {source!r}.",
        Exit.NOT_FOUND,
        "Name a file such as app.py, or a module such as shop.app.",
    )
    if not source.endswith(".py"):
        if not all(part.isidentifier() for part in source.split(".")):
            raise missing
        sys.path.insert(0, str(Path.cwd()))
        try:
            return importlib.import_module(source)
        except ModuleNotFoundError as error:
            if f"{source}.".startswith(f"{error.name}."):
                raise missing from None
            raise
    name = path.stem if path.stem not in sys.modules else "__streams_program__"
    spec = importlib.util.spec_from_file_location(name, path)
    if not path.is_file() or spec is None or spec.loader is None:
        raise missing
    sys.path.insert(0, str(path.parent))
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _pick(module: ModuleType, source: str, name: str) -> object:
    if name:
        if not hasattr(module, name):
            raise Failure(f"{source} has no {name!r}.", Exit.NOT_FOUND)
        return getattr(module, name)
    for kind in _KINDS:
        names = [name for name, value in vars(module).items() if isinstance(value, kind)]
        if len(names) == 1:
            return getattr(module, names[0])
        if names:
            hint = f"Choose one: {source}:{names[0]}"
            raise Failure(f"{source} has several: {', '.join(names)}.", Exit.USAGE, hint)
    raise Failure(
        f"{source} has no KafkaStreams, Topology or StreamsBuilder at its top level.",
        Exit.NOT_FOUND,
        f"Name a function that returns one: {source}:build",
    )
