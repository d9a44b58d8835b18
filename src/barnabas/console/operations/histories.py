"""The console's operation on an event store: one key's history, a page at a time."""

import asyncio
from functools import partial
from typing import Annotated, Final

from msgspec import Meta

from barnabas.client.events.api import EventStore
from barnabas.client.events.records import StoredEvent
from barnabas.console.contents import Contents, Part
from barnabas.console.monitor import Monitor
from barnabas.console.requests import Named, Operation
from barnabas.serialization.base import Context

_PAGE_EVENTS: Final = 50
#: Values in the list are truncated to this many characters. A click loads the whole record.
_MAX_SHOWN_CHARS: Final = 1_000


class KeyHistory(Named):
    """A request for the newest events of a key, or for those up to the version `until`."""

    key: bytes
    until: Annotated[int, Meta(ge=1, le=2**53)] | None = None
    value_format: str = "auto"


class Histories:
    """Operations on event stores."""

    def __init__(self, monitor: Monitor, contents: Contents) -> None:
        self._monitor, self._contents = monitor, contents
        self.operations = [Operation(self.history, KeyHistory)]

    async def history(self, request: KeyHistory) -> object:
        """Return the key's version and a page of its events, newest first."""
        self._contents.decoder.check(request.value_format)
        async with EventStore.over(self._monitor.client, request.name) as store:
            version = (await store.read(request.key, limit=0)).version
            until = min(request.until or version, version)
            after = max(until - _PAGE_EVENTS, 0)
            events = await store.read(request.key, after=after, limit=until - after)
        rows = map(partial(self._row, request), reversed(events))
        return {"version": version, "events": await asyncio.to_thread(list, rows)}

    def _row(self, request: KeyHistory, event: StoredEvent) -> dict[str, object]:
        context = Context(request.name, "value", event.headers)
        value = self._contents.shown(
            Part(event.value, context, request.value_format), _MAX_SHOWN_CHARS
        )
        row = event._asdict() | {"value": value}
        del row["headers"]
        return row
