"""What somebody who may do nothing is told by a real Apache Kafka, for every API that we serve.

The expected codes are those that tests/server/security/test_node_authorization.py holds our node to.
"""

import time
from contextlib import closing
from pathlib import Path

import pytest

from barnabas.admin import NewTopic
from barnabas.wire.apis import API
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.interop.answers import Side
from tests.interop.kafka import KafkaProcess
from tests.interop.recording import JAVA, Recording
from tests.server.security import denials
from tests.server.security.denials import CONTROLLER, DENIALS, codes_of, served
from tests.server.security.denials_kinds import World
from tests.server.security.denials_transactions import DENIED_IN_PART
from tests.support.topics import create_topics

#: Listed by Kafka on this listener, but not served there: UNKNOWN_SERVER_ERROR for everybody.
LISTED_ONLY = {(CONTROLLER, 50)}

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]
RECORDING = Recording("denials", JAVA / "DenyingAuthorizer.java", Path(denials.__file__))
live = RECORDING.fixture()


def denied_in_part(kafka: Side) -> list[str]:
    wrong = []
    for denial in DENIED_IN_PART:
        for version in denial.versions:
            client = f"denied {denial.kind} {denial.name}"
            answer = kafka.ask(denial.request, version, client=client)
            if tuple(sorted(codes_of(answer))) != denial.codes:
                wrong.append(str((denial, version, codes_of(answer))))
    return wrong


def denied_in_full(kafka: Side) -> list[str]:
    there = kafka.ask(MetadataRequest([MetadataRequestTopic(name="t")]), 12)
    assert isinstance(there, MetadataResponse)
    world = World(there.topics[0].topic_id, int(time.time() * 1000))
    wrong = []
    for listener, key, version in served():
        if (listener, key) in LISTED_ONLY:
            continue
        if API[key].own:
            continue
        for denial in DENIALS[key](world, version, listener):
            answer = kafka.ask(denial.request, version, listener, client="denied")
            if codes_of(answer) != denial.codes:
                what = f"{listener} {denial.request.NAME} v{version} {denial.sent}"
                wrong.append(str((what, codes_of(answer), denial.codes)))
    return wrong


@pytest.mark.release
def test_kafkas_denials_match_our_tables(tmp_path: Path) -> None:
    """Kafka is asked again when the tables or the APIs that we serve have changed."""

    def ask() -> list[str]:
        # This authorizer lets everybody do everything, except clients with the id "denied".
        settings = {"authorizer.class.name": "DenyingAuthorizer"}
        with KafkaProcess(tmp_path, settings) as node, closing(Side(node)) as kafka:
            create_topics(node.address, [NewTopic(name, 1, 1) for name in "tu"])
            return denied_in_part(kafka) + denied_in_full(kafka)

    wrong = RECORDING.answer((sorted(served()), sorted(LISTED_ONLY)), ask)
    assert not wrong, "\n".join(wrong)
