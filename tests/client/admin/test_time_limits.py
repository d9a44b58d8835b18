"""`timeout_ms` means the same in every call of `Admin`. The time is the simulator's."""

import asyncio
import inspect
from annotationlib import Format

import pytest

from barnabas import Admin
from barnabas import admin as types
from barnabas.client.admin.calls import Attempt
from barnabas.client.errors import CannotConnect, ClientError, RequestTimedOut
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.client.admin.two_nodes import play

pytestmark = pytest.mark.simulated

DEFAULT_MS = 10_000
"""The `default.api.timeout.ms` of `play`."""
PARTITION, TOPIC = ("t", 0), types.ConfigResource(types.ResourceType.TOPIC, "t")
REPLICA = types.Replica("t", 0, 1)
ARGUMENTS = {
    "int": 1,
    "str": "t",
    "bytes": bytes(16),
    "acls": [types.AclBinding(types.AclResourceType.TOPIC, "t", "User:a", types.Operation.READ)],
    "alterations": [types.QuotaAlteration({"user": "a"}, {"producer_byte_rate": 1})],
    "changes": {TOPIC: [types.ConfigChange("a", types.AlterOp.SET, "b")]},
    "counts": {"t": 3},
    "election": types.ElectionType.PREFERRED,
    "endpoints": [("CONTROLLER", "a", 1)],
    "filters": [types.AclBindingFilter()],
    "offsets": {PARTITION: 0},
    "partition": PARTITION,
    "partitions": [PARTITION],
    "passwords": {"a": None},
    "paths": {REPLICA: "/a"},
    "replicas": [REPLICA],
    "resources": [TOPIC],
    "targets": {PARTITION: [1]},
    "updates": {"a": types.FeatureUpdate(1)},
    "wanted": {PARTITION: -1},
    "Iterable[NewTopic]": [types.NewTopic("t")],
}
"""By a parameter's name or annotation. Any other parameter takes a list of names."""
SIGNATURES = {
    n: inspect.signature(f, annotation_format=Format.STRING)
    for n, f in inspect.getmembers(Admin, inspect.isfunction)
}
CALLS = {n: s for n, s in SIGNATURES.items() if "timeout_ms" in s.parameters and n[0] != "_"}


async def failure_of(admin, name, timeout_ms):
    """Return how long the call took to fail, and its error for the first item."""
    needed = [each for each in CALLS[name].parameters.values() if each.default is inspect._empty]
    given = {p.name: ARGUMENTS.get(p.name, ARGUMENTS.get(p.annotation, ["t"])) for p in needed[1:]}
    given |= {"if_not_exists": True} if name == "create_topics" else {}
    clock = admin._calls().cluster.ports.clock
    began_ms = clock.monotonic_ms()
    with pytest.raises((types.AdminError, ClientError, KafkaError)) as raised:
        await getattr(admin, name)(**given, timeout_ms=timeout_ms)
    error, *_ = getattr(raised.value, "failures", {0: raised.value}).values()
    return clock.monotonic_ms() - began_ms, error


@pytest.mark.parametrize("timeout_ms", [None, 2_000, 25_000])
def test_every_call_tries_until_the_limit_and_then_says_why_it_failed(timeout_ms):
    nodes, limit_ms = [], timeout_ms or DEFAULT_MS

    async def work(admin, _truth):
        for node in nodes:
            node.stop()
        for name in CALLS:
            await asyncio.sleep(2)  # for the address's backoff to end
            took_ms, error = await failure_of(admin, name, timeout_ms)
            # A call gives up early if the pause before its next attempt would pass the limit.
            assert limit_ms - 1_200 <= took_ms <= limit_ms + 1, name
            assert isinstance(error, CannotConnect), (name, error)

    play(work, prepare=nodes.extend)


def test_every_call_that_gets_no_answer_names_its_limit():
    async def work(admin, truth):
        truth.mute = True
        for name in CALLS:
            took_ms, error = await failure_of(admin, name, 50)
            assert (took_ms, type(error)) == (pytest.approx(50, abs=1), RequestTimedOut), name
            assert str(error) == "no answer within 0.05 s", name

    play(work)


@pytest.mark.parametrize("code", ["GROUP_ID_NOT_FOUND", "TOPIC_AUTHORIZATION_FAILED"])
def test_the_steps_of_a_call_share_its_limit(monkeypatch, code):
    async def slow(*_, **__):
        await asyncio.sleep(0.8)
        raise KafkaError(ErrorCode[code])

    async def work(admin, _truth):
        for name in CALLS:
            assert (await failure_of(admin, name, 1_000))[0] <= 1_001, name

    monkeypatch.setattr(Attempt, "ask", slow)
    play(work)
