"""Gives a worker its defaults on brokers that don't, such as Apache Kafka.

A worker starts at the beginning, gets no aborted record, and drops no failed job. Barnabas's nodes
see to that themselves (`server/share/settings.py`). Elsewhere the first two are configs of the
group, so the worker sets those that nobody has set. For the third, it runs failed jobs again itself
(`GroupFacts.instead_of`).
"""

from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import GROUP_RESOURCE
from barnabas.client.errors import ClientError, broker_error, only
from barnabas.client.share.plain_brokers import back_off_ms
from barnabas.client.share.records import RELEASE, ShareEvent
from barnabas.client.share.verdicts import Verdict, postponed
from barnabas.client.timeout import within
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import incremental_alter_configs_request as alter
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import DescribeConfigsResponse
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)

_log = get_logger("barnabas.client")
WORKER_DEFAULTS: Final = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
}
_LIMIT: Final = "share.delivery.count.limit"
_DEAD_LETTERS: Final = "errors.deadletterqueue.topic.name"
_DEFAULT: Final = 5
"""The source of a config that nobody has set, in DescribeConfigs."""
_SET: Final = 0
_ANSWER_MS: Final = 5_000


class GroupFacts(NamedTuple):
    """The settings of a share group that a worker needs to know."""

    delivery_limit: int = 5
    drops_jobs: bool = False
    """Whether the broker drops a job at the delivery limit, although nobody has chosen that."""

    def instead_of(self, verdict: Verdict, event: ShareEvent) -> Verdict:
        """Return a postponement for a failed job that would otherwise come closer to being dropped.

        That saves its attempts for stops and crashes. A plain release asks for another worker, so
        it is sent as long as it leaves two attempts.
        """
        is_retry = self.drops_jobs and verdict.is_failure and verdict.kind == RELEASE
        if is_retry and (verdict.backs_off or self.is_in_danger(event.delivery_count)):
            return postponed(back_off_ms(event.delivery_count))
        return verdict

    def is_in_danger(self, deliveries: int) -> bool:
        """Whether a release would leave a job at most one attempt before it is dropped."""
        return self.drops_jobs and deliveries >= self.delivery_limit - 1


async def prepare_group(cluster: Cluster, group_id: str) -> GroupFacts:
    """Set the group's `WORKER_DEFAULTS` where it has none, and return its facts.

    If the broker refuses, as by an ACL or a policy, it warns. Raises `KafkaError` or `ClientError`
    for a failure that may pass, because a group that starts at the end has skipped its jobs for good.
    """
    facts = GroupFacts()
    try:
        values, unset = await cluster.retrying(lambda: _describe(cluster, group_id))
        is_chosen = bool(values.get(_DEAD_LETTERS)) or _LIMIT in values.keys() - unset
        facts = GroupFacts(int(values.get(_LIMIT) or facts.delivery_limit), not is_chosen)
        if missing := unset & WORKER_DEFAULTS.keys():
            await cluster.retrying(lambda: _set(cluster, group_id, missing))
    except KafkaError as error:
        if error.code.retriable:
            raise
        _log.warning(
            "share group %r needs the configs %s, or it skips waiting jobs and gets aborted ones. "
            "This worker may not set them, which needs the ACLs DescribeConfigs and AlterConfigs: %s",
            *(group_id, " and ".join(map("=".join, WORKER_DEFAULTS.items())), error),
        )
    if facts.drops_jobs:
        _log.warning(
            "share group %r has no dead letters, so this broker drops a job after %d stops or "
            "crashes of workers that hold it. On Apache Kafka, a job that always fails also stops "
            "its partition. To prevent both, run `barnabas queues create`",
            *(group_id, facts.delivery_limit),
        )
    return facts


async def _describe(
    cluster: Cluster, group_id: str, node: int | None = None
) -> tuple[dict[str, str], set[str]]:
    """Return the group's configs as `node` or any broker knows them, and the names of unset ones."""
    request = DescribeConfigsRequest([DescribeConfigsResource(GROUP_RESOURCE, group_id, None)])
    connection = await (cluster.any_connection() if node is None else cluster.connection(node))
    found = only((await connection.request(request, DescribeConfigsResponse)).results, "configs")
    if found.error_code:
        raise broker_error(found.error_code, f"the configs of group {group_id!r}")
    values = {each.name: each.value or "" for each in found.configs}
    return values, {each.name for each in found.configs if each.config_source == _DEFAULT}


async def _set(cluster: Cluster, group_id: str, names: set[str]) -> None:
    """Set these defaults. Raises a retriable error until every broker that responds has them."""
    configs = [alter.AlterableConfig(name, _SET, WORKER_DEFAULTS[name]) for name in sorted(names)]
    resource = alter.AlterConfigsResource(GROUP_RESOURCE, group_id, configs)
    request = alter.IncrementalAlterConfigsRequest([resource])
    response = await cluster.ask(request, IncrementalAlterConfigsResponse)
    if code := only(response.responses, "configs").error_code:
        raise broker_error(code, f"the configs of group {group_id!r}")
    for node in sorted(cluster.metadata.nodes):
        with suppress(ClientError, TimeoutError):  # a broker that is down gets them when it starts
            async with within(cluster.ports.clock, _ANSWER_MS):
                if names & (await _describe(cluster, group_id, node))[1]:
                    raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, f"node {node} lacks the configs")
