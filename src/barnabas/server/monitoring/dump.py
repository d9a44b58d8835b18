"""Describes the current state of a node, for a state dump.

The dump has a bounded size and never waits. It also works while the node starts or stops.
"""

from collections.abc import Iterator
from heapq import nlargest
from typing import TYPE_CHECKING, Final

from barnabas.ports import Executor
from barnabas.server.network.listener import ListenerContext

if TYPE_CHECKING:
    from barnabas.server.log.manager import LogManager
    from barnabas.server.node import Node

#: The most connections per listener, and the most logs, that the dump lists individually.
CONNECTIONS_MAX: Final = 50
LOGS_MAX: Final = 50

Line = tuple[str, dict[str, object]]


def describe(node: Node, executor: Executor) -> Iterator[Line]:
    """Yield the lines of the dump, each as a title and its fields.

    They cover the stage of the node's life cycle, the executor's unfinished jobs, the metadata log,
    each listener with its busiest connections, and the logs with the most unsynced records.
    """
    yield (
        "node",
        {
            "stage": node.stage.name.lower(),
            "loop_idle": round(node.watch.idle, 3),
            "executor_jobs": executor.unfinished,
        },
    )
    if node.metadata is not None:
        metadata = node.metadata
        yield (
            "metadata log",
            {
                "leader": metadata.leader_id,
                "epoch": metadata.leader_epoch,
                "end_offset": metadata.end_offset,
                "high_watermark": metadata.high_watermark,
            },
        )
    if node.serves:
        memory = node.broker.memory
        yield "memory of connections", {"frames": memory.all_used, "unsent": memory.all_unsent}
        yield "fetch sessions", {"count": len(node.broker.sessions)}
    for listener in node.listeners:
        yield from _listener(listener)
    if node.manager is not None:
        yield from _logs(node.manager)


def _listener(listener: ListenerContext) -> Iterator[Line]:
    yield (
        "listener",
        {
            "listener": listener.name,
            "connections": len(listener.connections),
            "accepted": listener.accepted,
        },
    )
    busiest = nlargest(
        CONNECTIONS_MAX,
        listener.connections,
        key=lambda each: (len(each.pending), len(each.backlog), each.active_tick),
    )
    for connection in busiest:
        yield (
            "connection",
            {
                "client": "{}:{}".format(*connection.peer[:2]),
                "client_id": connection.client_id,
                "waiting": [request.api_key for request in list(connection.pending)[:20]],
                "queued": len(connection.backlog),
            },
        )


def _logs(manager: LogManager) -> Iterator[Line]:
    yield (
        "logs",
        {
            "open": len(manager.logs),
            "on_disk": len(manager.homes),
            "open_files": len(manager.pool),
            "to_recover": len(manager.unrecovered()),
            "writer_idle": manager.writer.idle,
        },
    )
    for home in manager.directories:
        yield "log directory", {"path": home.path, "offline": str(home.offline or "")}
    unsynced = [log for log in manager.logs.values() if log.end_offset > log.durable_offset]
    behind = nlargest(LOGS_MAX, unsynced, key=lambda log: log.end_offset - log.durable_offset)
    for log in behind:
        yield (
            "unsynced log",
            {
                "topic": log.topic,
                "partition": log.partition,
                "end_offset": log.end_offset,
                "written_offset": log.written_offset,
                "durable_offset": log.durable_offset,
            },
        )
