"""Decides how long a context variable lasts after a step or a handler has set it.

A variable ends with its record, unless it holds a connection. A tenant, a language or a span must
not reach the next record. But libraries such as Django also keep their connections and clients in
context variables, and would otherwise connect again for each record.

A *connection* is an object with a method `close`, `aclose` or `disconnect`. A variable holds one as
its value, in a dict, list or tuple, or as an attribute of a wrapper. An object that compares by
value, such as a dataclass or a Django model, is data unless it is also a context manager. So is a
model of SQLAlchemy.

Plain functions leave their connections to their thread. Coroutines run concurrently, and most
connections serve one caller at a time, so each call borrows those of a call that has ended.

A call that fails leaves nothing, since its connections may hold half of its work. A variable cannot
be removed from a context, so connections are kept outside any context, and lent to each call.
A connection belongs to the program, which may have given it to another call by then. So it is only
forgotten: none of its methods is ever called.
"""

import threading
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextvars import Context, ContextVar, Token, copy_context
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from types import CoroutineType, coroutine
from typing import Any, Final, TypeAlias, cast

from barnabas.telemetry import get_logger

Variables: TypeAlias = dict[ContextVar[Any], Any]
Loan: TypeAlias = dict[ContextVar[Any], tuple[Any, Any]]
"""Connections by their variable, each with the value that it has replaced.

A connection is lent only to a call that has that value, so it never hides a record's own.
"""

_TELEMETRY: Final = ("barnabas_", "structlog_", "loguru_", "current_context")
"""Name prefixes of the variables of logging and tracing, which never outlast their record."""
_MAX_ITEMS: Final = 32
"""How many items of a container are searched, so that a large payload costs little."""
_UNSET: Final = Token.MISSING
_warned: Final[set[str]] = set()


@dataclass(slots=True, eq=False)
class _Kept:
    """The connections that a thread's plain functions have opened since one of them last failed."""

    loan: Loan
    failures: int


@dataclass(slots=True, eq=False)
class _Lent:
    """The connections lent to a context. They are stale unless `kept` is `_thread.kept`."""

    loan: Loan
    kept: _Kept | None


class _Thread(threading.local):
    kept = _Kept({}, 0)


_thread: Final = _Thread()
_NOTHING: Final = _Lent({}, None)
_lent: Final = ContextVar[_Lent]("barnabas_lent")
_borrowed: Final = ContextVar[tuple[Loan, ...]]("barnabas_borrowed", default=())
"""The loans that the async calls of a record have used."""


@lru_cache(1024)
def _is_connection(kind: Any) -> bool:
    closes = any(callable(getattr(kind, name, None)) for name in ("close", "aclose", "disconnect"))
    is_managed = hasattr(kind, "__exit__") or hasattr(kind, "__aexit__")
    return closes and (is_managed or not _is_data(kind))


def _is_data(kind: Any) -> bool:
    return kind.__eq__ is not object.__eq__ or hasattr(kind, "__mapper__")


def _connections_in(value: Any) -> Iterator[Any]:
    """Look only at types and stored attributes, since anything else would load a lazy proxy."""
    kind: Any = type(value)
    if kind.__module__ == "asgiref.local":
        yield from _connections_in(value.data)
        return
    items = dict.values(value) if issubclass(kind, dict) else value if kind in (list, tuple) else ()
    for each in (value, *islice(items, _MAX_ITEMS)):
        kind = cast(Any, type(each))
        if _is_connection(kind):
            yield each
        elif kind.__dictoffset__ and not _is_data(kind):
            attributes = object.__getattribute__(each, "__dict__").values()
            yield from [one for one in attributes if _is_connection(cast(Any, type(one)))]


def _holds_connection(value: Any) -> bool:
    return any(True for _ in _connections_in(value))


def warn_of_forgetting(variables: Variables) -> None:
    """Say that these variables' connections are forgotten, once for each name."""
    for variable, value in variables.items():
        if variable.name not in _warned and _lasts(variable, None, value):
            _warned.add(variable.name)
            get_logger("barnabas.client").warning(
                "A call has failed, so the %s in the context variable %r is forgotten. It is not "
                "rolled back, closed or returned to its pool, and may keep its locks. Take a "
                "connection for each call instead: `with pool.connection() as connection:`. If you "
                "put that in the variable, reset the variable before the block ends.",
                type(next(_connections_in(value))).__name__,
                variable.name,
            )


def _variables(*loans: Loan) -> Variables:
    return {variable: value for loan in loans for variable, (value, _) in loan.items()}


def _lasts(variable: ContextVar[Any], old: object, new: object) -> bool:
    """Whether a change outlasts its record: it opens a connection, or replaces or drops one."""
    if variable.name.startswith(_TELEMETRY):
        return False
    try:
        return (old is not None and _holds_connection(old)) or _holds_connection(new)
    except Exception:  # An odd object must not fail its record.
        return False


def lasting(before: Context, after: Context) -> Variables:
    """Return the changes from `before` to `after` that outlast their record."""
    try:
        if before == after:
            return {}
    except Exception:  # A changed value cannot be compared, as with NumPy's arrays.
        pass
    found = {}
    for variable in after:
        if (old := before.get(variable)) is not (new := after[variable]) and _lasts(
            variable, old, new
        ):
            found[variable] = new
    return found


def set_all(variables: Variables) -> None:
    """Set these variables in the current context."""
    for variable, value in variables.items():
        variable.set(value)


def without_connections() -> Context:
    """Return a copy of the current context for our own work, which may outlast a failed call."""
    found = lasting(empty := Context(), context := copy_context())
    empty.run(set_all, {k: v for k, v in context.items() if k not in found})
    return empty


def _lend(context: Context, *loans: Loan) -> Context:
    """Return a copy of `context` with the thread's connections and those of `loans`.

    They replace any connections that were lent to it before.
    """
    variables, kept = dict(context), _thread.kept
    lent: Loan = {}
    for variable, (connection, replaced) in context.get(_lent, _NOTHING).loan.items():
        if variables.get(variable) is connection:
            variables[variable] = replaced
    for loan in (kept.loan, *loans):
        for variable, (connection, replaced) in loan.items():
            under = lent[variable][1] if variable in lent else variables.get(variable, _UNSET)
            if under is replaced:
                variables[variable], lent[variable] = connection, (connection, replaced)
    variables[_lent] = _Lent(lent, kept)
    (copy := Context()).run(set_all, {k: v for k, v in variables.items() if v is not _UNSET})
    return copy


def _opened(before: Context, after: Context) -> Loan:
    loan = {}
    for variable, connection in lasting(before, after).items():
        old = before.get(variable, _UNSET)
        lent, replaced = before[_lent].loan.get(variable, (old, old))
        loan[variable] = connection, replaced if lent is old else old
    return loan


def with_connections(context: Context) -> Context:
    """Return `context` with the connections that a plain function may use.

    The result may be `context` itself, so run the function in a copy of it.
    """
    lent, kept = context.get(_lent, _NOTHING), _thread.kept
    if lent.kept is kept:
        return context
    if (borrowed := context.get(_borrowed, ())) or lent.loan or kept.loan:
        return _lend(context, *borrowed)
    (copy := context.copy()).run(_lent.set, _Lent(lent.loan, kept))
    return copy


def keep_connections(before: Context, after: Context) -> None:
    """Keep what a plain function has opened, unless a call has failed meanwhile.

    `before` is from `with_connections`, and `after` is the copy in which the function ran.
    """
    then, now = before[_lent].kept, _thread.kept
    if then and (opened := _opened(before, after)):
        if then.failures == now.failures:
            now = _thread.kept = _Kept(now.loan | opened, now.failures)
        else:
            warn_of_forgetting(_variables(opened))
    if now is then or (outer := _lent.get(None)) is None:
        return
    # This call was nested in another, which continues. Give that one the new connections too, so
    # that it does not use a replaced one.
    lent = dict(outer.loan)
    for variable, (connection, replaced) in now.loan.items():
        if variable.get(_UNSET) is lent.get(variable, (replaced,))[0]:
            variable.set(connection)
            lent[variable] = connection, replaced
    _lent.set(_Lent(lent, None))


def drop_connections() -> None:
    """Lend none of the current call's connections again, because it has failed.

    This changes the current context, so that a loop which shares it among records can tell.
    """
    warn_of_forgetting(_variables(_thread.kept.loan, *_borrowed.get()))
    _thread.kept = _Kept({}, _thread.kept.failures + 1)
    for loan in _borrowed.get():
        loan.clear()
    if (lent := _lent.get(None)) is not None:
        _lent.set(_Lent(lent.loan, None))


def run_isolated(
    function: Callable[..., Any], *arguments: object, context: Context | None = None
) -> Any:
    """Call a function in a copy of `context` or of the current one, and keep only its connections."""
    before = with_connections(copy_context() if context is None else context)
    after = before.copy()
    try:
        return after.run(function, *arguments)
    except BaseException:
        after.run(drop_connections)
        raise
    finally:
        keep_connections(before, after)


async def _awaited(work: Awaitable[Any]) -> Any:
    return await work


@coroutine
def borrowing(
    idle: list[Loan], record: Context, call: Callable[..., Any], *arguments: object
) -> Generator[Any, None, Any]:
    """Await a call with the variables of `record`. That is far cheaper than a task.

    The call borrows one loan from `idle`. If it succeeds, it returns that with the connections that
    it has opened, and all that it has set goes to `record`, for the later steps.
    """
    loan, earlier = idle.pop() if idle else {}, record.get(_borrowed, ())
    before = _lend(record, loan) if loan or earlier else with_connections(record)
    context = before.copy()
    try:
        work = context.run(call, *arguments)
        if type(work) is not CoroutineType:
            work = _awaited(work)
        awaited = context.run(work.send, None)
        while True:
            try:
                yield awaited
            except BaseException as error:
                thrown: Any = error
            else:
                thrown = None
            awaited = context.run(work.send if thrown is None else work.throw, thrown)
    except StopIteration as stop:
        loan |= _opened(before, context)
        changed = {k: v for k, v in context.items() if before.get(k, _UNSET) is not v}
        if loan:
            idle.append(loan)
            changed[_borrowed] = (*earlier, loan)
            changed[_lent] = _Lent(record.get(_lent, _NOTHING).loan, None)
        record.run(set_all, changed)
        return stop.value
    except Exception:
        warn_of_forgetting(_variables(loan, _opened(before, context)))
        raise
