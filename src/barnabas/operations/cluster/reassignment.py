"""Reassignments for which the operator chooses the brokers, as with Kafka's script."""

from collections.abc import Collection, Mapping

from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.errors import item_text
from barnabas.operations.defaults import read_defaults
from barnabas.operations.exits import Failure
from barnabas.operations.progress import Progress
from barnabas.placement.defaults import advice_on
from barnabas.placement.nodes import Nodes
from barnabas.placement.planner import Layout, plan
from barnabas.placement.replicas import Assignment, original_replicas


async def _read(admin: Admin, topics: Collection[str]) -> Assignments:
    return await read_assignments(
        admin, (await admin.describe_topics(topics)).values(), required=True
    )


async def propose(
    admin: Admin,
    topics: Collection[str],
    racks: Mapping[int, str | None],
    nodes: Nodes,
    progress: Progress,
) -> tuple[Assignment, Assignment]:
    """Return the topics' replicas now, and as they would be on the brokers in `racks`.

    Raises `Failure` if a partition is moving, or can't be placed there.
    """
    found = await _read(admin, topics)
    current = dict(sorted(found.targets().items()))
    if moving := current.keys() & found.moves:
        raise Failure(
            f"{item_text(min(moving))} is being reassigned. Wait for that, or --cancel it."
        )
    defaults = await read_defaults(admin, current, progress.note)
    proposal = plan(Layout(current, racks, nodes=nodes, defaults=defaults))
    for name, reason in proposal.unplaced.items():
        raise Failure(f"{item_text(name)} can't be placed on these brokers: {reason}")
    for reason in proposal.barred.values():
        progress.note(f"{reason} So it may get less than its share. {advice_on(reason)}")
    return current, {**current, **proposal.changes}


async def check_targets(admin: Admin, wanted: Assignment, progress: Progress) -> None:
    """Raise `Failure` if a target broker's defaults would keep or accept less of a topic's data."""
    found = await _read(admin, {topic for topic, _ in wanted})
    defaults = await read_defaults(admin, wanted, progress.note)
    for name, partition in found.partitions().items():
        holders = original_replicas(found.replicas(name[0], partition))
        if name in wanted and (objection := defaults.objection(name[0], holders, wanted[name])):
            raise Failure(f"{objection} No reassignment was started. {advice_on(objection)}")
