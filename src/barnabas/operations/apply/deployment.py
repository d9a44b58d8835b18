"""Deploys a file that has a `name`: its logins, connectors and webhooks, and all that `Applier` does.

`login_plan.py` plans the logins. The order of the changes leaves no gap: rights are granted before a
file, connector or webhook needs them, and are revoked last. A first password is written to its file
before its user exists, so a run that fails midway loses none that is needed.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from barnabas.client.admin.api import Admin
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.connect.connectors import BUILT_IN
from barnabas.connect.runtime.calls import in_thread
from barnabas.operations.apply.application import Application
from barnabas.operations.apply.claims import Claim, Thing, Wishes, covers, refusal
from barnabas.operations.apply.execution import AFTER_A_FAILURE, Applier, explained
from barnabas.operations.apply.login_files import LoginFiles
from barnabas.operations.apply.login_plan import Choices, LoginPlan
from barnabas.operations.apply.logins import client_file, login_in, mechanism_for, with_login
from barnabas.operations.apply.plan import Plan
from barnabas.operations.apply.rights import login_of, used_topics
from barnabas.operations.apply.webhook_topic import check_topic, stored_webhooks, write_webhooks
from barnabas.operations.apply.webhooks import Webhook
from barnabas.operations.apply.wishes import of_application
from barnabas.operations.exits import Exit, Failure
from barnabas.wire.errors import KafkaError
from barnabas.wire.share_tags import RETRY_PREFIX
from barnabas.wording import counted

T = TypeVar("T")
Config = dict[str, str]
_OWNER: Final = "barnabas.application"
"""The setting that says which application has deployed a connector."""


class Rest(Protocol):
    """A client of Connect's REST API."""

    def __call__(self, method: str, *segments: object, query: str = "", body: object = None) -> Any:
        """Send a request, and return the response's JSON. Raises `Failure`."""


class Target(NamedTuple):
    """Where an application goes."""

    admin: Mapping[str, object]
    """The administrator's client settings."""
    connect: Rest | None
    folder: Path
    """Where the programs' files are."""
    renewed: Collection[str] = ()
    """The logins that are to get a new password, without the application's name."""
    is_connect_named: bool = True
    """False if `connect` is only the default address, at which there may be no worker."""
    takes: Collection[str] = ()
    """The names that change their owner, or prefixes of them with `*`."""
    retires: bool = False
    """Whether the old version has stopped, so that its rights and passwords end."""


class Deployment:
    """One run. `prepare` changes nothing, and `execute` makes its changes. Both raise `Failure`."""

    def __init__(self, application: Application, target: Target, *, prune: bool = False) -> None:
        spec = application.spec
        self._spec, self._application, self._target, self._prune = spec, application, target, prune
        self._name, self._mechanism = str(application.name), mechanism_for(target.admin)
        given = Wishes(takes=target.takes, retires=target.retires or prune)
        self._wishes = of_application(application, given)
        self._own = Plan()
        """The lines, notes, risks and problems beyond those of `Applier`."""
        self._files: dict[str, Config] = {}
        # These two have what is to change. None stands for a deletion.
        self._connectors: dict[str, Config | None] = {}
        self._webhooks: dict[str, Webhook | None] = {}
        self._former_queues: list[tuple[str, str]] = []
        spec.secrets |= application.secrets
        spec.used_topics = used_topics(application)

    async def prepare(self, cluster: Cluster, show: Callable[[Plan], None]) -> Plan:
        """Compare, and validate on the cluster and in Connect. `show` gets the plan."""
        with explained(self._spec, "Nothing was changed."):
            cluster_id = str((await Admin.over(cluster).describe_cluster()).cluster_id)
            self._folder = LoginFiles(self._target.folder, self._name, cluster_id)
            connectors = await in_thread(partial(self._deployed_connectors, cluster_id))
            webhooks = await self._deployed_webhooks(cluster)
            login = partial(login_of, self._application)
            stored = {login(n, "webhook"): (h.user, h.password) for n, h in webhooks.items()}
            for name, config in connectors.items():
                stored[login(name, "connector")] = login_in(config, "admin.override.")
            self._logins = LoginPlan(self._spec, self._application, self._folder, self._own)
            await self._logins.prepare(
                cluster,
                stored,
                Choices(self._mechanism, self._target.renewed, self._target.retires, self._prune),
            )
            await self._plan_former_queues(Admin.over(cluster))
            self._plan_files()
            self._plan_webhooks(webhooks)
            await in_thread(partial(self._plan_connectors, connectors))

        def complete(plan: Plan) -> None:
            plan.risks += self._logins.doubts(plan)
            for part in ("lines", "notes", "risks", "problems"):
                getattr(plan, part).extend(getattr(self._own, part))
            show(plan)

        return await self._applier(cluster).prepare(complete)

    async def execute(self, cluster: Cluster, plan: Plan) -> None:
        """Make the changes. A connector stops before its login goes, and starts after it has come."""
        applier, files = self._applier(cluster), self._files.items()
        await applier.claim(plan)
        with explained(self._spec, AFTER_A_FAILURE):
            for program, settings in files:
                if settings and login_of(self._application, program) not in self._logins.rotated:
                    self._folder.write(program, settings)
            await in_thread(partial(self._change_connectors, deleting=True))
        await applier.add(plan)
        with explained(self._spec, AFTER_A_FAILURE):
            for program, settings in files:
                if login_of(self._application, program) in self._logins.rotated:
                    self._folder.write(program, settings)
            await write_webhooks(cluster, self._webhooks)
            await in_thread(partial(self._change_connectors, deleting=False))
            for group, topic in self._former_queues:
                await Admin.over(cluster).delete_share_group_offsets(group, [topic])
        await applier.finish(plan)
        for program in self._logins.removed:
            self._folder.write(program, None)

    def _applier(self, cluster: Cluster) -> Applier:
        return Applier(cluster, self._spec, prune=self._prune, wishes=self._wishes)

    def _deployed_connectors(self, cluster_id: str) -> dict[str, Config]:
        if (rest := self._target.connect) is None:
            return {}
        try:
            # This comes first, so that no secret goes to the worker of another cluster.
            if rest("GET").get("kafka_cluster_id") != cluster_id:
                hint = "Name a worker of this one with --connect-url."
                raise Failure("The Connect worker belongs to another cluster.", Exit.USAGE, hint)
            found = rest("GET", "connectors", query="expand=info&expand=status&secrets=true")
        except Failure as error:
            if self._application.connectors:
                raise
            if self._target.is_connect_named:
                self._own.notes.append(f"Former connectors were not looked for. {error.message}")
            return {}
        configs = {name: each["info"]["config"] for name, each in found.items()}
        for name, each in found.items():
            parts = [each["status"]["connector"], *each["status"]["tasks"]]
            if configs[name].get(_OWNER) == self._name and "FAILED" in [p["state"] for p in parts]:
                command = f"barnabas connect status {quote(name)}"
                self._own.notes.append(f"The connector {name} has failed. `{command}` says why.")
        return configs

    async def _deployed_webhooks(self, cluster: Cluster) -> dict[str, Webhook]:
        if self._application.webhooks:
            await check_topic(cluster)
        try:
            return await stored_webhooks(cluster)
        except KafkaError as error:
            if self._application.webhooks or not is_denial(error):
                raise
            return {}

    async def _plan_former_queues(self, admin: Admin) -> None:
        """Find the topics in which a queue's group still has offsets, although the queue has moved."""
        names = sorted({each.group for each in self._spec.queues})
        groups = await partial_results(admin.describe_share_groups(names))
        for group, offsets in (
            await partial_results(admin.list_share_group_offsets(groups))
        ).items():
            needed = [each.topic for each in self._spec.queues if each.group == group]
            for needs in self._application.needs.values():
                needed += needs.reads if any(covers(each, group) for each in needs.groups) else ()
            for topic in sorted({topic for topic, _ in offsets}):
                if topic.startswith(RETRY_PREFIX) or any(covers(each, topic) for each in needed):
                    continue
                lag = sum(each.lag or 0 for name, each in offsets.items() if name[0] == topic)
                text = (
                    f"The group {group} has {counted(lag, 'job')} left in its former topic {topic}."
                )
                # Brokers delete offsets only while a group has no members.
                if self._target.retires and not groups[group].members:
                    self._former_queues.append((group, topic))
                    self._own.lines.append(f"- queue {topic}: group {group}")
                    self._own.risks += [f"{text} They are dropped."] * bool(lag)
                else:
                    hint = "To end that lag, run `barnabas apply --retire` while no worker runs."
                    self._own.notes.append(f"{text} {hint}")

    def _plan_files(self) -> None:
        for program in self._application.needs:
            if (login := login_of(self._application, program)) not in self._logins.unproven:
                user, password = self._logins.current.get(login, (login, None))
                wanted = client_file(self._target.admin, user, password)
                if wanted != (has := self._folder.read(program)):
                    self._files[program] = wanted
                    self._own.lines.append(
                        f"{'~' if has else '+'} file {self._folder.path(program)}"
                    )

    def _plan_webhooks(self, deployed: Mapping[str, Webhook]) -> None:
        wanted = {}
        for hook in self._application.webhooks:
            wanted[hook.name] = own = replace(hook, application=self._name)
            login = login_of(self._application, hook.name, "webhook")
            if now := self._logins.current.get(login):
                wanted[hook.name] = replace(
                    own, user=now[0], password=now[1], mechanism=self._mechanism
                )
        owners = {name: hook.application for name, hook in deployed.items()}
        self._webhooks = self._changes("webhook", wanted, deployed, owners, vars)

    def _plan_connectors(self, deployed: Mapping[str, Config]) -> None:
        wanted, places = {}, {}
        for place, config in self._application.connectors:
            name, own = config["name"], config | {_OWNER: self._name}
            login = login_of(self._application, name, "connector")
            if now := self._logins.current.get(login):
                own = with_login(own, *now, self._mechanism)
            self._own.notes += new_tables(deployed.get(name, {}), own)
            wanted[name], places[name] = own, place
        owners = {name: config.get(_OWNER) for name, config in deployed.items()}
        self._connectors = self._changes("connector", wanted, deployed, owners, dict)
        for name, changed in self._connectors.items():
            if changed and (rest := self._target.connect):
                path = "connector-plugins", changed["connector.class"], "config", "validate"
                try:
                    values = [each["value"] for each in rest("PUT", *path, body=changed)["configs"]]
                except Failure as error:
                    raise Failure(f"{places[name]}: {error.message}", error.code) from None
                if errors := [
                    f"{each['name']}: {text}" for each in values for text in each["errors"]
                ]:
                    raise Failure(f"{places[name]} is invalid. {' '.join(errors)}")

    def _changes(
        self,
        kind: str,
        wanted: Mapping[str, T],
        deployed: Mapping[str, T],
        owners: Mapping[str, str | None],
        settings: Callable[[T], Mapping[str, object]],
    ) -> dict[str, T | None]:
        """Compare connectors or webhooks. The plan shows no values, since any may be a secret."""
        plan, changes = self._own, dict[str, T | None]()
        for name, each in wanted.items():
            old, new = settings(deployed[name]) if name in deployed else {}, settings(each)
            keys = sorted(key for key in {*old, *new} if old.get(key) != new.get(key))
            owner, thing = owners.get(name) or self._name, Thing(kind, name)
            if name not in deployed:
                plan.lines.append(f"+ {kind} {name}")
            elif owner != self._name and not self._wishes.may_take(thing):
                plan.problems.append(refusal(thing, Claim(owner, thing, "lists")))
            elif each == deployed[name]:
                continue
            else:
                plan.lines.append(f"~ {kind} {name}: {', '.join(keys)}")
                if owners[name] is None:
                    plan.risks.append(f"The {kind} {name} was made otherwise, and is replaced.")
                elif owner != self._name:
                    plan.risks.append(f"The {thing} is taken from {owner}.")
            local = map(self._application.local_values.get, map(new.get, keys))
            for variable in sorted(set(filter(None, local))):
                plan.risks.append(
                    f"The environment lacks {variable}, so the {kind} {name} gets "
                    f"{self._application.fallbacks[variable]}, which may be meant for a laptop."
                )
            changes[name] = each
        for name in sorted(n for n in deployed.keys() - wanted.keys() if owners[n] == self._name):
            changes[name] = None
            plan.lines.append(f"- {kind} {name}")
            plan.risks.append(f"The {kind} {name} has left the file, and will be deleted.")
        return changes

    def _change_connectors(self, *, deleting: bool) -> None:
        for name, config in self._connectors.items():
            assert self._target.connect is not None
            if deleting and config is None:
                self._target.connect("DELETE", "connectors", name)
            elif config and not deleting:
                self._target.connect("PUT", "connectors", name, "config", body=config)


def new_tables(old: Config, new: Config) -> list[str]:
    """Say so if a SQL sink's topic is renamed, and its table is named after the topic."""
    kind = new["connector.class"].strip()
    form = new.get("table.name.format") or new.get("collection.name.format") or "${topic}"
    if "${topic}" not in form or not any(
        p.attribute == "SqlSink" and kind in p.names for p in BUILT_IN
    ):
        return []
    before, after = ({*each.get("topics", "").replace(",", " ").split()} for each in (old, new))
    mapped = {
        each.partition(":")[0].strip()
        for each in new.get("topics.to.tables.mapping", "").split(",")
    }
    return [
        f"The connector {new['name']} writes {topic} to a table of its own. To keep the old table, "
        "name it in `table.name.format`."
        for topic in sorted(after - before - mapped if before else ())
    ]
