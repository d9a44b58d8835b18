"""Encodes the messages of the group protocol `connect`, in Kafka's format.

A worker sends its metadata in JoinGroup, and the leader returns an `Assignment` to each worker
through SyncGroup. `group` explains how the workers use them. The layouts, of version 2, are:

    metadata:    version, REST URL, config offset, the worker's current assignment
    assignment:  version, error, leader id, leader URL, config offset, assigned, revoked, delay

`assigned` and `revoked` list connector names, each with task numbers. The number -1 stands for the
connector itself.
"""

import struct
from collections.abc import Set
from typing import Any, Final, NamedTuple

from barnabas.connect.runtime.config_store import Work

PROTOCOL_TYPE: Final = "connect"
PROTOCOL: Final = "sessioned"
VERSION: Final = 2


class Assignment(NamedTuple):
    """The leader's instructions to one member.

    `assigned` and `revoked` are the connectors and tasks to start and to stop. `config_offset` is
    how far the leader had read the config topic. If `delay_ms` is not 0, the member rejoins after
    that time. When a member sends an assignment in its metadata, `assigned` is all the work that it
    holds.
    """

    leader: str = ""
    leader_url: str = ""
    config_offset: int = -1
    assigned: Set[Work] = frozenset()
    revoked: Set[Work] = frozenset()
    delay_ms: int = 0
    error: int = 0


def _string(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">h", len(data)) + data


def _work(work: Set[Work]) -> bytes:
    tasks: dict[str, list[int]] = {}
    for connector, task in sorted(work):
        tasks.setdefault(connector, []).append(task)
    parts = (_string(c) + struct.pack(f">i{len(t)}i", len(t), *t) for c, t in tasks.items())
    return struct.pack(">i", len(tasks)) + b"".join(parts)


def encode_assignment(it: Assignment) -> bytes:
    """Encode an assignment for SyncGroup."""
    head = struct.pack(">hh", VERSION, it.error) + _string(it.leader) + _string(it.leader_url)
    work = _work(it.assigned) + _work(it.revoked)
    return head + struct.pack(">q", it.config_offset) + work + struct.pack(">i", it.delay_ms)


def encode_member(url: str, config_offset: int, held: Assignment) -> bytes:
    """Encode a worker's metadata for JoinGroup."""
    data = encode_assignment(held)
    sizes = struct.pack(">qi", config_offset, len(data))
    return struct.pack(">h", VERSION) + _string(url) + sizes + data


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    def take(self, layout: str) -> Any:
        (value,) = struct.unpack_from(f">{layout}", self._data, self._at)
        self._at += struct.calcsize(f">{layout}")
        return value

    def string(self) -> str:
        return str(self.take(f"{max(self.take('h'), 0)}s").decode())

    def work(self) -> set[Work]:
        found = set()
        for _ in range(self.take("i")):
            connector = self.string()
            found |= {Work(connector, self.take("i")) for _ in range(self.take("i"))}
        return found


def decode_assignment(data: bytes) -> Assignment:
    """The reverse of `encode_assignment`. Raises `struct.error`."""
    if not data:
        return Assignment()
    reader = _Reader(data)
    _, error = reader.take("h"), reader.take("h")
    head = reader.string(), reader.string(), reader.take("q")
    return Assignment(*head, reader.work(), reader.work(), reader.take("i"), error)


def decode_member(data: bytes) -> tuple[str, Set[Work]]:
    """Decode a member's metadata into its URL and the work that it holds. Raises `struct.error`."""
    reader = _Reader(data)
    _, url, _ = reader.take("h"), reader.string(), reader.take("q")
    return url, decode_assignment(reader.take(f"{max(reader.take('i'), 0)}s")).assigned
