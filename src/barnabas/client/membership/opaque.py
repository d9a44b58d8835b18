"""A member of a classic group of any protocol type.

The caller supplies the metadata and computes the assignments, both as bytes. `join_sync` describes
the protocol.
"""

from collections.abc import Sequence

from barnabas.client.membership.events import (
    Compute,
    Computed,
    Event,
    Evicted,
    GroupConfig,
    Prepare,
    Prepared,
    Synced,
)
from barnabas.client.membership.join_sync import JoinSyncMember, Phase
from barnabas.wire.messages.join_group_response import JoinGroupResponse


class OpaqueMember(JoinSyncMember):
    """A member that leaves the content of a rebalance to its caller.

    It starts to join at its first event, and keeps sending heartbeats while the caller prepares or
    computes.
    """

    def __init__(self, config: GroupConfig, protocol_type: str) -> None:
        super().__init__(config, protocol_type)
        self._holds = False
        self._request_rejoin("the member starts")

    @property
    def _wants_to_join(self) -> bool:
        return True

    def _handle(self, event: Event, now: int) -> None:
        match event:
            case Prepared(protocols) if self.phase is Phase.PREPARING:
                # The member was evicted or asked to rejoin during the preparation, so the metadata
                # is stale.
                if self._rejoin:
                    self._prepare(now)
                else:
                    self._join(protocols, now)
            case Computed(generation, assignments):
                if self.phase is not Phase.DESCRIBING or generation != self.generation:
                    return
                if assignments is None:
                    self._retry_join(
                        "the assignment failed", now, self._config.retry_backoff_max_ms
                    )
                else:
                    self._sync(assignments)

    def _join(self, protocols: Sequence[tuple[str, bytes]], now: int) -> None:
        # `super()._join` clears `_rejoin` again, unless the coordinator was lost and the join must
        # be retried.
        self._rejoin = True
        super()._join(protocols, now)

    def _prepare(self, now: int) -> None:
        del now
        self.phase = Phase.PREPARING
        self._rejoin = False
        self._out.append(Prepare())

    def _lead(self, response: JoinGroupResponse) -> None:
        # A static leader has rejoined, and the group keeps its current assignment.
        if response.skip_assignment:
            self._sync({})
            return
        self.phase = Phase.DESCRIBING
        members = {each.member_id: bytes(each.metadata) for each in response.members}
        self._out.append(Compute(self.generation, self._protocol, self.member_id, members))

    def _assigned(self, data: bytes) -> None:
        self._holds = True
        self._out.append(
            Synced(self.generation, self._protocol, self._leader_id, self.member_id, data)
        )

    def _lose(self) -> None:
        if self._holds:
            self._holds = False
            self._out.append(Evicted())
