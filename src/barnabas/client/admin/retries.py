"""Prepares the topic through which a queue's dead letters go back to its group alone.

The group gets offsets in that topic before a job is sent to it. Workers find the topic by those
offsets (`client/share/sources.py`), and retention then keeps its unfinished jobs.
"""

from barnabas.client.admin.api import Admin
from barnabas.client.admin.base import check
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.new_topics import wait_for_leaders
from barnabas.client.admin.progress import COORDINATOR
from barnabas.client.admin.queues import RESET, RETRIES_TOPIC, set_start
from barnabas.client.admin.routes import GROUP, coordinator
from barnabas.client.admin.topics import NewTopic
from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import GROUP_RESOURCE, read_configs
from barnabas.client.errors import ClientError
from barnabas.client.share.membership import JOIN, LEAVE
from barnabas.wire import uuids
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from barnabas.wire.messages.share_group_heartbeat_response import ShareGroupHeartbeatResponse


async def prepare_retries(cluster: Cluster, group: str, topic: str, replicas: int) -> None:
    """Create the retry topic `topic`, and give `group` offsets in it, unless it has them.

    It is safe to repeat. Raises `AdminError`, `KafkaError` or `ClientError`.
    """
    admin, member = Admin.over(cluster), uuids.to_text(cluster.ports.random.bytes(16))

    async def is_ready() -> bool:
        return (topic, 0) in (await admin.list_share_group_offsets([group]))[group]

    async def starts_early() -> bool:
        return (await read_configs(cluster, GROUP_RESOURCE, group)).get(RESET) == "earliest"

    async def heartbeat(epoch: int) -> None:
        async def ask(attempt: Attempt) -> None:
            request = ShareGroupHeartbeatRequest(group, member, epoch, None, [topic])
            response = await attempt.ask(request, ShareGroupHeartbeatResponse)
            check(response.error_code, response.error_message)

        await admin._calls().one(ask, route=coordinator(GROUP, group), retried=COORDINATOR)

    if await is_ready():
        return
    await admin.describe_share_groups([group])  # a job must not wait for a group that is gone
    await admin.create_topics([NewTopic(topic, 1, replicas, RETRIES_TOPIC)], if_not_exists=True)
    await wait_for_leaders(cluster, [topic])
    await set_start(admin, cluster, group, topic)
    # Apache Kafka sets no offsets while a group has members. It does add the topics of a member that
    # joins, and starts them where the group's config says.
    if not (await is_ready() or await starts_early()):
        raise ClientError(
            f"the group {group!r} could skip retried jobs, because {RESET} is not earliest, or may "
            "not be read. Set that, or stop the group's workers for its first retry"
        )
    async with admin._calls().limited(group, None):
        await heartbeat(JOIN)
        while not await is_ready():
            await cluster.ports.clock.sleep(100)
            await heartbeat(JOIN)
        # On any broker, this raises the workers' epochs once the offsets are there for them to find.
        await heartbeat(LEAVE)
