"""Removes the group members that a program has left behind, and says what else a group waits for.

A consumer that ends without `close()` stays in its group until its session times out, and the next
run of its program gets no records until then. The node logs the connection that each member uses.
A member is dead if that connection has closed when one of our programs ended. A consumer in another
terminal keeps its connection, even while it is paused, and so it is never removed.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Container
from contextlib import suppress
from typing import Final

from barnabas.client.admin.activity import list_connections
from barnabas.client.admin.api import Admin
from barnabas.client.admin.calls import AdminConfig, Attempt, Calls
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.groups import SHARE, GroupDescription, GroupMember
from barnabas.client.admin.routes import GROUP, coordinator
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.host.clock import monotonic_ms
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from barnabas.wire.messages.share_group_heartbeat_response import ShareGroupHeartbeatResponse

_MARGIN_MS: Final = 3000
"""How far apart we may notice the end of a program, and the end of its connections."""
_PATIENCE_MS: Final = 6000
"""A healthy group settles within one heartbeat interval, which is 5 s at most by default."""
_TIMEOUT_S: Final = 10
_LEAVE: Final = -1


class Members:
    """The members of the node's groups, by their ids."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._ports: dict[str, int] = {}
        self._checked_ms = monotonic_ms()
        self._closed: dict[str, range] = {}
        """The period in which a member's connection has closed."""
        self._ends: deque[range] = deque(maxlen=100)
        self._waits: dict[str, int | None] = {}
        """Each reason for which a group waits, with its start, or None once it has been said."""

    def has_joined(self, member: str, port: int) -> None:
        """Note the port of a member's connection."""
        self._ports[member] = port
        self._closed.pop(member, None)

    def program_has_ended(self, since_ms: int) -> None:
        """Note the end of a program, which has been stopping since that time."""
        self._ends.append(range(since_ms - _MARGIN_MS, monotonic_ms() + _MARGIN_MS))

    async def check(self, cluster: Cluster) -> None:
        """Remove the dead members, and report long waits. The next call makes up for a failure."""
        with suppress(AdminError, ClientError, KafkaError, TimeoutError):
            async with asyncio.timeout(_TIMEOUT_S):
                await self._find_closed(cluster)
                await self._check_groups(cluster)

    async def _find_closed(self, cluster: Cluster) -> None:
        # A member that joins from now on may be missing from the list of connections.
        known, began_ms = set(self._ports.items()), monotonic_ms()
        [connections] = (await list_connections(cluster)).values()
        if connections and not connections.omitted:
            open_ports = {each.port for each in connections.listed}
            for member, port in known & self._ports.items():
                if port not in open_ports:
                    self._closed.setdefault(member, range(self._checked_ms, monotonic_ms()))
            self._checked_ms = began_ms

    async def _check_groups(self, cluster: Cluster) -> None:
        admin = Admin.over(cluster)
        names = [
            name for name, each in (await admin.list_groups()).items() if each.state != "Empty"
        ]
        groups = (await admin.describe_groups(names)).values()
        connected = self._ports.keys() - self._closed.keys()
        self._report([text for each in groups if (text := waits_for(each, connected))])
        members = {each.member_id: (group, each) for group in groups for each in group.members}
        for member in self._closed.keys() - members.keys():
            del self._ports[member], self._closed[member]
        for member, closed in list(self._closed.items()):
            if any(end.start <= closed.stop and closed.start <= end.stop for end in self._ends):
                await _remove(cluster, *members[member])

    def _report(self, waits: list[str]) -> None:
        self._waits = {text: self._waits.get(text, monotonic_ms()) for text in waits}
        for text, since_ms in self._waits.items():
            if since_ms is not None and monotonic_ms() - since_ms >= _PATIENCE_MS:
                self._waits[text] = None
                self._say(text)


def waits_for(group: GroupDescription, connected: Container[str]) -> str | None:
    """Say why a consumer of this group may get no records, or return None."""
    name, members = f"The group {group.group_id}", group.members
    lost = [each for each in members if each.member_id not in connected]
    if 0 < len(lost) < len(members):
        return (
            f"{name} waits for the client {lost[0].client_id}, which has gone without `close()`. "
            "That lasts until its session times out, after 45 s by default."
        )
    clients = ", ".join(sorted({each.client_id for each in members}))
    if group.state != "Stable" and len(members) > 1:
        return f"{name} waits for a member that is busy or paused. Its clients are: {clients}."
    if not lost and len({bool(each.partitions) for each in members}) > 1:
        return f"{name} has a member without partitions, as others have them all: {clients}."
    return None


async def _remove(cluster: Cluster, group: GroupDescription, member: GroupMember) -> None:
    async def leave(attempt: Attempt) -> None:
        request = ShareGroupHeartbeatRequest(group.group_id, member.member_id, _LEAVE)
        await attempt.ask(request, ShareGroupHeartbeatResponse)

    if group.kind == SHARE:
        await Calls(cluster, AdminConfig()).one(leave, route=coordinator(GROUP, group.group_id))
    else:
        remove = Admin.over(cluster).remove_members_from_consumer_group
        await remove(group.group_id, member_ids=[member.member_id], reason="its program has ended")
