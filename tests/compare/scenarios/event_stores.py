"""An event store as its page shows it: appends, conflicts, repeats and reads, also after a restart."""

import tempfile

from barnabas.events import NewEvent
from barnabas.serialization import Json
from barnabas.sync import EventStore
from barnabas.testing import Broker


def commands(seen, _chance):
    def read(name, key, **part):
        history = store.read(key, **part)
        seen.result(name, repr([history.version, *(each[:3] for each in history)]))

    with tempfile.TemporaryDirectory() as folder:
        for start in ("first", "second"):
            with (
                Broker(directory=folder) as node,
                EventStore(
                    "s", serializer=Json(), bootstrap_servers=node.bootstrap_servers
                ) as store,
            ):
                events = [{"cents": 500}, NewEvent({"cents": 1}, {"by": b"cyd"})]
                seen.result(
                    f"{start}/append", list(store.append("ann", events, expected=0, id="a"))
                )
                done = store.append_all({"ann": (2, [-2]), "bob": (0, [2])}, id="transfer")
                seen.result(f"{start}/transfer", repr(done))
                with seen.attempt(f"{start}/conflict", refused=True):
                    store.append("ann", [0], expected=1)
                with seen.attempt(f"{start}/other events", refused=True):
                    store.append("ann", [7, 8], expected=0, id="a")
                read(f"{start}/all", "ann")
                read(f"{start}/after", "ann", after=1, limit=1)
                read(f"{start}/last", "bob", last=5)
                read(f"{start}/unknown", "cyd")
