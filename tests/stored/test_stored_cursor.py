"""A browser resumes its stream with the cursor that the gateway of 8d03ec8f gave it."""

import json
from itertools import islice

import pytest

from barnabas.testing import Broker
from tests.gateway.running import gateway
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import rows
from tests.stored.cursor_data import ROUTE


@pytest.mark.parametrize("place", ["header", "parameter"])
def test_the_stream_goes_on_with_the_first_unseen_records(tmp_path, place):
    unpack("cursor-8d03ec8f", tmp_path)
    stored = json.loads((tmp_path / "contents.json").read_text())
    cursor, unseen = stored["cursor"], rows(stored["rows"])
    request = (ROUTE, cursor) if place == "header" else (f"{ROUTE}?cursor={cursor}",)
    with (
        Broker(NEVER_EXPIRE, directory=tmp_path / "nodes") as node,
        gateway(node.bootstrap_servers) as http,
        http.events(*request) as events,
    ):
        found = list(islice((each for each in events if each[0] != "position"), len(unseen)))
    assert [name for name, _ in found] == ["message"] * len(unseen)
    places = sorted((e["topic"], e["partition"], e["offset"], e["value"]) for _, e in found)
    assert places == [(*row[:3], row.value) for row in unseen]
