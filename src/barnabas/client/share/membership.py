"""Keeps a member in its share group with heartbeats, and tracks its assignment.

Several members may have the same partition, so an assignment takes effect immediately, without a
revocation. A member that is fenced simply joins again.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.errors import AuthenticationFailed, ClientError, broker_error, only
from barnabas.client.metadata import COORDINATOR_MOVED
from barnabas.client.share.settings import ShareSettings
from barnabas.client.timeout import within
from barnabas.telemetry import get_logger
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import describe_share_group_offsets_request as describe
from barnabas.wire.messages import describe_share_group_offsets_response as described
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from barnabas.wire.messages.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import WORKER

_log = get_logger("barnabas.client")
JOIN: Final = 0
LEAVE: Final = -1
LEAVE_TIMEOUT_MS: Final = 5_000
FIRST_PAUSE_MS: Final = 20
"""The first pause between heartbeats. It doubles up to the group's heartbeat interval.

A new group gets its partitions shortly after the join, and the member should learn of them quickly.
"""
UNSUPPORTED: Final = (
    "share groups need Barnabas or Apache Kafka 4.2 or newer, with the feature share.version on"
)
_REJOIN: Final = (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID)


class Membership:
    """One member of a share group. `changed` is called when its epoch or assignment changes."""

    def __init__(self, cluster: Cluster, setup: ShareSettings, changed: Callable[[], None]) -> None:
        self._cluster = cluster
        self._setup = setup
        self._changed = changed
        self._coordinator = Coordinator(cluster, setup.config.group_id)
        self.has_defaults = False
        """Whether the brokers themselves give a worker its defaults (see `group_defaults`)."""
        self.member_id = uuids.to_text(cluster.ports.random.bytes(16))
        self.epoch = JOIN
        self._interval_ms = self._pause_ms = FIRST_PAUSE_MS
        self.assignment: list[tuple[bytes, int]] = []
        """The assigned partitions, as (topic id, partition number)."""

    async def join(self) -> None:
        """Send the first heartbeat. Raises `KafkaError`, `ClientError`."""
        if not (await self._cluster.any_connection()).supports(ShareGroupHeartbeatRequest):
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, UNSUPPORTED)
        await self._cluster.retrying(self._heartbeat)

    async def run(self) -> None:
        """Send heartbeats until cancelled. Raises the first error that is not retriable."""
        failures = 0
        while True:
            pause = self._cluster.pause_ms(failures) if failures else self._pause_ms
            await self._cluster.ports.clock.sleep(pause)
            self._pause_ms = min(2 * self._pause_ms, self._interval_ms)
            try:
                await self._heartbeat()
                failures = 0
                self._cluster.outages.succeeded("The heartbeat")
            except AuthenticationFailed:
                raise
            except (ClientError, KafkaError) as error:
                if isinstance(error, KafkaError) and not error.code.retriable:
                    raise
                failures += 1
                self._cluster.outages.failed("The heartbeat", error)
                if failures == 5:
                    _log.warning("group %r: heartbeats fail: %s", self._coordinator.group_id, error)

    async def topics_with_offsets(self) -> set[str]:
        """The group's topics that this login may describe. Raises `KafkaError`, `ClientError`."""
        group = describe.DescribeShareGroupOffsetsRequestGroup(self._coordinator.group_id, None)
        connection = self._coordinator.connection or await self._coordinator.find()
        request = describe.DescribeShareGroupOffsetsRequest([group])
        version = connection.version(type(request), 0)  # A lag would make heartbeats wait for it.
        kind = described.DescribeShareGroupOffsetsResponse
        response = await connection.request(request, kind, version=version)
        if code := (found := only(response.groups, "share group offsets")).error_code:
            raise broker_error(code, f"share group {group.group_id!r}")
        return {each.topic_name for each in found.topics}

    async def leave(self) -> None:
        """Leave the group. If the coordinator is unreachable, the member's session times out."""
        try:
            if self.epoch != JOIN and self._coordinator.connection is not None:
                with suppress(ClientError, KafkaError, TimeoutError):
                    async with within(self._cluster.ports.clock, LEAVE_TIMEOUT_MS):
                        await self._send(LEAVE)
        finally:
            self._coordinator.forget()

    async def _send(self, epoch: int) -> ShareGroupHeartbeatResponse:
        """Send a heartbeat with this epoch, and return the response.

        Every heartbeat names the topics, which makes every response include the assignment. A lost
        response therefore does no harm.
        """
        config = self._setup.config
        request = ShareGroupHeartbeatRequest(
            config.group_id, self.member_id, epoch, config.client_rack or None, self._setup.topics
        )
        request.unknown_tags = encode_tag(WORKER) if epoch == JOIN else b""
        connection = self._coordinator.connection or await self._coordinator.find()
        return await connection.request(request, ShareGroupHeartbeatResponse)

    async def _heartbeat(self) -> None:
        response = await self._send(self.epoch)
        if response.error_code in _REJOIN:
            self.epoch, self._pause_ms = JOIN, FIRST_PAUSE_MS
            response = await self._send(JOIN)
        if response.error_code:
            if response.error_code in COORDINATOR_MOVED:
                self._coordinator.forget()
            unsupported = response.error_code == ErrorCode.UNSUPPORTED_VERSION
            reason = UNSUPPORTED if unsupported else response.error_message
            what = f"share group {self._coordinator.group_id!r}"
            raise broker_error(response.error_code, f"{what}: {reason}" if reason else what)
        self.has_defaults |= find_tag(response.unknown_tags, WORKER) is not None
        before = self.epoch, self.assignment
        self.epoch = response.member_epoch
        self._interval_ms = max(response.heartbeat_interval_ms, FIRST_PAUSE_MS)
        if response.assignment is not None:
            topics = response.assignment.topic_partitions
            self.assignment = sorted((t.topic_id, index) for t in topics for index in t.partitions)
        if before != (self.epoch, self.assignment):
            self._changed()
        if len({topic_id for topic_id, _ in self.assignment}) >= len(self._setup.topics):
            self._pause_ms = self._interval_ms
