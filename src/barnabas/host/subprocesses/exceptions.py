"""Pickles an exception so that it keeps its class, its message, its traceback and its causes.

The class matters because it decides whether a record is retried. Plain unpickling calls the
constructor with `args`. For most classes that define a constructor, that fails or changes the
message. It also drops the traceback, and error trackers need frames, not text.
"""

import pickle
from collections.abc import Callable
from contextlib import suppress
from traceback import walk_tb
from types import FunctionType, TracebackType
from typing import NamedTuple, cast

MAX_CHAINED = 100


class RemoteError(Exception):
    """Replaces an exception from another process that can't be pickled."""


class _Frame(NamedTuple):
    file: str
    line: int
    function: str
    module: str


class PackedError(NamedTuple):
    """An exception in a form that always pickles. Its frames have no local variables."""

    error: bytes
    frames: list[_Frame]
    cause: PackedError | None
    context: PackedError | None
    members: list[PackedError]

    def unpack(self, error: BaseException | None = None) -> BaseException:
        """Rebuild the exception. `error` is given if it was unpickled with its group."""
        if error is None:
            try:
                error = cast(BaseException, pickle.loads(self.error))
            except Exception as other:
                error = RemoteError(f"{other!r} while an exception was unpickled")
        for name, linked in (("__cause__", self.cause), ("__context__", self.context)):
            if linked is not None:  # set in a way that a frozen dataclass allows
                BaseException.__setattr__(error, name, linked.unpack())
        if isinstance(error, BaseExceptionGroup):
            for packed, member in zip(self.members, error.exceptions, strict=False):
                packed.unpack(member)
        trace = None
        for file, line, function, module in reversed(self.frames):
            # Python has no constructor for frames, but a generator has one before it runs.
            code = _GENERATOR.replace(co_filename=file, co_name=function, co_firstlineno=line)
            frame = FunctionType(code, {"__name__": module})().gi_frame
            trace = TracebackType(trace, frame, -1, line)
        return error.with_traceback(trace)


_GENERATOR = (lambda: (yield)).__code__


def pack_error(error: BaseException, seen: set[int] | None = None) -> PackedError:
    """Pack `error` with its chain. `seen` has the ids of the exceptions that are packed already."""
    seen = seen or set()
    seen.add(id(error))

    def linked(other: BaseException | None) -> PackedError | None:
        is_left_out = id(other) in seen or len(seen) >= MAX_CHAINED
        return None if other is None or is_left_out else pack_error(other, seen)

    frames = [
        _Frame(
            at.f_code.co_filename, line or 0, at.f_code.co_name, str(at.f_globals.get("__name__"))
        )
        for at, line in walk_tb(error.__traceback__)
    ]
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return PackedError(
        _pickled(error),
        frames,
        linked(error.__cause__),
        linked(None if error.__suppress_context__ else error.__context__),
        [pack_error(each, seen) for each in members],
    )


def _pickled(error: BaseException) -> bytes:
    """Pickle `error` in a form that is known to unpickle.

    If no form does, for example because the class can't be imported, a `RemoteError` is
    pickled instead.
    """
    text, inexact = _text(error), []
    for form in (error, _Parts(error)):
        with suppress(Exception):
            copy = pickle.loads(data := pickle.dumps(form))
            if type(copy) is type(error) and _text(copy) == text:
                return data
            if isinstance(copy, BaseException) and _text(copy):
                inexact.append(data)
    return (
        inexact[0] if inexact else pickle.dumps(RemoteError(f"{type(error).__qualname__}: {text}"))
    )


def _text(error: BaseException) -> str | None:
    with suppress(Exception):
        return str(error)
    return None


class _Parts:
    """A wrapper that unpickles as the exception, without calling the constructor of its class."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Callable[..., BaseException], tuple[object, ...]]:
        error = self._error
        args = list(map(_picklable, error.args))
        if isinstance(error, BaseExceptionGroup):
            args = [error.message, list(map(_Parts, error.exceptions))]
        state = {name: _picklable(value) for name, value in vars(error).items()}
        return _assemble, (type(error), args, state)


def _picklable(value: object) -> object:
    try:
        pickle.loads(pickle.dumps(value))
    except Exception:
        return repr(value)
    return value


def _assemble(
    kind: type[BaseException], args: list[object], state: dict[str, object]
) -> BaseException:
    base = next(
        k for k in kind.__mro__ if issubclass(k, BaseException) and k.__module__ == "builtins"
    )
    error = base.__new__(kind, *args)
    base.__init__(error, *args)
    vars(error).update(state)
    return error
