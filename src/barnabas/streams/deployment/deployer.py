"""Deploys a topology: compares it with the manifest, prepares its topics, and records it.

The *manifest* is a record in the cluster that describes the deployed topology. Every instance runs
the comparison when it starts. Only the group's leader replaces the topology in an existing
manifest, and only while no other topology has tasks. So an instance that never gets to run leaves
no trace of its topology there.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from barnabas import AdminError, OffsetAndMetadata
from barnabas.client.errors import ClientError, is_denial
from barnabas.streams.deployment.decision import Decision, decide
from barnabas.streams.deployment.manifest import InputPosition, Manifest
from barnabas.streams.deployment.manifest_topic import ManifestTopic
from barnabas.streams.deployment.positions import resume_all
from barnabas.streams.deployment.reconcile import Reconciler, without_manifest
from barnabas.streams.deployment.survey import read_positions, read_snapshot
from barnabas.streams.deployment.verdict import Verdict
from barnabas.streams.errors import root_cause
from barnabas.streams.protocol import Topics
from barnabas.streams.topics import (
    PROPAGATION_MS,
    MetadataAccess,
    check_sinks,
    current_topics,
    describe,
    output_topics,
    topic_id,
)
from barnabas.streams.topology.batches import OutputBatch
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.timing import Timing
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

_log = get_logger("barnabas.streams")


class Deployer:
    """Runs the deployment checks for one process, and keeps the current manifest.

    Methods raise `TopologyError` if the deployment is refused, and may raise the client's errors.
    """

    def __init__(
        self,
        access: MetadataAccess,
        plan: TopologyPlan,
        had_changelog: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.access = access
        self.plan = plan
        """The topology's plan.

        After `start` or `check`, its stores and repartition topics have the names that they were
        deployed under, even if the program now generates other names.
        """
        self.manifest = Manifest()
        """The current manifest.

        Its `home`, the id of the manifest topic, is empty if the application may not use that
        topic.
        """
        self._had_changelog = had_changelog
        self._topic = ManifestTopic(access)
        self._input_ids: dict[str, str] = {}
        self._warned: set[str] = set()

    async def _decide(self, *, rename: bool) -> Decision:
        async def attempt() -> Decision:
            try:
                snapshot = await read_snapshot(
                    self.access, self.plan, self._had_changelog, rename=rename
                )
            except AdminError as error:
                raise root_cause(error) from None
            return decide(snapshot, self.access.settings)

        cluster = self.access.cluster
        decision = await cluster.repeating(attempt)
        if decision.lacks_topics or (decision.first and decision.verdict.refusals):
            # Another instance may be creating the topics right now, so wait and check again.
            await cluster.ports.clock.sleep(PROPAGATION_MS)
            decision = await cluster.repeating(attempt)
        return decision

    def _enforce(self, verdict: Verdict) -> None:
        if verdict.refusals:
            raise TopologyError("\n".join(verdict.refusals))
        for warning in verdict.warnings:
            if warning not in self._warned:
                self._warned.add(warning)
                _log.warning("%s", warning)

    async def check(self) -> Verdict:
        """Return the refusals and warnings that a start would get, without changing anything."""
        try:
            Timing(self.plan, sorts=self.access.settings.streams.max_task_idle_ms >= 0).check()
            await current_topics(self.access.cluster, self.plan)
            decision = await self._decide(rename=True)
            self.plan = decision.plan
            if not decision.verdict.refusals:
                reconciler = Reconciler(self.access, decision, dry_run=True)
                await reconciler.configure()
                await reconciler.create()
                await reconciler.grow()
        except TopologyError as error:
            return Verdict([str(error)])
        outputs = output_topics(self.plan, self.access.settings)
        found = await describe(self.access.cluster, self.plan, outputs)
        decision.verdict.warnings += [
            f"Output topic {topic!r} does not exist. The start fails unless the cluster creates it."
            for topic in outputs
            if topic not in found
        ]
        return decision.verdict

    async def start(self, check_local: Callable[[Decision], None]) -> Topics:
        """Check the topology at an instance's start, and create and configure its topics.

        Nothing is created if the comparison refuses the start, or if `check_local` raises.
        """
        await self.access.cluster.retrying(lambda: current_topics(self.access.cluster, self.plan))
        decision = await self._decide(rename=True)
        self.plan = decision.plan
        self._enforce(decision.verdict)
        check_local(decision)
        await check_sinks(self.access, self.plan)
        return await self._apply(decision, leads=False)

    async def deploy(self) -> Topics:
        """As the group's leader, check and record the topology before its tasks are assigned."""
        decision = await self._decide(rename=False)
        self._enforce(decision.verdict)
        return await self._apply(decision, leads=True)

    async def _apply(self, decision: Decision, *, leads: bool) -> Topics:
        reconciler = Reconciler(self.access, decision, dry_run=False)

        async def attempt() -> Topics:
            try:
                if not leads:
                    await reconciler.configure()
                    self._enforce(decision.verdict)
                await reconciler.create()
                self._enforce(decision.verdict)
                if leads or decision.first:
                    await reconciler.grow()
            except AdminError as error:
                raise root_cause(error) from None
            topics = await current_topics(self.access.cluster, self.plan)
            if any(
                topics.layout.partitions[t] and t not in topics.ids
                for t in self.plan.internal_topics
            ):
                raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, "internal topics are being made")
            await self._record(decision, reconciler, leads=leads)
            return Topics(decision.layout, topics.ids)

        return await self.access.cluster.repeating(attempt)

    async def _record(self, decision: Decision, reconciler: Reconciler, *, leads: bool) -> None:
        records = await reconciler.records()
        home = records.pop(self.plan.manifest_topic, None)
        manifest = replace(decision.manifest, topics=decision.manifest.topics | records)
        if home is None:
            self.manifest = self.manifest if self.manifest.sources else manifest
            return
        self.manifest = manifest = replace(manifest, home=home.id)
        if not leads and not decision.first and (stored := decision.stored) is not None:
            # Record how far retention may have deleted changelog records, without waiting for the
            # leader. This instance has just corrected the topics' configs, so the leader could not
            # tell that retention had been on.
            seen = {
                name: replace(old, configs=new.configs, expired_before_ms=new.expired_before_ms)
                for name, old in stored.topics.items()
                if (new := records.get(name))
            }
            manifest = replace(stored, topics=stored.topics | seen)
        if manifest == decision.stored or (
            not leads and await self._topic.manifest() != decision.stored
        ):
            return
        try:
            await self._topic.write(manifest, decision.positions(manifest))
        except (ClientError, KafkaError) as error:
            if decision.stored is not None or not is_denial(root_cause(error)):
                raise
            self.manifest = replace(manifest, home="")
            self._enforce(Verdict([], without_manifest(self.plan, root_cause(error))))

    async def resume(
        self,
        inputs: Sequence[TopicPartition],
        committed: Mapping[TopicPartition, OffsetAndMetadata],
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the offsets at which tasks resume: `committed`, corrected from the manifest.

        Partitions that have no offset in either place are left out.
        """
        if not inputs:
            return {}
        if self.manifest.home:
            if (stored := await self._topic.manifest()) is None:
                await self.deploy()
            else:
                self.manifest = stored
        cluster, topics = self.access.cluster, sorted({topic for topic, _ in inputs})
        await cluster.retrying(lambda: cluster.refresh(topics))
        self._input_ids |= {topic: topic_id(await cluster.topic(topic)) for topic in topics}
        offsets, verdict = {name: committed.get(name) for name in inputs}, Verdict()
        saved = await read_positions(self.access, self.manifest, self._input_ids, offsets)
        found = resume_all(self.plan.application_id, self.manifest, offsets, saved, verdict)
        self._enforce(verdict)
        return found

    def positions(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> OutputBatch:
        """Return the records that copy a commit's offsets to the manifest's topic."""
        epoch, home = self.manifest.epoch, self.manifest.home
        return self._topic.batch(
            InputPosition(
                topic, number, self._input_ids[topic], at.offset, at.metadata or "", epoch, home
            )
            for (topic, number), at in offsets.items()
            if home
        )
