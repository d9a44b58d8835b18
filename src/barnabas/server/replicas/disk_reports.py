"""A broker's part in balancing: it measures its disks, and moves replicas between them."""

from typing import TYPE_CHECKING, Final

from barnabas.placement.defaults import is_compared
from barnabas.placement.disks import HIGH, Disk, largest_sizes, overflow_of, plan_disks
from barnabas.server.config import definitions, own
from barnabas.server.config.values import to_text
from barnabas.server.log.sizes import known_size
from barnabas.server.log.usage import deleted_bytes, measure
from barnabas.server.metadata.balancer.ledger import running_moves
from barnabas.server.metadata.balancer.reports import Report, ReportRequest
from barnabas.server.metadata.balancer.survey import Policy
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.manager import LogManager
    from barnabas.server.replicas.directory_moves import DirectoryMoves

log = get_logger("barnabas.server")

_COMPARED: Final = tuple(filter(is_compared, (*definitions.BROKER, *own.BROKER)))


async def report(node: NodeContext, logs: LogManager, moves: DirectoryMoves, asked: bytes) -> bytes:
    """Respond to an encoded `ReportRequest`, and relieve a full disk if it allows. Raises `OSError`.

    One replica moves at a time, and only while no user moves any.
    """
    request = ReportRequest.decode(asked)
    disks = [await _disk(node, logs, home, request.all_sizes) for home in logs.live]
    overflow = []
    is_full = any(each.used > HIGH * each.total for each in disks)
    if is_full and len(disks) > 1 and request.may_move and not moves.moves:
        disks = [await _disk(node, logs, home, True) for home in logs.live]
        policy = Policy.of(node.config, node.image)
        fixed = {key for each in disks for key in each.sizes if policy.excludes(key[0])}
        planned = plan_disks(disks, fixed=fixed.union(running_moves(node.image)))
        if not planned:
            overflow = overflow_of(disks, fixed)
        elif not policy.off and not moves.moves:
            key, path = next(iter(planned.items()))
            log.info("the balancer moves %s-%d to %s: its disk is filling up", *key, path)
            await moves.request(key, path, automatic=True)
    local = "".join(
        f"a disk of broker {node.node_id} is filling up: {topic}-{index} moves to {move.target.path}"
        for (topic, index), move in moves.moves.items()
        if move.automatic
    )
    topics = node.image.topics.by_name
    sizes = {
        (topics[t].id, n): size for (t, n), size in largest_sizes(disks).items() if t in topics
    }
    defaults = {name: to_text(node.config.value(name)) for name in _COMPARED}
    return Report(request, disks, sizes, defaults, local, overflow=overflow).encode()


def cancel_unwanted(node: NodeContext, moves: DirectoryMoves) -> None:
    """Cancel the balancer's move between disks, if the configs no longer allow it."""
    policy = Policy.of(node.config, node.image)
    moves.cancel_automatic(lambda topic: bool(policy.off) or policy.excludes(topic))


async def _disk(node: NodeContext, logs: LogManager, home: LogDirectory, all_sizes: bool) -> Disk:
    """Measure a directory. Only the sizes of logs that are not open are read from the disk."""
    sizes, closed = {}, {}
    async for key in node.slices.each(
        [*(home.partitions if all_sizes else running_moves(node.image))]
    ):
        if key in home.partitions:
            opened = logs.logs.get(key)
            size = known_size(opened) if opened is not None and opened.access.serves else None
            if size is None:
                closed[key] = home.partitions[key]
            else:
                sizes[key] = size
    usage, deleted = await node.executor.run(
        lambda: (measure(home.disk, home.path, closed), deleted_bytes(home.disk, home.path))
    )
    used = max(0, usage.total - usage.usable - deleted)
    cordoned = home.path in logs.cordoned
    return Disk(home.path, usage.total, used, cordoned, sizes | usage.sizes, deleted)
