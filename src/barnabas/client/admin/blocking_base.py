"""The base of `barnabas.sync.Admin`, which runs the asyncio Admin in a background thread."""

from collections.abc import Callable, Coroutine, Mapping
from types import TracebackType
from typing import Any, Self, TypeVar, Unpack

from barnabas.client.admin.api import Admin
from barnabas.client.errors import CannotConnect, ClientError
from barnabas.client.options import ClientOptions
from barnabas.host.background import LoopThread, is_finalizing

R = TypeVar("R")


class BlockingAdmin:
    """Starts and stops the thread of a blocking Admin, and runs calls in it.

    Calls from several threads run concurrently. After a fork, create a new Admin.
    """

    def __init__(
        self, config: Mapping[str, object] | None = None, /, **options: Unpack[ClientOptions]
    ) -> None:
        """Raises `ValueError` for an unknown or invalid setting, and `CannotConnect`."""
        self._admin = Admin(config, **options)
        self._closed = False
        self._thread = LoopThread("barnabas-admin")
        try:
            self._thread.call(self._admin.start())
        except BaseException as error:
            self._closed = True
            self._thread.stop()
            if isinstance(error, CannotConnect):
                # Drop the traceback, because the client's internal frames don't help the caller.
                raise error.with_traceback(None) from None
            raise

    def close(self) -> None:
        """Disconnect. Other threads' calls in progress fail. A second call does nothing."""
        if self._closed:
            return
        self._closed = True
        if self._thread.alive:
            try:
                self._thread.call(self._admin.close())
            finally:
                self._thread.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def _call(self, work: Callable[[Admin], Coroutine[Any, Any, R]]) -> R:
        """Run a call on the Admin's event loop and wait for it. Ctrl-C cancels the call.

        Raises `ClientError` if the Admin is closed, or was inherited through a fork.
        """
        if self._closed or is_finalizing():
            raise ClientError("the Admin is closed")
        if not self._thread.alive:
            raise ClientError("this Admin belongs to the process that was forked: make a new one")
        return self._thread.call(work(self._admin))
