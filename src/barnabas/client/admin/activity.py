"""Requests for the reports of `wire/activity.py`, for the command line and the console."""

import msgspec

from barnabas.client.admin.base import check
from barnabas.client.admin.calls import AdminConfig, Attempt, Calls
from barnabas.client.admin.progress import COORDINATOR
from barnabas.client.admin.routes import GROUP, coordinator
from barnabas.client.cluster import Cluster
from barnabas.wire.activity import CONNECTIONS, GROUP_ACTIVITY, Connections, GroupActivity
from barnabas.wire.messages.describe_groups_request import DescribeGroupsRequest
from barnabas.wire.messages.describe_groups_response import DescribeGroupsResponse
from barnabas.wire.messages.describe_log_dirs_request import DescribeLogDirsRequest
from barnabas.wire.messages.describe_log_dirs_response import DescribeLogDirsResponse
from barnabas.wire.private_tags import encode_tag, find_tag


async def list_connections(
    cluster: Cluster, clients: list[str] | None = None, timeout_ms: int | None = None
) -> dict[int, Connections | None]:
    """Each broker's connections, or those with one of the client ids `clients`.

    A broker that does not report them has None. Raises `AdminError`, keyed by broker id.
    """
    request = DescribeLogDirsRequest([])
    request.unknown_tags = encode_tag(CONNECTIONS, msgspec.json.encode(clients))

    async def ask(attempt: Attempt, brokers: list[int]) -> dict[int, Connections | None]:
        response = await attempt.ask(request, DescribeLogDirsResponse)
        check(response.error_code)
        payload = find_tag(response.unknown_tags, CONNECTIONS)
        found = None if payload is None else msgspec.json.decode(payload, type=Connections)
        return dict.fromkeys(brokers, found)

    return await Calls(cluster, AdminConfig()).everywhere(ask, timeout_ms=timeout_ms)


async def group_activity(cluster: Cluster, group: str) -> GroupActivity | None:
    """A group's recent past, if its coordinator reports it. Raises `KafkaError` or `ClientError`."""
    request = DescribeGroupsRequest([group])
    request.unknown_tags = encode_tag(GROUP_ACTIVITY)

    async def ask(attempt: Attempt) -> GroupActivity | None:
        for each in (await attempt.ask(request, DescribeGroupsResponse)).groups:
            if each.error_code in COORDINATOR:
                check(each.error_code)
            if (payload := find_tag(each.unknown_tags, GROUP_ACTIVITY)) is not None:
                return msgspec.json.decode(payload, type=GroupActivity)
        return None

    route = coordinator(GROUP, group)
    return await Calls(cluster, AdminConfig()).one(ask, route=route, retried=COORDINATOR)
