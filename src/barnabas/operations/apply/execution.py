"""Validates a plan on the cluster, and executes it.

Kafka has no transaction for metadata. So the cluster validates all that it can before the first
change, deletions come after additions, and a run that fails midway can be repeated. A run ends by
comparing again, which also makes it safe for several to apply the same file at once.

An application records its claims before its first change, and gives one up only after its last. So a
run that dies leaves nothing without an owner, and of two runs that clash, one changes nothing.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import partial
from typing import Final, TypeAlias

from barnabas.backup.pauses import entries_of
from barnabas.backup.topic_restore import write_entries
from barnabas.client.admin.acls import AclBinding, AclBindingFilter
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.credentials import ScramMechanism
from barnabas.client.admin.data_loss import count_records, losses_of
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.new_topics import wait_for_leaders
from barnabas.client.admin.queues import (
    NewQueue,
    QueuePlan,
    QueueRefused,
    plan_queue,
    run_queue_plan,
)
from barnabas.client.cluster import Cluster
from barnabas.client.compacted_topic import UnusableTopic
from barnabas.client.errors import ClientError, is_denial
from barnabas.operations.apply.claims import Ownership, Wishes
from barnabas.operations.apply.owner_topic import propose, read_record
from barnabas.operations.apply.plan import HIDDEN, Credential, Plan, make_plan
from barnabas.operations.apply.spec import Spec
from barnabas.operations.apply.state import (
    Access,
    read_access,
    read_state,
    try_password,
    visible_acls,
)
from barnabas.operations.apply.webhook_topic import chosen_size_limit
from barnabas.operations.apply.wishes import with_spec
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.explain import explain
from barnabas.operations.ownership import Owners, read_owners
from barnabas.security.scram import MECHANISMS
from barnabas.wire.backoff import delays_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.events import CONFIG as STORE_CONFIG

AFTER_A_FAILURE: Final = "A part of the file may have been applied. A new run does the rest."
_ATTEMPTS: Final = 30
"""How often other runs may change the owners first."""
PasswordCheck: TypeAlias = Callable[[str, str, str], Awaitable[bool | None]]
"""Takes a mechanism, a user and a password, as `try_password` does."""


class Applier:
    """Applies one file to one cluster. Its methods raise `Failure`, with no secret in the text.

    A node passes `access` and `has_password`, because it knows more than a client can find out.
    `is_alone` says that the cluster serves only this file, so that no owners are read or recorded.
    """

    def __init__(
        self,
        cluster: Cluster,
        spec: Spec,
        *,
        prune: bool = False,
        access: Access | None = None,
        has_password: PasswordCheck | None = None,
        wishes: Wishes | None = None,
        is_alone: bool = False,
    ) -> None:
        self._wishes, self._is_alone = wishes or Wishes(), is_alone
        self._cluster, self._admin = cluster, Admin.over(cluster)
        self._spec, self._prune, self._access = spec, prune, access
        self._has_password = has_password or partial(try_password, cluster)

    async def prepare(self, show: Callable[[Plan], None]) -> Plan:
        """Compare, pass the plan to `show`, validate it, and add the records at risk to it."""
        admin, now_ms = self._admin, self._cluster.ports.clock.wall_ms()
        with explained(self._spec, "Nothing was changed."):
            plan = await self._compare()
            show(plan)
            _refuse_problems(plan)
            await self._alter(plan, validate_only=True)
            plan.risks += await losses_of(admin, _config_steps(plan), now_ms, only_now=True)
            for name in plan.deleted_topics:
                plan.risks.append(f"{name} has {await count_records(admin, name)}.")
        return plan

    async def execute(self, plan: Plan, progress: Callable[[str], None] = lambda _: None) -> None:
        """Make the changes, and wait until the cluster shows them. `progress` gets each stage."""
        await self.claim(plan)
        progress("adding and changing")
        await self.add(plan)
        await self.finish(plan, progress)

    async def claim(self, plan: Plan) -> None:
        """Record the owners. If they have changed since the plan, check it against the new ones."""
        if self._is_alone:
            return
        with explained(self._spec, "Nothing was changed."):
            for _ in range(_ATTEMPTS):
                if (record := await read_record(self._cluster)).claims == plan.ownership.claims:
                    return
                if record != plan.ownership.record:
                    _refuse_problems(again := await self._compare())
                    plan.limit_to(again)
                if plan.ownership.claims != plan.ownership.record.claims:
                    await propose(self._cluster, plan.ownership.record, plan.ownership.claims)
            raise Failure("Other runs keep changing the owners.", Exit.TIMED_OUT, "Try again.")

    async def add(self, plan: Plan) -> None:
        """The stage after `claim`, which takes nothing away."""
        admin = self._admin
        with explained(self._spec, AFTER_A_FAILURE):
            await self._alter(plan, validate_only=False)
            await wait_for_leaders(
                self._cluster, [t.name for t in plan.new_topics if t.name not in plan.hidden_topics]
            )
            # Each queue is planned again, because it depends on the queues and configs before it.
            for queue in self._spec.queues:
                await run_queue_plan(admin, self._cluster, await self._plan_queue(queue))
            await self._set_passwords(c for c in plan.credentials if not self._is_callers(c))
            await admin.create_acls(plan.new_acls)
            if plan.pauses:
                await write_entries(self._cluster, entries_of((), plan.pauses.values()))

    async def finish(self, plan: Plan, progress: Callable[[str], None] = lambda _: None) -> None:
        """The last stage, which deletes."""
        admin, own = self._admin, [each for each in plan.credentials if self._is_callers(each)]
        with explained(self._spec, AFTER_A_FAILURE):
            progress("deleting")
            # The id makes sure that a topic which was created again since the plan is not deleted.
            topics = [id_ if any(id_) else name for name, id_ in plan.deleted_topics.items()]
            await _ignoring(ErrorCode.UNKNOWN_TOPIC_ID, admin.delete_topics(topics))
            for user, mechanism, _ in plan.deleted_credentials:
                call = admin.alter_user_scram_credentials({user: None}, _number(mechanism))
                await _ignoring(ErrorCode.RESOURCE_NOT_FOUND, call)
            await admin.delete_acls(AclBindingFilter(**asdict(acl)) for acl in plan.deleted_acls)
            if plan.lines and not own:
                progress("waiting for the brokers")
                await self._wait_until_visible(plan)
            await self._release(plan.ownership)
            # The caller's password is last, because no new connection works after it has changed.
            await self._set_passwords(own)

    def _is_callers(self, credential: Credential) -> bool:
        sasl = self._cluster.config.security.sasl
        return sasl is not None and credential.user == sasl.username

    async def _release(self, done: Ownership) -> None:
        """Record the ids of the new topics, and end the claims on what is gone."""
        for _ in range(_ATTEMPTS if done.wishes.application else 0):
            now = await self._ownership(replace(done.wishes, takes=()), done.acls)
            claims = now.after(done.ended)
            if now.problems or now.record.revision is None or claims == now.record.claims:
                return
            await propose(self._cluster, now.record, claims)

    async def _ownership(self, wishes: Wishes, acls: Collection[AclBinding]) -> Ownership:
        record = await read_record(self._cluster, is_needed=bool(wishes.application))
        ids = {name: each.id.hex() for name, each in (await self._admin.list_topics()).items()}
        return Ownership(wishes, record, acls, ids)

    async def _compare(self, owners: Owners | None = None) -> Plan:
        spec = self._spec
        hooks = [ConfigResource(ResourceType.TOPIC, name) for name in spec.webhook_topics]
        sections = spec.compared.union(["topics"] * bool(hooks), ["quotas"] * bool(spec.quotas))
        named = [*spec.configs, *hooks]
        state = await read_state(self._admin, sections, named, everything=self._prune)
        state.owners = owners or await read_owners(
            self._cluster, state.configs, services=self._prune
        )
        state.queues = {queue: await self._plan_queue(queue) for queue in spec.queues}
        sets_limit = any(each.get("message.max.bytes") for each in spec.configs.values())
        for topic, needed in spec.webhook_topics.items():
            existing = topic if topic in state.topics else None
            if needed and not (sets_limit or await chosen_size_limit(self._admin, existing)):
                state.webhook_configs[topic] = needed
        if not self._is_alone:
            acls = state.acls or await visible_acls(self._admin)
            state.ownership = await self._ownership(with_spec(self._wishes, spec, state), acls)
        if spec.compared & {"users", "acls"}:
            state.access = self._access = self._access or await read_access(self._cluster)
        for name, user in spec.users.items():
            for each in state.users.get(name, ()):
                if user.password is not None:
                    state.passwords[name, each] = await self._has_password(
                        each, name, user.password
                    )
        return make_plan(spec, state, prune=self._prune)

    async def _plan_queue(self, queue: NewQueue) -> QueuePlan:
        try:
            return await plan_queue(self._admin, queue)
        except QueueRefused as error:
            raise Failure(self._spec.located(queue.topic, printable(str(error)))) from None

    async def _alter(self, plan: Plan, *, validate_only: bool) -> None:
        admin = self._admin
        for step in _config_steps(plan):
            await admin.incremental_alter_configs(step, validate_only=validate_only)
        await admin.create_topics(plan.new_topics, if_not_exists=True, validate_only=validate_only)
        grown = admin.create_partitions(plan.partitions, validate_only=validate_only)
        await _ignoring(ErrorCode.INVALID_PARTITIONS, grown, "already has")
        await admin.alter_client_quotas(plan.quotas, validate_only=validate_only)

    async def _set_passwords(self, credentials: Iterable[Credential]) -> None:
        for user, mechanism, iterations in credentials:
            password = self._spec.users[user].password
            assert password is not None, "None would delete the credential"
            await self._admin.alter_user_scram_credentials(
                {user: password}, _number(mechanism), iterations=iterations
            )

    async def _wait_until_visible(self, done: Plan) -> None:
        clock = self._cluster.ports.clock
        deadline_ms = clock.monotonic_ms() + self._cluster.config.api_timeout_ms
        delays = delays_ms(40, 1000)
        # The owners are not read again, because the new ACLs may show more or less of them.
        owners = replace(done.owners, pauses={**done.owners.pauses, **done.pauses})
        while True:
            try:
                plan = await self._compare(owners)
                is_blind = plan.ownership.record.revision is None
                if is_blind or (plan.hidden_topics and not done.hidden_topics):
                    return  # the file's ACLs hide the owners or its topics from the caller
                left = plan.problems + plan.lines
            except (AdminError, KafkaError) as error:
                if all(map(is_denial, causes(error))):
                    return  # the file has taken away the caller's right to look
                left = [str(error)]
            if not left:
                return
            if clock.monotonic_ms() >= deadline_ms:
                raise Failure(f"The cluster still differs: {printable(left[0])}", Exit.TIMED_OUT)
            await clock.sleep(next(delays))


@contextmanager
def explained(spec: Spec, outcome: str) -> Iterator[None]:
    """Turn errors into a `Failure` that says the `outcome`, and has no secret of `spec`."""
    try:
        yield
    except (Failure, AdminError, KafkaError, ClientError, UnusableTopic) as error:
        failure = explain(error) or Failure(str(error))
        message = failure.message
        if isinstance(error, AdminError):
            item = next(iter(error.failures))
            if f"Unknown topic config name: {STORE_CONFIG}" in message:
                name = getattr(item, "name", item)
                message = f"Apache Kafka has no event stores. List {name} under `topics`."
            message = spec.located(getattr(item, "name", item), message)
        # Brokers quote the values that they refuse.
        for secret in sorted(filter(str.strip, spec.secrets), key=len, reverse=True):
            message = message.replace(printable(secret.strip()), HIDDEN)
        raise Failure(message, failure.code, f"{outcome} {failure.hint or ''}".strip()) from error


def _refuse_problems(plan: Plan) -> None:
    if plan.problems:
        raise Failure("\n".join(map(printable, dict.fromkeys(plan.problems))))


def _config_steps(plan: Plan) -> list[dict[ConfigResource, list[ConfigChange]]]:
    """A topic's own configs come first. They may exempt it from a shorter default retention."""
    order = sorted({(resource.kind, not resource.name) for resource in plan.configs})
    return [{r: c for r, c in plan.configs.items() if (r.kind, not r.name) == at} for at in order]


def causes(error: BaseException) -> list[BaseException]:
    """The errors of an admin call's items, or the error itself."""
    return list(error.failures.values()) if isinstance(error, AdminError) else [error]


def _number(mechanism: str) -> ScramMechanism:
    return ScramMechanism(MECHANISMS[mechanism].number)


async def _ignoring(code: ErrorCode, call: Awaitable[object], text: str = "") -> None:
    """Await a call. The error `code` with `text` only means that another run was faster."""
    try:
        await call
    except AdminError as error:
        others = {
            item: cause
            for item, cause in error.failures.items()
            if not (isinstance(cause, KafkaError) and cause.code is code and text in str(cause))
        }
        if others:
            raise AdminError(others, {}) from None
