"""Well-formed requests between nodes with arbitrary contents, sent to an active controller."""

import logging
from collections.abc import Iterator
from random import Random

from barnabas.server.authorization.principal import ANONYMOUS
from barnabas.server.controller.forwarding import encode_principal
from barnabas.server.handlers import DECODED
from barnabas.server.metadata.features import supported_features
from barnabas.wire.apis import API, keys
from barnabas.wire.headers import request_frame
from barnabas.wire.message import Message
from barnabas.wire.messages import broker_registration_request as registration
from tests.fuzz.targets import Target
from tests.server.calm import CONTROLLER_PORT, Session, calm
from tests.wire.samples import random_message

APIS = sorted(
    keys(
        "AllocateProducerIds",
        "AlterPartition",
        "AssignReplicasToDirs",
        "BrokerHeartbeat",
        "BrokerRegistration",
        "ControllerRegistration",
        "Envelope",
    )
)
INSIDE = sorted(
    keys("CreateTopics", "CreatePartitions", "ElectLeaders", "DescribeQuorum") & {*DECODED}
)
OTHER = 2
"""The id of the broker that sends them."""


class _Errors(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(self.format(record))


def between_nodes(data: bytes) -> None:
    """Each is answered, no error is logged, and the node starts again on what it has written."""
    errors, logger = _Errors(), logging.getLogger("barnabas")
    level = logger.level

    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"kept"))
        epoch = (await _send(s, _registration(s, Random(0)), 4)).broker_epoch
        for at in range(0, min(len(data), 64) - 3, 4):
            random = Random(data[at : at + 4])
            api = API[APIS[data[at] % len(APIS)]]
            version = random.randint(api.min_version, api.max_version)
            request = random_message(random, api.request, version)
            await _send(s, _plausible(s, request, epoch, random), version)
        await s.restart()
        assert await s.values("t") == [b"kept"]

    logger.addHandler(errors)
    logger.setLevel(logging.ERROR)
    try:
        calm(scenario, {"controlled.shutdown.enable": "false"})
    finally:
        logger.removeHandler(errors)
        logger.setLevel(level)
    assert not errors.lines, "\n".join(errors.lines)


async def _send(s: Session, request: Message, version: int) -> Message:
    return await s.ask(request, API[request.API_KEY].response, version, port=CONTROLLER_PORT)


def _registration(s: Session, random: Random) -> Message:
    features = [registration.Feature(n, r.min, r.max) for n, r in supported_features().items()]
    return registration.BrokerRegistrationRequest(
        OTHER, s.broker.cluster_id, random.randbytes(16), [], features, None, False, [b"d" * 16]
    )


def _plausible(s: Session, request: Message, epoch: int, random: Random) -> Message:
    """Let it pass the first checks, which arbitrary ids never would."""
    if request.NAME == "EnvelopeRequest":
        api = API[random.choice(INSIDE)]
        inner = random_message(random, api.request, api.max_version)
        request.request_data = request_frame(inner, api.max_version, 1, "")[4:]
        request.request_principal = encode_principal(ANONYMOUS)
        request.client_host_address = bytes(4)
    elif request.NAME == "BrokerRegistrationRequest":
        good = _registration(s, random)
        request.cluster_id, request.features = good.cluster_id, good.features
    elif hasattr(request, "broker_epoch"):
        request.broker_id, request.broker_epoch = OTHER, epoch
    for holder in (request, *getattr(request, "directories", ())):
        for topic in getattr(holder, "topics", ()):
            topic.topic_id = s.ids["t"]
            for partition in topic.partitions:
                partition.partition_index %= 2
    return request


def between_nodes_seeds() -> Iterator[bytes]:
    """Each API a few times."""
    for variant in range(2):
        yield b"".join(
            bytes([which, n, variant, 0]) for which in range(len(APIS)) for n in range(2)
        )


TARGETS = {"between nodes": Target(between_nodes, between_nodes_seeds)}
