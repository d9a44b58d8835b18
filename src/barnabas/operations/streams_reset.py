"""Makes a stopped Streams application start over: rewinds its inputs and deletes its state.

Streams go where `resets.py` says, and tables to their beginning. `streams/deployment/` decides which
topics belong to the application.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.positions import Offsets, committed_offsets
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.operations.resets import TO_BEGINNING, Reset, ResetPlan, Scope, plan_reset, run_reset
from barnabas.streams.deployment.ownership import application_topics
from barnabas.streams.deployment.parts import reads, table_inputs
from barnabas.streams.topology.plan import MANIFEST_SUFFIX
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse

DELETION_WAIT_MS: Final = 10_000


class StreamsReset(NamedTuple):
    """What a reset will do.

    It deletes the topics in `topics` and in `manifest`. The list `manifest` has the topic that
    stores the application's manifest, if there is one.
    """

    inputs: ResetPlan
    members: int
    """The number of members to remove from the group first."""
    topics: list[str]
    unmoved: Offsets
    """The offsets of inputs that are not rewound.

    They are committed again without their commit metadata, because the metadata describes the state
    that the reset deletes.
    """
    manifest: list[str]
    doubtful: list[str]
    """Topics that are not deleted, because by their names they could belong to another application.
    """
    tables: list[str]
    """The inputs that fill tables, and so go to their beginning."""
    partial: list[str]
    """The stores that will not get the earlier records of their streams again."""


async def _members(admin: Admin, application_id: str, *, force: bool) -> int:
    """Return the number of the group's members. Raises `Failure` if it has any, unless `force`."""
    try:
        group = (await admin.describe_classic_groups([application_id]))[application_id]
    except AdminError as error:
        if getattr(error.failures[application_id], "code", None) is ErrorCode.GROUP_ID_NOT_FOUND:
            return 0
        raise
    count = len(group.members)
    if count and not force:
        raise Failure(
            f"{application_id!r} is running: its group has {count} member{'s' * (count > 1)}.",
            Exit.FAILED,
            "Stop all instances first. If they have crashed, add --force.",
        )
    return count


async def plan_streams_reset(
    cluster: Cluster,
    application_id: str,
    where: Reset,
    inputs: Sequence[str] = (),
    *,
    consumer: Mapping[str, object] | None = None,
    force: bool = False,
) -> StreamsReset:
    """Plan a reset of the streams in `inputs`, or of all. Raises `Failure` or `AdminError`.

    An application whose group has members is refused, unless `force`. `consumer` is as for
    `plan_reset`.
    """
    admin = Admin.over(cluster)
    members = await _members(admin, application_id, force=force)
    existing = await admin.list_topics()
    committed = await committed_offsets(admin, application_id, share=False)
    read = {topic for topic, _ in committed}
    try:
        deployed, (own, doubtful) = await application_topics(
            cluster, application_id, existing, read
        )
    except ValueError as error:
        raise Failure(sentence(error), Exit.USAGE) from None
    doomed = [topic for topic in own if topic not in inputs]
    manifest = [topic for topic in existing if topic == application_id + MANIFEST_SUFFIX]
    # If the group's offsets have expired, fall back on the topics in the manifest. A part without a
    # shape was listed only because of its name, so its owner is in doubt.
    read = read or deployed.topics.keys() - {p.topic for p in deployed.parts if not p.shape}
    kept = {topic for topic in read if topic in existing and topic not in doomed}
    tables = sorted(table_inputs(deployed).intersection(existing))
    topics = list(dict.fromkeys([*(inputs or sorted(kept)), *tables]))
    if not (topics or doomed or manifest or doubtful):
        raise Failure(
            f"There is no application {application_id!r}.",
            Exit.NOT_FOUND,
            "See what there is with: barnabas groups list",
        )
    streams = [Scope(topic) for topic in topics if topic not in tables]
    moved = await plan_reset(admin, application_id, where, streams, consumer=consumer, share=False)
    whole = await plan_reset(
        admin, application_id, TO_BEGINNING, [*map(Scope, topics)], share=False
    )
    rewound = whole._replace(offsets=whole.offsets | moved.offsets)
    unmoved = {name: at for name, at in committed.items() if name[0] in kept.difference(topics)}
    cut = {name[0] for name, offset in moved.offsets.items() if offset > moved.firsts[name]}
    cut |= {topic for (topic, _), offset in unmoved.items() if offset}
    stores = (part for part in deployed.parts if part.is_store and part.retired_at is None)
    partial = [part.name for part in stores if any(reads(part, topic) for topic in cut)]
    return StreamsReset(rewound, members, doomed, unmoved, manifest, doubtful, tables, partial)


async def _wait_until_deleted(cluster: Cluster, topics: list[str]) -> None:
    """Wait until no broker lists the deleted topics.

    Brokers learn of a deletion later than the controller, and an application that starts next must
    not find the old topics.
    """
    request = MetadataRequest(
        [MetadataRequestTopic(name=name) for name in topics], allow_auto_topic_creation=False
    )
    clock = cluster.ports.clock
    deadline = clock.monotonic_ms() + DELETION_WAIT_MS
    remaining = []
    await cluster.retrying(cluster.refresh)
    for node in list(cluster.metadata.nodes):
        # Skip a broker that is down. It learns of the deletion before it serves again.
        with suppress(ClientError):
            while topics:
                response = await cluster.ask(request, MetadataResponse, node=node)
                listed = [str(topic.name) for topic in response.topics if topic.partitions]
                if not listed:
                    break
                if clock.monotonic_ms() >= deadline:
                    remaining.append(f"broker {node} still lists {', '.join(listed)}")
                    break
                await clock.sleep(50)
    if remaining:
        raise Failure(
            f"The offsets are reset and the deletion was accepted, but after "
            f"{DELETION_WAIT_MS // 1000} s {'; '.join(remaining)}.",
            Exit.TIMED_OUT,
            "Don't start the application until `barnabas topics list` no longer shows them. "
            "If they stay, check the broker's connection to the controller. If a client has created "
            "them again, stop it and repeat the reset.",
        )


async def run_streams_reset(cluster: Cluster, plan: StreamsReset) -> None:
    """Commit the new offsets, then delete the topics.

    The offsets come first, because the broker refuses them if an instance has started meanwhile.
    """
    admin, inputs = Admin.over(cluster), plan.inputs
    if plan.members:
        await admin.remove_members_from_consumer_group(inputs.group)
    if inputs.offsets:
        await run_reset(admin, inputs._replace(offsets=plan.unmoved | inputs.offsets))
    # Delete the manifest last. If this reset is interrupted, the next start or reset can then still
    # check the topics against it.
    for topics in filter(None, (plan.topics, plan.manifest)):
        await admin.delete_topics(topics)
    await _wait_until_deleted(cluster, [*plan.topics, *plan.manifest])
