"""Groups with members of both protocols."""

from collections.abc import Mapping
from typing import Any

from barnabas.server.coordinators.groups.consumer.embedded import read_assignment
from barnabas.wire.codec import writer
from barnabas.wire.messages.consumer_protocol_assignment import (
    ConsumerProtocolAssignment,
)
from barnabas.wire.messages.consumer_protocol_assignment import (
    TopicPartition as Assigned,
)
from barnabas.wire.messages.consumer_protocol_subscription import (
    ConsumerProtocolSubscription,
    TopicPartition,
)
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness
from tests.server.coordinators.groups.harness import FakeTicket


def subscription(
    topics: list[str], owned: Mapping[str, list[int]] | None = None, version: int = 3
) -> bytes:
    parts = [TopicPartition(name, numbers) for name, numbers in (owned or {}).items()]
    out = bytearray(version.to_bytes(2, "big"))
    message = ConsumerProtocolSubscription(topics, None, parts)
    writer(ConsumerProtocolSubscription, version)(message, out)
    return bytes(out)


def assignment(parts: Mapping[str, list[int]], user_data: bytes | None = None) -> bytes:
    out = bytearray((3).to_bytes(2, "big"))
    named = [Assigned(name, numbers) for name, numbers in parts.items()]
    writer(ConsumerProtocolAssignment, 3)(ConsumerProtocolAssignment(named, user_data), out)
    return bytes(out)


class MigrationHarness(ConsumerHarness):
    """A classic group of two members, `owner` of all partitions of topic t, and `idle`."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.owner = self.idle = ""

    def classic(
        self, given: bytes | None = None, metadata: bytes | None = None, **options: Any
    ) -> None:
        meta = metadata if metadata is not None else subscription(["t"])
        self.meta = {"range": meta}
        first, waiting = self.new_member(protocols=self.meta, **options)
        self.advance(0)
        second, other = self.new_member(protocols=self.meta, **options)
        generation = self.join(first, protocols=self.meta, **options).response.generation_id
        assert waiting.done
        assert other.response.generation_id == generation
        everything = assignment({"t": list(range(6))}) if given is None else given
        rest = self.sync(second, generation, **options)
        self.sync(first, generation, {first: everything, second: b""}, **options)
        assert rest.done
        self.owner, self.idle = first, second
        self.generation = generation

    def rejoin(self, member: str, owned: Mapping[str, list[int]]) -> Any:
        return self.join(member, protocols={"range": subscription(["t"], owned)}).response

    def assigned(self, ticket: FakeTicket) -> dict[str, list[int]]:
        found = read_assignment(bytes(ticket.response.assignment))
        return {each.topic: list(each.partitions) for each in found.assigned_partitions}


def mixed(**options: Any) -> MigrationHarness:
    harness = MigrationHarness(**options)
    harness.classic()
    harness.note("new", harness.start("new"))
    harness.rejoin(harness.owner, {"t": list(range(6))})
    for member, owned in ((harness.owner, {"t": [0, 1]}), (harness.idle, {})):
        harness.sync(member, harness.rejoin(member, owned).generation_id)
    harness.live("new")
    assert len(harness.held("new")) == 2
    return harness
