"""Reports to Sentry if the application has set it up. Otherwise its SDK is not even imported."""

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Final

from barnabas.client.handlers import runs_on_loop
from barnabas.telemetry import SENTRY, Observed

_SCOPE: Final = "_barnabas_sentry_scope"
"""The attribute of a job's error that has the job's scope. It is JSON, so it always pickles."""
_SCOPE_FIELDS: Final = ("tags", "user", "extra", "contexts", "breadcrumbs", "fingerprint")


@SENTRY
def _sdk() -> Any:
    sdk = sys.modules.get("sentry_sdk")
    return sdk if sdk and hasattr(sdk, "is_initialized") and sdk.is_initialized() else None


@SENTRY
def capture(error: BaseException, **fields: object) -> None:
    """Send an error that was just logged.

    From version 3 on, the SDK makes no events of log records by default. Where it does, it drops
    this second report of the same exception.
    """
    if sdk := _sdk():
        sdk.capture_exception(error, extras=fields)


@SENTRY
def flush_events() -> None:
    """Send the queued events, in a process that will not run its `atexit` functions."""
    if sdk := _sdk():
        sdk.flush()


def scope_of(error: BaseException) -> Observed:
    """Give the block's events the tags, user and breadcrumbs of the job that raised `error`."""
    return Observed(SENTRY, _saved_scope(error))


@contextmanager
def _saved_scope(error: BaseException) -> Iterator[None]:
    if (sdk := _sdk()) is None or _SCOPE not in vars(error):
        yield
        return

    def restore(event: dict[str, Any], _hint: object) -> dict[str, Any]:
        for name, saved in json.loads(vars(error)[_SCOPE]).items():
            event[name] = (event.get(name) or {}) | saved if isinstance(saved, dict) else saved
        return event

    with sdk.new_scope() as scope:
        scope.add_event_processor(restore)
        yield


@contextmanager
def _job_scope(sdk: Any) -> Iterator[None]:
    """Keep a job's scope with its error, which is reported later, and maybe by another process."""

    def text(value: object) -> str:
        return value.isoformat() if isinstance(value, datetime) else repr(value)

    with sdk.isolation_scope() as scope:
        try:
            yield
        except Exception as error:
            event = scope.apply_to_event({}, {}) or {}  # An event processor may drop the event.
            saved = {name: event[name] for name in _SCOPE_FIELDS if event.get(name)}
            vars(error)[_SCOPE] = json.dumps(saved, default=text, skipkeys=True)
            raise


def isolated(handler: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Give each call its own Sentry scope, which a copy of the context variables would share."""
    if (sdk := _sdk()) is None:
        return handler

    async def later(event: object) -> Any:
        with Observed(SENTRY, _job_scope(sdk)):
            return await handler(event)

    def now(event: object) -> Any:
        with Observed(SENTRY, _job_scope(sdk)):
            return handler(event)

    return later if runs_on_loop(handler) else now
