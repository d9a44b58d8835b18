"""Collects a broker's current problems for `barnabas doctor`. It works even while a disk hangs."""

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Final

from barnabas.client.node_status import Condition, NodeStatus, Trouble
from barnabas.server.log.names import STRAY_DIR
from barnabas.server.log.usage import marked_sizes
from barnabas.wording import duration

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

#: The most conditions that are reported from each of the sources in `status_of`.
MAX_CONDITIONS: Final = 1_000
LISTING_S: Final = 1.0
#: A disk or a follower is reported if writes have queued for it in this share of the recent time.
HELD_SHARE: Final = 0.4


async def status_of(broker: Broker) -> NodeStatus:
    """Collect the broker's current status."""
    sources = (
        broker.connector.failures.conditions(),
        _metadata(broker),
        _copy(broker),
        _tiering_off(broker) if broker.tiers is None else await broker.tiers.conditions(),
        _disks(broker),
        _damage(broker),
        _clock(broker),
        _fetchers(broker),
        _holding_back(broker),
        () if broker.used_events is None else broker.used_events.conditions(),
        await _strays(broker),
    )
    return NodeStatus(
        broker.node_id,
        broker.metadata.controller.node_id if broker.controller.reachable else -1,
        tuple(each for source in sources for each in islice(source, MAX_CONDITIONS)),
    )


def _metadata(broker: Broker) -> Iterator[Condition]:
    zookeeper = broker.config.zookeeper
    if zookeeper is not None and broker.metadata.state == "disconnected":
        yield Condition(Trouble.NO_ZOOKEEPER, str(zookeeper.servers), "")


def _copy(broker: Broker) -> Iterator[Condition]:
    if broker.owned().copy_id:
        yield Condition(Trouble.COPY, broker.config.metadata_log_dir, "")
    for name, gaps in broker.replication.healer.not_in_copy.items():
        ranges = ", ".join(f"{each.start} to {each.end - 1}" for each in gaps[:5])
        yield Condition(Trouble.GIVEN_UP, name, f"{name} lacks offsets {ranges}")


def _tiering_off(broker: Broker) -> Iterator[Condition]:
    for hosted in broker.partitions:
        if hosted.log.tiered_start >= 0 or hosted.log.config.remote_storage:
            yield Condition(Trouble.REMOTE_OFF, f"{hosted.topic}-{hosted.index}", "")


def _disks(broker: Broker) -> Iterator[Condition]:
    if stalled_ms := broker.replication.handover.stalled_ms:
        paths = " or ".join(home.path for home in broker.log_directories)
        yield Condition(Trouble.DISK_STALLED, paths, f"a write has hung for {duration(stalled_ms)}")
    shortages = {each.resource: str(each.error) for each in broker.shortages.current}
    for home in broker.log_directories:
        if home.offline is None and home.volume.lacks:
            shortages.setdefault(home.volume.lacks, f"in {home.path}")
    yield from (Condition(Trouble.EXHAUSTED, *each) for each in shortages.items())
    for home in broker.log_directories:
        volume = home.volume
        if home.offline is None and volume.full and not volume.lacks:
            parts = broker.config.broker_count
            left, reserve = max(volume.usable, 0) * parts >> 20, volume.reserve * parts >> 20
            detail = f"{left} MiB are left, and the reserve is {reserve} MiB"
            yield Condition(Trouble.DISK_FULL, home.path, detail)


async def _strays(broker: Broker) -> list[Condition]:
    """Find the partition folders that were renamed to `*-stray` and are no longer served.

    They are listed from the disk each time, because the operator may delete them at any time.
    """
    if broker.replication.handover.stalled_ms:
        return []
    homes = [home for home in broker.log_directories if home.offline is None]
    try:
        async with asyncio.timeout(LISTING_S):
            listed = await broker.executor.run(
                lambda: [marked_sizes(home.disk, home.path, STRAY_DIR) for home in homes]
            )
    except OSError:  # includes TimeoutError
        return []
    return [
        Condition(Trouble.STRAY, name.rpartition(".")[0], f"{home.path}/{name}", nbytes)
        for home, sizes in zip(homes, listed, strict=True)
        for name, nbytes in sizes.items()
    ]


def _damage(broker: Broker) -> Iterator[Condition]:
    for each in broker.partitions.replicas.with_folders():
        if each.emptied_below:
            detail = f"it begins at offset {each.emptied_below}"
            yield Condition(Trouble.EMPTIED, "{}-{}".format(*each.key), detail)
    for log, case in broker.replication.healer.cases.items():
        details = [str(each) for each in log.integrity.damage[:1]]
        if case.awaited:
            details.append(f"it waits for broker {', '.join(map(str, case.awaited))}")
        kind = Trouble.NO_COPY if case.no_copy else Trouble.DAMAGED
        yield Condition(
            kind, f"{log.topic}-{log.partition}", "; ".join(details) or "being repaired"
        )


def _clock(broker: Broker) -> Iterator[Condition]:
    clock = broker.checked_clock
    if clock.compared and (held_ms := clock.held_back_ms()):
        detail = f"its clock is {duration(held_ms)} ahead of the time that it trusts"
        yield Condition(Trouble.CLOCK, "", detail)


def _fetchers(broker: Broker) -> Iterator[Condition]:
    if followers := broker.replication.handover.unreachable_for:
        yield Condition(Trouble.NOT_REACHED, f"broker {', '.join(map(str, followers))}", "")
    for leader, fetcher in broker.replication.fetchers.items():
        for followed in fetcher.partitions.values():
            name = f"{followed.hosted.topic}-{followed.hosted.index}"
            if followed.refuses:
                detail = f"broker {leader} lacks {followed.refuses} offsets"
                yield Condition(Trouble.DIVERGED, name, detail)
            elif followed.failure is not None:
                detail = f"from broker {leader}: {followed.failure}"
                yield Condition(Trouble.CANNOT_REPLICATE, name, detail)


def _holding_back(broker: Broker) -> Iterator[Condition]:
    replication, now_ms = broker.replication, broker.context.clock.monotonic_ms()
    degraded = [str(each) for each in replication.degraded.slow_ms]
    for name in degraded:
        yield Condition(Trouble.DEGRADED_FOLLOWER, f"broker {name}", "it alone held producers back")
    for cause, name, held in replication.pacing.causes():
        if (share := held.share(now_ms)) >= HELD_SHARE and name not in degraded:
            detail = f"writes have queued in {100 * share:.0f} % of the last seconds"
            if cause == "disk":
                yield Condition(Trouble.SLOW_DISK, name, detail)
            else:
                yield Condition(Trouble.SLOW_FOLLOWER, f"broker {name}", detail)
