"""Finds the groups that would see records twice if dead letters were sent back to their topic."""

from collections import defaultdict
from collections.abc import Mapping, Set
from typing import Final

from barnabas.client.admin.api import Admin
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.groups import SHARE, STREAMS

_TIMEOUT_MS: Final = 10_000


async def other_readers(admin: Admin, failed_in: Mapping[str, Set[str | None]]) -> list[str]:
    """Return a warning for each topic that other groups read too.

    `failed_in` maps each topic to the groups in which its records failed. A group counts as reading
    a topic if it has offsets or an assignment in that topic. One more warning is added if some
    groups could not be checked.
    """
    if not failed_in:
        return []
    try:
        listed, is_complete = await admin.list_groups(timeout_ms=_TIMEOUT_MS), True
    except AdminError as error:
        listed = {each.group_id: each for some in error.results.values() for each in some}
        is_complete = False
    shares = [name for name, each in listed.items() if each.protocol_type == SHARE]
    others = [
        name for name, each in listed.items() if each.protocol_type in ("consumer", STREAMS, "")
    ]
    active = [name for name in others if listed[name].state != "Empty"]
    starts = await partial_results(admin.list_share_group_offsets(shares, timeout_ms=_TIMEOUT_MS))
    commits = await partial_results(
        admin.list_consumer_group_offsets(others, timeout_ms=_TIMEOUT_MS)
    )
    described = await partial_results(admin.describe_groups(active, timeout_ms=_TIMEOUT_MS))
    readers: dict[str, set[str]] = defaultdict(set)
    for name in listed:
        members = described[name].members if name in described else ()
        assigned = (each for member in members for each in member.partitions)
        for topic, _ in (*starts.get(name, ()), *commits.get(name, ()), *assigned):
            readers[topic].add(name)
    found = [
        f"These groups also read {topic}, and will see the records too: {', '.join(names)}."
        for topic, groups in sorted(failed_in.items())
        if (names := sorted(name for name in readers[topic] if groups != {name}))
    ]
    if not is_complete or len(starts) + len(commits) + len(described) < len(
        shares + others + active
    ):
        found.append("Some groups could not be checked, and may see the records too.")
    return found
