"""Waits until new topics can be used."""

from collections.abc import Sequence
from functools import partial

from barnabas.client.admin.calls import AdminConfig, Calls
from barnabas.client.cluster import Cluster


async def wait_for_leaders(cluster: Cluster, names: Sequence[str]) -> None:
    """Wait until the metadata has a leader for every partition of the new topics.

    The topics are usable from then on. After 20 attempts for a topic, the wait ends without an
    error.
    """
    calls = Calls(cluster, AdminConfig())
    for name in names:
        for attempt in range(20):
            await calls.one(partial(lambda name, _: cluster.refresh([name]), name))
            state = cluster.metadata.topics.get(name)
            if state and state.partitions and all(p.leader >= 0 for p in state.partitions.values()):
                break
            await cluster.ports.clock.sleep(cluster.pause_ms(attempt))
