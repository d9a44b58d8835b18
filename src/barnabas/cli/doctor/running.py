"""Looks at a running cluster for the doctor, through the protocol alone; judges what it sees."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from barnabas.cli.cluster_state import (
    all_topics,
    is_silent,
    lag,
    partition_state,
    quorum_or_reason,
    some,
    with_fenced,
)
from barnabas.cli.doctor.findings import Finding, error, note, ok, warning
from barnabas.cli.doctor.security import look_at_security
from barnabas.cli.options import format_address
from barnabas.client.admin.api import Admin
from barnabas.client.admin.cluster import BrokerDescription, QuorumDescription
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ConfigSource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.storage import LogDirDescription
from barnabas.client.admin.topic_pages import TopicDescription
from barnabas.client.cluster import Cluster
from barnabas.host.preflight import reach
from barnabas.server.storage.disk_space import low_mark

_GIB = 1 << 30
QUORUM_LAG = 1_000


class Seen(NamedTuple):
    """What a cluster says of itself; `unreachable`: address told to clients, and why not."""

    cluster_id: str
    controller: int
    brokers: Sequence[BrokerDescription]
    unreachable: dict[str, str]
    topics: Sequence[TopicDescription]
    directories: Sequence[LogDirDescription]
    configs: dict[int, Sequence[ConfigEntry]]
    refused: Sequence[str]
    """What could not be asked."""
    reached: str
    """The address at which it answered."""
    fenced: Sequence[BrokerDescription] = ()
    quorum: QuorumDescription | str | None = None
    security: Sequence[Finding] = ()


async def look_at_cluster(cluster: Cluster) -> Seen:
    """Ask for everything. Raises `ClientError`."""
    admin = Admin.over(cluster)
    seed = await cluster.any_connection()
    described = await admin.describe_cluster()
    refused: list[str] = []
    unreachable: dict[str, str] = {}
    for broker in described.brokers:
        problem = await asyncio.to_thread(reach, broker.host, broker.port)
        if problem:
            unreachable[format_address(broker.host, broker.port)] = problem
    configs: dict[int, Sequence[ConfigEntry]] = {}
    directories: Sequence[LogDirDescription] = ()
    if not unreachable:
        try:
            for broker in described.brokers:
                own = ConfigResource(ResourceType.BROKER, str(broker.id))
                found = await admin.describe_configs([own], include_synonyms=True)
                configs[broker.id] = list(found[own].values())
        except AdminError as failure:
            refused.append(f"configs: {failure}")
        try:
            described_dirs = await admin.describe_log_dirs()
            directories = [each for some in described_dirs.values() for each in some]
        except AdminError as failure:
            refused.append(f"log directories: {failure}")
    return Seen(
        described.cluster_id,
        described.controller,
        described.brokers,
        unreachable,
        await all_topics(admin),
        directories,
        configs,
        refused,
        format_address(seed.host, seed.port),
        [each for each in (await with_fenced(admin)).brokers if each.fenced],
        await quorum_or_reason(admin),
        [] if unreachable else await look_at_security(cluster, described.brokers, configs),
    )


def judge_cluster(seen: Seen) -> Iterator[Finding]:
    """Everything that a client can know."""
    count = len(seen.brokers)
    yield ok("cluster", f"{seen.cluster_id}, {count} broker{'s' if count > 1 else ''}")
    if seen.controller < 0:
        yield error("cluster", "No controller is known.", "Look into the logs of the nodes.")
    for broker in seen.brokers:
        address = format_address(broker.host, broker.port)
        problem = seen.unreachable.get(address)
        if problem is None:
            yield ok("listeners", f"broker {broker.id} advertises {address}, reachable from here")
        else:
            yield error(
                "listeners",
                f"Clients are told {address} for broker {broker.id}, which cannot be reached from "
                f"here: {problem}.",
                f"Start it with --advertise {seen.reached}, the address that did answer."
                if count == 1
                else f"Set advertised.listeners (--advertise) of broker {broker.id} to what clients "
                "can resolve and reach.",
            )
    for broker in seen.fenced:
        yield warning(
            "cluster",
            f"Broker {broker.id} at {format_address(broker.host, broker.port)} is down or cut off.",
            f"Start it; if it is gone for good, `barnabas cluster rebalance --drain {broker.id} "
            f"--execute` and `barnabas cluster unregister {broker.id}`.",
        )
    if seen.quorum is not None:
        yield from _quorum(seen.quorum)
    yield from seen.security
    yield from _topics(seen)
    for directory in seen.directories:
        yield from _directory(directory)
    for number, entries in seen.configs.items():
        yield from _configs(number, entries)
    for text in seen.refused:
        yield note("cluster", f"could not be asked for {text}")


def _topics(seen: Seen) -> Iterator[Finding]:
    state = partition_state(seen.topics)
    if state.offline:
        yield error(
            "partitions",
            f"{len(state.offline)} without a leader: {some(state.offline)}.",
            "Start the brokers that hold them, or repair their log directories. If those are lost, "
            "`barnabas cluster elect-leaders --unclean` goes on with what the others have.",
        )
    if state.under_replicated:
        yield warning(
            "partitions",
            f"{len(state.under_replicated)} with a replica that is not in sync: "
            f"{some(state.under_replicated)}.",
            "Look whether a broker is down or behind.",
        )
    if not state.offline and not state.under_replicated:
        yield ok("partitions", f"{state.total} in {len(seen.topics)} topics, all led and in sync")
    single = [t.name for t in seen.topics if any(len(p.replicas) == 1 for p in t.partitions)]
    if single and len(seen.brokers) > 1:
        yield warning(
            "partitions",
            f"{len(single)} topics have one replica and stop with their broker: {some(single)}.",
            f"barnabas cluster rebalance --replication-factor {min(3, len(seen.brokers))} --execute",
        )


def _quorum(quorum: QuorumDescription | str) -> Iterator[Finding]:
    if isinstance(quorum, str):
        yield error("quorum", quorum, "Start a majority of the controllers.")
        return
    voters = [each for each in quorum.replicas if each.role != "observer"]
    for voter in voters:
        where = "".join(f" at {format_address(h, p)}" for _, h, p in voter.endpoints[:1])
        behind = lag(quorum, voter)
        if is_silent(quorum, voter):
            yield warning(
                "quorum",
                f"Voter {voter.id}{where} is unreachable, {behind} records behind.",
                f"Start it, or replace it after `barnabas cluster remove-controller {voter.id}`.",
            )
        elif behind > QUORUM_LAG:
            text = f"Voter {voter.id}{where} is {behind} records behind."
            yield warning("quorum", text, "Look at its disk and its network.")
    most = max(lag(quorum, voter) for voter in voters)
    yield ok("quorum", f"leader {quorum.leader} of {len(voters)} voters, largest lag {most}")
    if len(voters) < 3 and len(quorum.replicas) > 1:
        yield note("quorum", "with fewer than three voters, no controller may fail")


def _directory(directory: LogDirDescription) -> Iterator[Finding]:
    where = f"{directory.path} of broker {directory.broker}"
    if directory.error:
        yield error(
            "disk",
            f"{where} is offline ({directory.error.name}).",
            "Make room or replace the disk, then start the node again.",
        )
    elif directory.total > 0:
        free = f"{directory.usable / _GIB:.1f} GiB of {directory.total / _GIB:.1f} GiB free"
        if directory.usable < low_mark(directory.total):
            yield warning("disk", f"{where}: only {free}.", "Make room, or lower the retention.")
        else:
            yield ok("disk", f"{where}: {free}")


def _configs(broker: int, entries: Sequence[ConfigEntry]) -> Iterator[Finding]:
    values = {entry.name: entry.value for entry in entries}
    if values.get("unclean.leader.election.enable") == "true":
        yield warning(
            "configuration",
            f"Broker {broker} has unclean.leader.election.enable=true: a replica that lacks events "
            "may become leader.",
            "Set it to false unless losing events is better than waiting.",
        )
    if values.get("barnabas.ack.mode") == "page-cache":
        yield note(
            "configuration",
            f"broker {broker} acknowledges from the page cache: a power cut can take events",
        )
    changed = sorted(entry.name for entry in entries if _outdoes_file(entry))
    if changed:
        yield note(
            "configuration",
            f"broker {broker} has configs that were set at run time and outdo its file: "
            f"{some(changed)}",
        )


def _outdoes_file(entry: ConfigEntry) -> bool:
    """Whether a value that was set at run time differs from what holds without it. A node itself sets
    min.insync.replicas so, to what its file says, as Kafka's eligible leader replicas want it."""
    dynamic = (ConfigSource.DYNAMIC_BROKER_CONFIG, ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG)
    if entry.source not in dynamic:
        return False
    beneath = [each.value for each in entry.synonyms if each.source not in dynamic]
    return entry.sensitive or not beneath or beneath[0] != entry.value
