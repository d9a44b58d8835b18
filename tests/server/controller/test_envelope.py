"""The controller's side of forwarding, and requests between nodes that make no sense."""

from random import Random

import pytest

from barnabas.security.operations import Operation
from barnabas.server.authorization.principal import Principal
from barnabas.server.controller.forwarding import encode_principal, refusal
from barnabas.server.handlers import DECODED
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.headers import parse_response_header, request_frame
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.envelope_request import EnvelopeRequest
from barnabas.wire.messages.envelope_response import EnvelopeResponse
from barnabas.wire.messages.metadata_request import MetadataRequest
from tests.fuzz.controller import between_nodes, between_nodes_seeds
from tests.server.calm import CONTROLLER_PORT, Session, calm
from tests.server.hostile.lengths import full_message
from tests.server.security.denials import codes_of

pytestmark = pytest.mark.simulated

ALICE = encode_principal(Principal("User", "alice"))
ADDRESS = bytes([10, 1, 2, 3])
CREATE = bytes(request_frame(CreateTopicsRequest([CreatableTopic("t", 1, 1)]), 7, 99, "app")[4:])


class OnlyAlice:
    def authorize(self, principal, host, operation, _kind, _name) -> bool:
        alice = (principal.name, host) == ("alice", "10.1.2.3")
        return alice or operation is Operation.CLUSTER_ACTION


def test_a_forwarded_request_is_authorized_as_the_original_client() -> None:
    async def scenario(s: Session) -> None:
        for principal, address, code in (
            (
                encode_principal(Principal("User", "bob")),
                ADDRESS,
                ErrorCode.TOPIC_AUTHORIZATION_FAILED,
            ),
            (ALICE, bytes(16), ErrorCode.TOPIC_AUTHORIZATION_FAILED),
            (ALICE, ADDRESS, ErrorCode.NONE),
        ):
            envelope = EnvelopeRequest(CREATE, principal, address)
            data = (await s.ask(envelope, EnvelopeResponse, port=CONTROLLER_PORT)).response_data
            correlation_id, start = parse_response_header(data, 19, 7)
            answer = codec.decode(CreateTopicsResponse, 7, data, start)
            assert (correlation_id, answer.topics[0].error_code) == (99, code)
            assert ("t" in s.broker.image.topics.by_name) == (not code)

    calm(scenario, authorizer=OnlyAlice())


def test_a_malformed_envelope_is_refused() -> None:
    nested = request_frame(EnvelopeRequest(CREATE, ALICE, ADDRESS), 0, 1, "")[4:]
    metadata = request_frame(MetadataRequest(None), 12, 1, "")[4:]
    cases = [
        (CREATE, None, ADDRESS, ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE),
        (CREATE, ALICE[:4], ADDRESS, ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE),
        (CREATE, ALICE, b"12345", ErrorCode.INVALID_REQUEST),
        (b"", ALICE, ADDRESS, ErrorCode.INVALID_REQUEST),
        (CREATE[:-9], ALICE, ADDRESS, ErrorCode.INVALID_REQUEST),
        (CREATE[:3] + b"\x63" + CREATE[4:], ALICE, ADDRESS, ErrorCode.UNSUPPORTED_VERSION),
        (nested, ALICE, ADDRESS, ErrorCode.INVALID_REQUEST),
        (metadata, ALICE, ADDRESS, ErrorCode.INVALID_REQUEST),
    ]

    async def scenario(s: Session) -> None:
        before = s.broker.image
        for *fields, code in cases:
            answer = await s.ask(EnvelopeRequest(*fields), EnvelopeResponse, port=CONTROLLER_PORT)
            assert (answer.error_code, answer.response_data) == (code, None), fields
        assert s.broker.image is before

    calm(scenario)


@pytest.mark.parametrize(
    "api", [API[key] for key in DECODED if API[key].forwarded], ids=lambda api: api.name
)
def test_every_forwarded_api_can_report_a_controller_timeout(api) -> None:
    for version in range(api.min_version, api.max_version + 1):
        made = refusal(
            full_message(api.request, version),
            version,
            KafkaError(ErrorCode.REQUEST_TIMED_OUT, "x"),
        )
        answer = codec.decode(api.response, version, codec.encode(made, version))
        assert ErrorCode.REQUEST_TIMED_OUT in codes_of(answer)


@pytest.mark.slow
def test_arbitrary_requests_between_nodes_do_no_harm(seed: int) -> None:
    random = Random(seed)
    for data in (*between_nodes_seeds(), *(random.randbytes(64) for _ in range(10))):
        assert between_nodes(data) is None
