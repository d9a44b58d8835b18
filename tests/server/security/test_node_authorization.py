"""Every API in every version denies a principal without rights, and changes nothing."""

import pytest

from barnabas.server.handlers import DECODED, RAW
from barnabas.wire.apis import API
from barnabas.wire.messages.describe_cluster_request import DescribeClusterRequest
from barnabas.wire.messages.describe_cluster_response import DescribeClusterResponse
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.server.calm import CONTROLLER_PORT, Session, calm
from tests.server.security.authorizers import Switch
from tests.server.security.denials import CONTROLLER, DENIALS, codes_of, served
from tests.server.security.denials_kinds import World
from tests.server.security.denials_transactions import DENIED_IN_PART

pytestmark = pytest.mark.simulated


def state(s: Session) -> object:
    """What a request could have an effect on: metadata, log ends, configs, producer ids, sessions."""
    assert s.node.node is not None
    broker = s.node.node.broker
    hosted = s.hosted("t")
    return (
        broker.image,
        broker.metadata.end_offset,
        hosted.log.end_offset,
        hosted.log.log_start_offset,
        hosted.log.config,
        len(broker.sessions),
    )


def test_every_served_api_is_in_the_denial_table() -> None:
    assert set(DENIALS) == set(RAW | DECODED)


@pytest.mark.slow
def test_a_principal_without_rights_changes_and_learns_nothing() -> None:
    switch = Switch()

    async def scenario(s: Session) -> None:
        topic_id = await s.create("t")
        await s.produce("t", s.batch(b"kept"))
        before = state(s)
        switch.on = False
        world = World(topic_id, s.now)
        wrong = []
        for listener, key, version in served():
            port = {"port": CONTROLLER_PORT} if listener == CONTROLLER else {}
            for denial in DENIALS[key](world, version, listener):
                what = f"{listener} {denial.request.NAME} v{version} {denial.sent}"
                answer = await s.ask(denial.request, API[key].response, version, **port)
                if codes_of(answer) != denial.codes:
                    wrong.append((what, codes_of(answer), denial.codes))
                assert state(s) == before, what
        assert not wrong, "\n".join(map(str, wrong))
        await s.sleep(60_000)
        assert state(s) == before
        switch.on = True
        assert await s.values("t") == [b"kept"]
        there = (await s.ask(MetadataRequest(None), MetadataResponse)).topics
        assert [(t.name, len(t.partitions)) for t in there] == [("t", 1)]

    calm(scenario, authorizer=switch)


def test_responses_reveal_no_topics_or_offsets_to_a_principal_without_rights() -> None:
    switch = Switch()

    async def scenario(s: Session) -> None:
        await s.create("t")
        switch.on = False
        everything = await s.ask(MetadataRequest(None), MetadataResponse)
        assert everything.topics == []
        cluster = await s.ask(DescribeClusterRequest(True), DescribeClusterResponse)
        assert cluster.cluster_authorized_operations == 0
        denied = await s.produce("t", s.batch(b"x"))
        assert denied.base_offset == -1
        assert denied.log_start_offset == -1

    calm(scenario, authorizer=switch)


def test_a_denial_names_its_resource() -> None:
    switch = Switch()

    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.create("u")
        await s.produce("t", s.batch(b"kept"))
        before = state(s)
        wrong = []
        for denial in DENIED_IN_PART:
            switch.but = (denial.kind, denial.name)
            for version in denial.versions:
                answer = await s.ask(denial.request, API[denial.key].response, version)
                if tuple(sorted(codes_of(answer))) != denial.codes:
                    wrong.append((denial, version, codes_of(answer)))
        assert not wrong, "\n".join(map(str, wrong))
        assert state(s) == before

    calm(scenario, authorizer=switch)
