"""Reports to Sentry if the application has set it up. Otherwise its SDK is not even imported."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

from barnabas.client.handlers import runs_on_loop


def _sdk() -> Any:
    sdk = sys.modules.get("sentry_sdk")
    return sdk if sdk and hasattr(sdk, "is_initialized") and sdk.is_initialized() else None


def capture(error: BaseException, **fields: object) -> None:
    """Send an error that was just logged.

    From version 3 on, the SDK makes no events of log records by default. Where it does, it drops
    this second report of the same exception.
    """
    if sdk := _sdk():
        sdk.capture_exception(error, extras=fields)


def isolated(handler: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Give each call its own Sentry scope, which a copy of the context variables would share."""
    if (sdk := _sdk()) is None:
        return handler

    async def later(event: object) -> Any:
        with sdk.isolation_scope():
            return await handler(event)

    def now(event: object) -> Any:
        with sdk.isolation_scope():
            return handler(event)

    return later if runs_on_loop(handler) else now
