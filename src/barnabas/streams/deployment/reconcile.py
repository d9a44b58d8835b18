"""Creates the internal topics, and corrects the partitions and configs of those that exist."""

from collections.abc import Mapping
from typing import Final

from barnabas import AdminError
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, NewTopic, ResourceType
from barnabas.client.errors import is_denial
from barnabas.streams.deployment.decision import Decision
from barnabas.streams.deployment.manifest import TopicRecord
from barnabas.streams.deployment.topic_configs import (
    ESSENTIAL,
    TIME_LIMIT,
    deletes,
    differing,
    overruled,
    wanted_configs,
    windowed_changelogs,
)
from barnabas.streams.errors import is_recoverable, root_cause
from barnabas.streams.topics import MetadataAccess, topic_id
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.windows import FOREVER
from barnabas.wire.errors import ErrorCode, KafkaError

_INVALID: Final = (ErrorCode.INVALID_CONFIG, ErrorCode.POLICY_VIOLATION)


def without_manifest(plan: TopologyPlan, error: BaseException) -> list[str]:
    """Return the warning for a manifest topic that cannot be used, if there are internal topics.

    The manifest topic records what is deployed. The application may start without it, because
    earlier releases needed no permission for that topic.
    """
    warning = (
        f"Cannot use topic {plan.manifest_topic!r}: {str(error).rstrip('.')}. Without it a changed "
        "topology may go unnoticed. Create it with 2 partitions and cleanup.policy=compact, and "
        "allow Read and Write on it."
    )
    return [warning] if plan.internal_topics else []


class Reconciler:
    """Makes the internal topics match the plan in a `Decision`, the result of a deployment check.

    If it cannot correct a config or create the manifest topic, it adds a message to the decision's
    `verdict`: a warning, or a refusal that prevents the start. With `dry_run`, the broker only
    validates the changes.
    """

    def __init__(self, access: MetadataAccess, decision: Decision, *, dry_run: bool) -> None:
        self._access = access
        self._decision = decision
        self._dry_run = dry_run
        self._plan = plan = decision.plan
        self._wanted = wanted_configs(plan, access.settings.topic_configs)
        counts = decision.layout.partitions
        self._needed = {name: counts[name] for name in plan.internal_topics if counts[name]}
        self._needed[plan.manifest_topic] = 2
        self._configs: dict[str, dict[str, str]] = {}
        self._expired: dict[str, int] = {}

    async def create(self) -> None:
        """Create the topics that are missing. Raises `TopologyError`."""
        replicas = self._access.settings.streams.replication_factor
        missing = [
            NewTopic(name, count, replicas, self._wanted[name])
            for name, count in self._needed.items()
            if name not in self._decision.existing
        ]
        try:
            if missing:
                await self._access.admin.create_topics(missing, validate_only=self._dry_run)
        except AdminError as failed:
            # An old broker does not know the limit on future times, and a hosted one may forbid it.
            invalid = (
                n for n, e in failed.failures.items() if getattr(e, "code", None) in _INVALID
            )
            if [name for name in invalid if self._wanted[name].pop(TIME_LIMIT, None)]:
                await self.create()
                return
            for name, error in failed.failures.items():
                if isinstance(error, KafkaError) and error.code == ErrorCode.TOPIC_ALREADY_EXISTS:
                    continue
                if is_recoverable(error):
                    raise error from None
                if name != self._plan.manifest_topic:
                    raise TopologyError(
                        f"Cannot create internal topic {name!r} with {self._needed[name]} partitions: {error}"
                    ) from error
                del self._needed[name]
                self._decision.verdict.warnings += without_manifest(self._plan, error)
        self._configs |= {topic.name: self._wanted[topic.name] for topic in missing}

    async def grow(self) -> None:
        """Add missing partitions. The deployment check has ensured that no key moves."""
        for name, count in self._needed.items():
            if name in self._decision.existing and self._decision.existing[name].partitions < count:
                try:
                    await self._access.admin.create_partitions(
                        {name: count}, validate_only=self._dry_run
                    )
                except AdminError as failed:
                    error = root_cause(failed)
                    if is_recoverable(error):
                        raise error from None
                    # INVALID_PARTITIONS means that the topic has already grown.
                    if getattr(error, "code", None) != ErrorCode.INVALID_PARTITIONS:
                        raise TopologyError(
                            f"Cannot add partitions to {name!r}: {error}. Call "
                            f"`admin.create_partitions({{{name!r}: {count}}})` or run "
                            f"`barnabas topics alter {name} --partitions {count}`."
                        ) from error

    async def configure(self) -> None:
        """Correct the configs of the topics that exist."""
        decision, given = self._decision, self._access.settings.topic_configs
        decision.verdict.warnings += overruled(self._plan, given)
        for name in filter(decision.existing.__contains__, self._needed):
            actual = await self._actual(name)
            changes = differing(self._wanted[name], actual)
            if name in self._plan.repartition_topics and "segment.bytes" not in given:
                changes.pop("segment.bytes", None)  # only a default; an operator may tune it
            self._note_expiry(name, actual)
            altered = not changes or await self._alter(name, changes, actual)
            self._configs[name] = self._wanted[name] if altered else actual

    def _as_created(self, name: str) -> dict[str, str]:
        """Return the configs that Java, or an earlier release with no manifest, gives the topic."""
        topic = self._plan.internal_topics.get(name)
        given = {**topic.configs, **self._access.settings.topic_configs} if topic else {}
        return self._wanted[name] | given

    async def _actual(self, name: str) -> dict[str, str]:
        resource, keys = ConfigResource(ResourceType.TOPIC, name), {*ESSENTIAL, *self._wanted[name]}
        try:
            found = (await self._access.admin.describe_configs([resource], sorted(keys)))[resource]
        except AdminError as error:
            if not is_denial(root_cause(error)):
                raise
            self._decision.verdict.warnings.append(
                "The configs of the internal topics cannot be verified. Allow DescribeConfigs and "
                f"AlterConfigs on the topics with prefix {self._plan.application_id}-."
            )
            record = self._decision.manifest.topics.get(name)
            return (record.configs if record else {}) or self._as_created(name)
        if TIME_LIMIT not in found:
            self._wanted[name].pop(TIME_LIMIT, None)
        return {key: entry.value or "" for key, entry in found.items()}

    def _note_expiry(self, name: str, actual: Mapping[str, str]) -> None:
        """Record the time before which retention may have deleted a changelog's records."""
        trimmed = any(
            log.start for (topic, _), log in self._decision.bounds.items() if topic == name
        )
        if not (trimmed and deletes(actual)) or name in self._plan.repartition_topics:
            return
        kept_ms = int(actual.get("retention.ms", -1))
        if name in windowed_changelogs(self._plan):
            if kept_ms >= 0:
                self._expired[name] = self._access.cluster.ports.clock.wall_ms() - kept_ms
        elif not deletes(self._as_created(name)):
            self._expired[name] = FOREVER

    async def _alter(
        self, name: str, changes: Mapping[str, str], actual: Mapping[str, str]
    ) -> bool:
        steps = [ConfigChange(key, AlterOp.SET, value) for key, value in changes.items()]
        try:
            await self._access.admin.incremental_alter_configs(
                {ConfigResource(ResourceType.TOPIC, name): steps}, validate_only=self._dry_run
            )
        except AdminError as error:
            if is_recoverable(error):
                raise
            # Wrong retention alone is only a warning. `_note_expiry` records its effect, so that a
            # restore that would lack records is refused.
            compacts = "compact" in actual.get("cleanup.policy", "")
            wrong_policy = compacts == (name in self._plan.repartition_topics)
            wrong_policy &= name not in windowed_changelogs(self._plan)
            unsafe = wrong_policy or "message.timestamp.type" in changes
            verdict, sets = (
                self._decision.verdict,
                "".join(f" --set {k}={v}" for k, v in changes.items()),
            )
            (verdict.refusals if unsafe else verdict.warnings).append(
                f"Cannot correct the configs of {name!r}: {str(root_cause(error)).rstrip('.')}. Run `barnabas topics alter {name}{sets}`."
            )
            return False
        return True

    async def records(self) -> dict[str, TopicRecord]:
        """Return the manifest's entries for the internal topics, as they are after the changes."""
        records = {}
        await self._access.cluster.refresh(self._needed)
        for name, count in self._needed.items():
            state = await self._access.cluster.topic(name)
            before = self._decision.manifest.topics.get(name, TopicRecord("", 0))
            expired = max(before.expired_before_ms, self._expired.get(name, -1))
            records[name] = TopicRecord(
                topic_id(state), count, (), self._configs.get(name, before.configs), expired
            )
        return records
