"""A record has its own headers' bytes, even if they compare equal to those of the record before."""

import asyncio
from array import array
from collections.abc import Callable
from itertools import islice
from typing import Any

from barnabas import Producer, sync
from barnabas.testing import Broker


def send_each(send: Callable[..., object]) -> list[bytes]:
    """Returns the header's bytes at the time of each call."""
    wide, buffer = memoryview(array("i", [1])), bytearray(b"a")
    pair = ["h", b"c"]
    with_buffer, with_pair = (("h", buffer),), (pair,)
    for headers in ((("h", b"\1"),), (("h", wide),), with_buffer):
        send("t", b"", headers=headers)
    buffer[:] = b"b"
    send("t", b"", headers=with_buffer)
    send("t", b"", headers=with_pair)
    pair[1] = b"d"
    send("t", b"", headers=with_pair)
    return [b"\1", bytes(wide), b"a", b"b", b"c", b"d"]


def test_equal_or_changed_headers_keep_their_own_bytes() -> None:
    async def with_asyncio(address: str) -> list[bytes]:
        async with Producer(bootstrap_servers=address) as producer:
            return send_each(producer.send)

    with Broker() as broker:
        broker.create_topic("t")
        address = broker.bootstrap_servers
        sent = asyncio.run(with_asyncio(address))
        with sync.Producer(bootstrap_servers=address) as producer:
            sent += send_each(producer.send)
            equal: list[Any] = [b"\1", memoryview(array("i", [1]))]
            producer.send_many("t", [b"", b""], headers=[(("h", each),) for each in equal])
            sent += map(bytes, equal)
        with sync.Consumer(bootstrap_servers=address, auto_offset_reset="earliest") as consumer:
            consumer.assign([("t", 0)])
            assert [event.headers[0][1] for event in islice(consumer, len(sent))] == sent
