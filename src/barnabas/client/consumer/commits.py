"""Commits a consumer's offsets, and fetches the offsets that its group has committed.

Each partition has a `position`, which follows the last record returned to the application, and a
`processed` offset, which follows the last record that the application has finished (see
`subscription_state`). The occasion decides which of them is committed:

| occasion                                      | committed                                      |
|-----------------------------------------------|------------------------------------------------|
| `commit()`                                    | `position`                                     |
| `commit(offsets)`                             | the given offsets, even lower ones             |
| auto-commit when a member starts at `latest`  | the start offset, before any record is fetched |
| auto-commit, every `auto.commit.interval.ms`  | `processed`                                    |
| auto-commit at a revocation                   | `processed`, after waiting for the application |
| auto-commit at `unsubscribe` or on close      | `processed`                                    |
| the partition was lost                        | nothing                                        |

A normal close first marks all returned records as processed. Two cases change the table, except for
`commit(offsets)`. While `process` runs, a commit has the first unfinished offset, and lists the
later finished offsets in its metadata. If threads share a blocking consumer, a commit stops before
the first record that another thread is still handling (see `commit_holds`).

Three rules keep a commit from storing a wrong offset:

- Commits are sent one at a time, so an old one never overwrites a newer one.
- A commit is retried during a rebalance, but only while its partitions stay assigned without a
  break. Otherwise it raises `CommitRefused`, because another member may have committed a later
  offset.
- An offset is left out if its topic was deleted and created again, because the group would skip
  records of the new topic.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.member import Member
from barnabas.client.consumer.subscription_state import (
    UNKNOWN,
    AssignedPartition,
    CommitRefused,
    OffsetAndMetadata,
    SubscriptionState,
)
from barnabas.client.errors import ClientError, broker_error
from barnabas.client.membership.events import CommitResponseReceived
from barnabas.client.metadata import COORDINATOR_MOVED
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

Offsets = Mapping[TopicPartition, OffsetAndMetadata]
_NO_MEMBER = ("", -1)
_FENCED = frozenset(
    {
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.FENCED_MEMBER_EPOCH,
    }
)
_REBALANCING = frozenset({ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.STALE_MEMBER_EPOCH})
"""Errors of a commit that can succeed after the rebalance, if its partitions are still assigned."""


class OffsetCommitter:
    """Commits this consumer's offsets, and fetches the group's committed ones."""

    def __init__(
        self,
        cluster: Cluster,
        coordinator: Coordinator,
        subscriptions: SubscriptionState,
        instance_id: str | None,
    ) -> None:
        self._cluster = cluster
        self._coordinator = coordinator
        self._subscriptions = subscriptions
        self._instance_id = instance_id
        self._lock = asyncio.Lock()
        self.member: Member | None = None

    async def commit(self, offsets: Offsets | None) -> None:
        """Commit `offsets`, or if it is None, all records returned to the application.

        Raises `CommitRefused` or `KafkaError`.
        """
        async with self._lock:
            if offsets is not None:
                await self._commit_with_retries(dict(offsets))
                return
            await self._commit_with_retries(self._subscriptions.to_commit(processed_only=False))
        self._subscriptions.refuse_late()

    async def commit_processed(self, only: Iterable[TopicPartition] | None) -> None:
        """Commit the records that the application has finished, in all partitions or `only` some.

        Raises the same errors as `commit`. Unlike `commit`, it does not retry for an unknown topic,
        because a deleted topic must not delay the commits of the others.
        """
        async with self._lock:
            wanted = self._subscriptions.to_commit(processed_only=True)
            if only is not None:
                wanted = {name: wanted[name] for name in only if name in wanted}
            await self._commit_with_retries(wanted, wait_for_topics=False)

    async def commit_starts(
        self, assignment: Iterable[AssignedPartition], starts: Mapping[TopicPartition, int]
    ) -> None:
        """Commit the offsets at which partitions without a committed offset are about to start.

        Otherwise `latest` would apply again after a crash, and skip the records in between.

        There is one attempt, because a rebalance waits for this call. The result is not recorded,
        so the next auto-commit covers these partitions anyway, even after a seek backwards.
        """
        async with self._lock:
            member = _NO_MEMBER if self.member is None else self.member.core.commits_as
            wanted = {
                each.name: OffsetAndMetadata(starts[each.name])
                for each in assignment
                if each.token is not None and each.position == UNKNOWN
            }
            if wanted and member != _NO_MEMBER:
                with suppress(ClientError, KafkaError):
                    await self._coordinator.commit(wanted, member, self._instance_id)

    async def _commit_with_retries(
        self, wanted: dict[TopicPartition, OffsetAndMetadata], *, wait_for_topics: bool = True
    ) -> None:
        """Retry until every offset is committed or refused."""
        find = self._subscriptions.find
        owned = {name: find(name) for name in self._subscriptions.checked(wanted)}

        async def attempt() -> None:
            # A partition that was revoked and assigned again counts as lost too. Another member may
            # have owned it in between, and committed a later offset.
            if lost := [name for name in wanted if find(name) is not owned[name]]:
                raise CommitRefused(lost)
            self._drop_recreated(wanted)
            if not wanted:
                return
            try:
                await self._attempt(wanted)
            except KafkaError as error:
                if wait_for_topics or error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    raise

        if wanted:
            await self._cluster.retrying(attempt)

    def _drop_recreated(self, wanted: dict[TopicPartition, OffsetAndMetadata]) -> None:
        """Remove from `wanted` the offsets of topics that were deleted and created again.

        An offset of the old topic would make the group skip records of the new one.
        """
        for name in list(wanted):
            assigned = self._subscriptions.find(name)
            if assigned is not None and self._cluster.metadata.recreated(
                name[0], assigned.topic_id
            ):
                del wanted[name]

    async def _attempt(self, wanted: dict[TopicPartition, OffsetAndMetadata]) -> None:
        """Send one OffsetCommit, and remove the accepted offsets from `wanted`.

        Errors that a rebalance causes are raised as COORDINATOR_LOAD_IN_PROGRESS, so that
        `Cluster.retrying` tries again.
        """
        member = _NO_MEMBER if self.member is None else self.member.core.commits_as
        if self.member is not None and member == _NO_MEMBER:
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "not in the group right now")
        instance = None if member == _NO_MEMBER else self._instance_id
        codes = await self._coordinator.commit(wanted, member, instance)
        done = {name: wanted[name] for name, code in codes.items() if code == ErrorCode.NONE}
        self._subscriptions.committed(done)
        for name in done:
            del wanted[name]
        refused = {name: code for name, code in codes.items() if code != ErrorCode.NONE}
        for code in sorted(set(refused.values())):
            self._notify(code, member[1])
        if not refused:
            return
        if ErrorCode.ILLEGAL_GENERATION in refused.values() and self._is_still(*member):
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "the group is rebalancing")
        if any(code in _FENCED for code in refused.values()):
            raise CommitRefused(refused)
        code = next(iter(refused.values()))
        if code in COORDINATOR_MOVED:
            self._coordinator.forget()
        if code in _REBALANCING:
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, code.name)
        raise broker_error(
            code, ", ".join(f"{name[0]}-{name[1]}" for name in sorted(refused)), "Read"
        )

    def _is_still(self, member_id: str, generation: int) -> bool:
        """Whether the member still has this `member_id`, and is in `generation` or the next one.

        In both cases no other member can have owned its partitions in between.
        """
        unbroken = ((member_id, generation), (member_id, generation + 1))
        return self.member is not None and self.member.core.commits_as in unbroken

    def _notify(self, code: ErrorCode, generation: int) -> None:
        if self.member is not None:
            self.member.feed(CommitResponseReceived(code, generation))

    async def fetch(
        self, assignment: Sequence[AssignedPartition]
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Fetch the committed offsets, retrying while one of the partitions is still assigned.

        Raises `KafkaError` for a permanent error.
        """
        retry_log = self._cluster.retry_log
        fetching = f"OffsetFetch for group {self._coordinator.group_id!r}"
        failures = 0
        while True:
            names = [assigned.name for assigned in assignment if assigned.token is not None]
            if not names:
                return {}
            member = _NO_MEMBER if self.member is None else self.member.core.commits_as
            try:
                found = await self._coordinator.fetch(names, member)
            except KafkaError as error:
                if not (
                    error.code.retriable or error.code in _FENCED or error.code in _REBALANCING
                ):
                    raise
                retry_log.failed(fetching, error)
            except ClientError as error:
                retry_log.failed(fetching, error)
            else:
                retry_log.succeeded(fetching)
                return found
            await self._cluster.ports.clock.sleep(self._cluster.pause_ms(failures))
            failures += 1

    async def committed(
        self, names: Iterable[TopicPartition]
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Fetch the group's committed offsets, whether or not the partitions are assigned here."""
        return await self._coordinator.fetch(names, _NO_MEMBER)
