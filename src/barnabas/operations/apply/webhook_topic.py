"""The topic through which `apply` gives webhooks to every gateway of a cluster.

It is compacted. A key is a webhook's name, and a value is the `Webhook` in JSON, with its secrets.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import msgspec

from barnabas.backup.topic_restore import write_entries
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.errors import AdminError
from barnabas.client.cluster import Cluster
from barnabas.operations.apply.webhooks import Webhook
from barnabas.operations.exits import Failure
from barnabas.operations.ownership import read_records
from barnabas.wire.errors import ErrorCode
from barnabas.wire.secret_topics import WEBHOOKS

TOPIC: Final = WEBHOOKS


async def stored_webhooks(cluster: Cluster) -> dict[str, Webhook]:
    """Return the webhooks by name. Raises the client's errors, also if the login lacks Read."""
    try:
        await Admin.over(cluster).describe_topics([TOPIC])
    except AdminError as error:
        if getattr(error.failures[TOPIC], "code", None) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return {}
        raise error.failures[TOPIC] from None
    found = {}
    for value in dict(await read_records(cluster, TOPIC, 1)).values():
        with suppress(msgspec.DecodeError, ValueError):  # It is a tombstone, or not one of ours.
            hook = msgspec.json.decode(value, type=Webhook)
            found[hook.name] = hook
    return found


async def check_topic(cluster: Cluster) -> None:
    """Raise `Failure` if the topic exists with a config that would lose webhooks."""
    resource = ConfigResource(ResourceType.TOPIC, TOPIC)
    found = await partial_results(Admin.over(cluster).describe_configs([resource]))
    if found and found[resource]["cleanup.policy"].value != "compact":
        hint = f"Run `barnabas topics alter {TOPIC} --set cleanup.policy=compact`."
        raise Failure(f"The topic {TOPIC} is not compacted, so webhooks would expire.", hint=hint)


async def write_webhooks(cluster: Cluster, changes: Mapping[str, Webhook | None]) -> None:
    """Store webhooks, and delete those that are None. Raises `UnusableTopic` and the client's errors."""
    entries = [(n.encode(), msgspec.json.encode(h) if h else None) for n, h in changes.items()]
    if entries:
        await write_entries(cluster, entries, TOPIC, {"cleanup.policy": "compact"})


async def chosen_size_limit(admin: Admin, topic: str | None) -> str | None:
    """Return the `max.message.bytes` that is set for a webhook's topic, or on the brokers.

    Only a limit that nobody has chosen may be raised. None stands for a topic that is yet to be made.
    """
    if topic is not None:
        name = "max.message.bytes"
        found = await admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)])
    else:  # A login that may not read the brokers' configs knows of no limit.
        name, brokers = "message.max.bytes", (await admin.describe_cluster()).brokers
        resources = [ConfigResource(ResourceType.BROKER, str(each.id)) for each in brokers]
        found = await partial_results(admin.describe_configs(resources, [name]))
    return next((has[name].value for has in found.values() if not has[name].is_default), None)
