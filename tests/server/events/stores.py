"""Raw Events requests to simulated nodes, and a model of what a store must hold."""

from collections.abc import Mapping, Sequence
from zlib import crc32

from barnabas.records.record import decode_columns
from barnabas.server.log.names import KEY_RUN
from barnabas.wire.errors import ErrorCode
from barnabas.wire.events import (
    CONFIG,
    KEEP,
    VERSION_HEADER,
    Append,
    AppendResult,
    Change,
    EventsRequest,
    EventsResponse,
    NewEvent,
    Read,
)
from barnabas.wire.messages import incremental_alter_configs_request as altering
from barnabas.wire.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from tests.server.calm import Session
from tests.sim.node_host import DATA

STORE = KEEP | {CONFIG: "1"}
TOPIC, BROKER = 2, 4


def change(key: bytes, expected: int, *values: bytes) -> Change:
    return Change(key, expected, [NewEvent(value) for value in values])


def append(key: bytes, expected: int, *values: bytes, id: bytes = b"") -> Append:
    """Without an `id`, one is made of the other arguments."""
    return Append(
        id or b"%d.%x" % (expected, crc32(b",".join(values))), [change(key, expected, *values)]
    )


async def create(
    s: Session,
    configs: Mapping[str, str] = STORE,
    *,
    name: str = "t",
    partitions: int = 1,
    factor: int = 1,
    on: Sequence[int] = (),
):
    """Ask for a topic, with one partition `on` these brokers if they are given."""
    made = [CreatableTopicConfig(*each) for each in configs.items()]
    topic = CreatableTopic(name, partitions, factor, [], made)
    if on:
        topic = CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, list(on))], made)
    (result,) = (await s.ask(CreateTopicsRequest([topic], 5000), CreateTopicsResponse)).topics
    if not result.error_code:
        s.ids[name] = result.topic_id
    return result


async def alter(s: Session, configs: Mapping[str, str | None], name: str = "t", kind: int = TOPIC):
    """Set configs, or delete those that are None."""
    changes = [altering.AlterableConfig(k, int(v is None), v) for k, v in configs.items()]
    request = altering.IncrementalAlterConfigsRequest(
        [altering.AlterConfigsResource(kind, name, changes)]
    )
    return (await s.ask(request, IncrementalAlterConfigsResponse)).responses[0]


async def ask(
    s: Session,
    *operations: Append | Read,
    partition: int = 0,
    timeout_ms: int = 5000,
    version: int = 1,
) -> EventsResponse:
    """Send one request for the topic "t"."""
    appends = [each for each in operations if isinstance(each, Append)]
    reads = [each for each in operations if isinstance(each, Read)]
    request = EventsRequest(s.ids["t"], partition, timeout_ms, appends, reads)
    return await s.ask(request, EventsResponse, version)


async def served(s: Session, *operations: Append | Read) -> EventsResponse:
    """Like `ask`, again while the error is one that passes."""
    for _ in range(100):
        response = await ask(s, *operations)
        if not ErrorCode(response.error_code).retriable:
            break
        await s.sleep(100)
    assert not response.error_code, (response.error_code, response.error_message)
    return response


async def put(s: Session, key: bytes, expected: int, *values: bytes) -> AppendResult:
    return (await served(s, append(key, expected, *values))).appends[0]


async def get(s: Session, key: bytes, first: int = 1, count: int = 1000) -> list[bytes]:
    """The values of one read, each of which must have the key and the next version."""
    (result,) = (await served(s, Read(key, first, count))).reads
    assert not result.error_code, result.error_message
    _, _, keys, values, headers = decode_columns(result.records, len(result.offsets))
    start = first if first > 0 else max(result.version + 1 + first, 1)
    found = [(k, int(dict(h)[VERSION_HEADER])) for k, h in zip(keys, headers, strict=True)]
    assert found == [(key, start + at) for at in range(len(values))]
    return values


class Model:
    """The values of each key, as the acknowledged appends define them."""

    def __init__(self) -> None:
        self.values: dict[bytes, list[bytes]] = {}

    async def fill(self, s: Session, count: int, keys: int = 40, at_once: int = 20) -> None:
        """Append `count` events to keys that the world's seed picks."""
        for done in range(0, count, at_once):
            appends = []
            for _ in range(min(at_once, count - done)):
                key = b"key-%d" % s.host.ports.random.below(keys)
                held = self.values.setdefault(key, [])
                held.append(b"%s@%d" % (key, len(held) + 1))
                appends.append(append(key, len(held) - 1, held[-1]))
            response = await served(s, *appends)
            assert all(result.offset >= 0 for result in response.appends), response

    async def check(self, s: Session) -> None:
        """Every key has its values, and refuses an append that expects one fewer, and knows its ids."""
        for key, values in self.values.items():
            assert await get(s, key) == values
            assert (await put(s, key, len(values) - 1, b"loser")).versions == [len(values)]
            repeat = append(key, 0, values[0])
            repeat.changes[0].expected = len(values)
            (result,) = (await served(s, repeat)).appends
            assert (result.offset, result.versions, result.differs) == (-1, [1], False)


def run_files(disk, folder: str = f"{DATA}/t-0") -> list[str]:
    """The paths of an index's files, the one with the oldest events first."""
    names = [name for name in disk.list_dir(folder) if name.startswith(KEY_RUN)]
    return [f"{folder}/{name}" for name in sorted(names, key=lambda n: int(n.split("-")[2]))]


def indexed(s: Session):
    """The node's own `EventPartition`."""
    return s.broker.used_events.partitions[s.hosted("t")]
