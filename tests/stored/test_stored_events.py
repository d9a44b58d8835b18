"""A node serves the event store that 270050b5 wrote, and knows its ids from a new index."""

import pytest

from barnabas.events import Conflict
from barnabas.sync import EventStore
from barnabas.testing import Broker
from tests.backup.support import on
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import client_of
from tests.stored.events_data import HISTORIES, LONG, LONG_EVENTS


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stopped", "killed"])
def test_each_key_goes_on_from_its_stored_version(end, tmp_path):
    unpack("events-270050b5", tmp_path)
    data = tmp_path / end
    with Broker(NEVER_EXPIRE, directory=data) as node:
        with EventStore("accounts", **client_of(node), create=False) as store:
            for key, values in HISTORIES.items():
                with pytest.raises(Conflict):
                    store.append(key, [b"late"], expected=len(values) - 1)
                store.append(key, [b"new"], expected=len(values))
                found = [(event.version, event.value) for event in store.read(key)]
                assert found == list(enumerate([*values, b"new"], 1))
                id = store.read(key)[0].id
                first = store.append(key, values[:-1], expected=len(values) + 1, id=id)
                assert first.version == len(values) - 1
            assert store.append(LONG, [b"new"], expected=LONG_EVENTS).version == LONG_EVENTS + 1
        assert "(1 in accounts-0)" in " ".join(on(node, "doctor", code=None).out.split())
