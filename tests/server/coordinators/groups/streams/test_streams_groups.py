"""Streams groups in the admin client and on the command line, and under virtual time."""

import pytest

from barnabas.admin import Subtopology
from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.client.share.jobs import Queue
from tests.server.coordinators.groups.streams.streams_member import join_word_count
from tests.support.node import Shell

pytestmark = pytest.mark.processes

PATIENT = {"streams.session.timeout.ms": 600_000}
LIMIT = {"group.streams.max.session.timeout.ms": 600_000}


@pytest.mark.release
def test_the_admin_describes_topology_and_tasks(served):
    name = Queue(served).name
    join_word_count(served.bootstrap_servers, name, name)
    with Admin(bootstrap_servers=served.bootstrap_servers) as admin:
        group = admin.describe_groups([name])[name]
        assert name in admin.list_groups(types=["streams"])
    assert sorted(group.subtopologies, key=lambda each: each.id) == [
        Subtopology("0", (name,), (), ()),
        Subtopology("1", (), (f"{name}-repartition",), (f"{name}-changelog",)),
    ]
    [member] = group.members
    assert (group.kind, member.tasks.active) == ("streams", (("0", 0), ("1", 0)))
    assert member.partitions == ((name, 0), (f"{name}-repartition", 0))


@pytest.mark.slow
def test_the_cli_shows_a_streams_group_and_resets_it_after_its_session_expires():
    with Broker(LIMIT, clock="virtual") as broker:
        name, shell = Queue(broker, 3, PATIENT).name, Shell(broker.bootstrap_servers)
        join_word_count(broker.bootstrap_servers, name, name)
        assert b"0_0,1_0" in shell("groups", "members", name)
        broker.advance(601)
        shell("groups", "reset-offsets", name, "--topic", name, "--to", "1", "--execute")
        assert [(row["group"], row["lag"]) for row in shell.json("groups", "lag")] == [(name, 2)]
