"""Creates the event loop and runs a program's main coroutine."""

import asyncio
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

T = TypeVar("T")

STOP_SIGNALS: Final = tuple(
    getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGBREAK") if hasattr(signal, name)
)
"""The signals that request a clean shutdown. SIGBREAK is Ctrl-Break on Windows."""


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create an event loop: uvloop's if it is installed, otherwise asyncio's."""
    if sys.platform == "win32":
        from barnabas.host.net.proactor import new_loop

        return new_loop()
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def run(main: Callable[[asyncio.Event], Coroutine[Any, Any, T]]) -> T:
    """Run `main(stop)` on a new event loop, and return its result.

    The first SIGINT or SIGTERM sets `stop`, to request a clean shutdown. A second signal has its
    default effect, so that a user can end a shutdown that hangs.
    """
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(_with_signals(main))


async def _with_signals(main: Callable[[asyncio.Event], Coroutine[Any, Any, T]]) -> T:
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()

    def on_signal() -> None:
        stop.set()
        _handle_signals(loop, None)

    _handle_signals(loop, on_signal)
    try:
        return await main(stop)
    finally:
        _handle_signals(loop, None)


def _handle_signals(loop: asyncio.AbstractEventLoop, callback: Callable[[], None] | None) -> None:
    """Make the stop signals call `callback` on the event loop. None restores their defaults."""
    for number in STOP_SIGNALS:
        if sys.platform != "win32":
            if callback is None:
                loop.remove_signal_handler(number)
            else:
                loop.add_signal_handler(number, callback)
        elif callback is not None:
            # On Windows the loop has no signal handlers, but a signal does wake it.
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(callback))
        else:
            is_ctrl_c = number == signal.SIGINT
            signal.signal(number, signal.default_int_handler if is_ctrl_c else signal.SIG_DFL)
