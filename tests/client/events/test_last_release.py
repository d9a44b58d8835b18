"""Clients and nodes of this tree and of the last release work together, as in a rolling upgrade."""

import os
import subprocess
import sys

import pytest

from barnabas.events import Conflict
from barnabas.sync import EventStore
from barnabas.testing import Broker
from tests.support.node import Node
from tests.support.releases import LAST_RELEASE, source_of

pytestmark = [pytest.mark.release, pytest.mark.slow, pytest.mark.processes]

OLD_CLIENT = """
import sys
from barnabas import KafkaError
from barnabas.sync import EventStore

with EventStore("accounts", bootstrap_servers=sys.argv[1]) as store:
    changes = {"ann": (0, [b"a", b"b"]), "bob": (0, [b"c"])}
    assert store.append_all(changes, id="x") == store.append_all(changes, id="x")
    try:
        store.append("ann", [b"a", b"b"], expected=2, id="x")
    except KafkaError as error:
        print(error.code.name)
    print([(event.version, event.value, event.id) for event in store.read("ann")])
"""


def test_an_old_client_on_a_new_node():
    with Broker() as node:
        command = [sys.executable, "-c", OLD_CLIENT, node.bootstrap_servers]
        env = os.environ | {"PYTHONPATH": str(source_of(LAST_RELEASE))}
        said = subprocess.run(command, env=env, capture_output=True, text=True, check=True).stdout
    assert said == "DUPLICATE_RESOURCE\n[(1, b'a', 'x'), (2, b'b', 'x')]\n"


def test_a_new_client_stores_an_id_once_on_an_old_node_and_after_its_upgrade(tmp_path):
    def check(address):
        with EventStore("accounts", bootstrap_servers=address) as store:
            store.append("ann", [b"opened"], expected=0, id="open")
            for expected in (1, 0, 1, 2, 3, 9):
                assert store.append("ann", [b"a", b"b"], expected=expected, id="x") == (3, 0, 1)
            for other in ([b"a"], [b"a", b"c"]):
                with pytest.raises(ValueError, match="with other events"):
                    store.append("ann", other, expected=3, id="x")
            with pytest.raises(Conflict):
                store.append("ann", [b"late"], expected=1, id="y")
            assert [event.value for event in store.read("ann")] == [b"opened", b"a", b"b"]

    for before in (["env", f"PYTHONPATH={source_of(LAST_RELEASE)}"], []):
        node = Node(tmp_path / "data", before=before)
        try:
            check(node.address)
        finally:
            node.stop()
