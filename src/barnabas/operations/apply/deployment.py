"""Deploys a file that has a `name`: its logins, connectors and webhooks, and all that `Applier` does.

A cluster never reveals a password. So each one is kept only where it is used: in a program's file, a
connector's config, or a webhook's record. A run looks there, and knows that a login is its own if
that password works. A login that it can't prove to be its own keeps its password, is never deleted,
and gets other rights only after a confirmation.

Files are written before their logins exist, so a run that fails midway loses no password.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from secrets import token_hex
from shlex import quote
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.connect.runtime.calls import in_thread
from barnabas.operations.apply.application import Application
from barnabas.operations.apply.execution import AFTER_A_FAILURE, Applier, explained
from barnabas.operations.apply.login_files import LoginFiles
from barnabas.operations.apply.logins import (
    client_file,
    grant,
    mechanism_for,
    password_in,
    with_login,
)
from barnabas.operations.apply.plan import Plan
from barnabas.operations.apply.rights import (
    least_rights,
    login_of,
    logins_of,
    overlaps,
    used_topics,
)
from barnabas.operations.apply.spec import Spec
from barnabas.operations.apply.state import read_state, try_password
from barnabas.operations.apply.webhook_topic import check_topic, stored_webhooks, write_webhooks
from barnabas.operations.apply.webhooks import Webhook
from barnabas.operations.exits import Exit, Failure
from barnabas.wire.errors import KafkaError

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


class Deployment:
    """One run. `prepare` changes nothing, and `execute` makes its changes. Both raise `Failure`."""

    def __init__(
        self, spec: Spec, application: Application, target: Target, *, prune: bool = False
    ) -> None:
        self._spec, self._application, self._target, self._prune = spec, application, target, prune
        self._name, self._mechanism = str(application.name), mechanism_for(target.admin)
        self._renewed = {login_of(application, each) for each in target.renewed}
        self._passwords: dict[str, str] = {}
        self._new: dict[str, str] = {}
        """Those of the passwords that this run has made."""
        self._unproven: set[str] = set()
        self._own = Plan()
        """The lines, notes, risks and problems beyond those of `Applier`."""
        # These three have what is to change. None stands for a deletion.
        self._files: dict[str, Config | None] = {}
        self._connectors: dict[str, Config | None] = {}
        self._webhooks: dict[str, Webhook | None] = {}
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
            stored = {login(name, "webhook"): hook.password for name, hook in webhooks.items()}
            for name, config in connectors.items():
                stored[login(name, "connector")] = password_in(config, "admin.override.")
            await self._plan_logins(cluster, stored)
            self._plan_files()
            self._plan_webhooks(webhooks)
            await in_thread(partial(self._plan_connectors, connectors))

        def complete(plan: Plan) -> None:
            changed = {acl.principal for acl in (*plan.new_acls, *plan.deleted_acls)}
            for login in sorted(each for each in self._unproven if f"User:{each}" in changed):
                plan.risks.append(
                    f"The rights of {login} change, but its password is not here. If it is another "
                    "application's login, give this one another `name`."
                )
            for part in ("lines", "notes", "risks", "problems"):
                getattr(plan, part).extend(getattr(self._own, part))
            show(plan)

        return await Applier(cluster, self._spec, prune=self._prune).prepare(complete)

    async def execute(self, cluster: Cluster, plan: Plan) -> None:
        """Make the changes. A connector stops before its login goes, and starts after it has come."""
        with explained(self._spec, AFTER_A_FAILURE):
            for program, settings in self._files.items():
                if settings:
                    self._folder.write(program, settings)
            await in_thread(partial(self._change_connectors, deleting=True))
        await Applier(cluster, self._spec, prune=self._prune).execute(plan)
        with explained(self._spec, AFTER_A_FAILURE):
            await write_webhooks(cluster, self._webhooks)
            await in_thread(partial(self._change_connectors, deleting=False))
            for program in (name for name, settings in self._files.items() if not settings):
                self._folder.write(program, None)

    def _deployed_connectors(self, cluster_id: str) -> dict[str, Config]:
        if (rest := self._target.connect) is None:
            return {}
        try:
            # This comes first, so that no secret goes to the worker of another cluster.
            if rest("GET").get("kafka_cluster_id") != cluster_id:
                hint = "Name a worker of this one with --connect-url."
                raise Failure("The Connect worker belongs to another cluster.", Exit.USAGE, hint)
            found = rest("GET", "connectors", query="expand=info&expand=status")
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

    async def _plan_logins(self, cluster: Cluster, stored: Mapping[str, str | None]) -> None:
        """Add the logins to the spec. `stored` has the passwords of connectors and webhooks."""
        spec, admin = self._spec, Admin.over(cluster)
        has_logins = (sasl := cluster.config.security.sasl) is not None
        state = await read_state(admin, ["users" if has_logins else "acls"], (), everything=False)
        if not has_logins and state.acls is not None:
            hint = "Connect to a listener with SASL, which the programs will then use too."
            raise Failure(
                "The cluster has ACLs, but this listener has no logins.", Exit.USAGE, hint
            )
        if state.acls is None:
            self._own.notes.append("The cluster has no ACLs, so every program may use every topic.")
            rights = {
                each: set[AclBinding]() for each in logins_of(self._application) if has_logins
            }
        else:
            rights = least_rights(spec, self._application)
            self._own.notes += overlaps(rights, state.acls | spec.acls, await admin.list_topics())
            for login in rights.keys() - {acl.principal.partition(":")[2] for acl in spec.acls}:
                if not rights[login]:
                    text = f"{login} may use no topic. If it needs one, add `reads` or `writes`."
                    self._own.notes.append(text)
        if unknown := self._renewed - (rights.keys() - spec.users.keys()):
            raise Failure(
                f"--new-password: apply makes no password for {min(unknown)}.", Exit.USAGE
            )
        listed = {acl.principal.removeprefix("User:") for acl in spec.acls} | spec.users.keys()
        former = {n for n in state.users if n.startswith(f"{self._name}.")} - rights.keys() - listed
        check = partial(try_password, cluster, self._mechanism)
        for login in sorted(rights.keys() | former):
            program = self._program_of(login)
            password = password_in(self._folder.read(program)) if program else stored.get(login)
            if not (password and login in state.users and await check(login, password)):
                password = None
            if login in former:
                self._plan_former(login, is_proven=password is not None)
            else:
                self._plan_password(login, password, exists=login in state.users)
        # This trial leaves a failed login in the broker's log, so it is made only if in doubt.
        is_doubtful = bool(self._new and sasl and sasl.mechanism != self._mechanism)
        if is_doubtful and await check("trial-of-barnabas-apply", token_hex()) is None:
            raise Failure(f"The logins need {self._mechanism}, which this listener lacks.")
        spec.secrets.update(self._passwords.values())
        grant(spec, rights, self._new)

    def _program_of(self, login: str) -> str | None:
        part = login.removeprefix(f"{self._name}.")
        return None if part.startswith(("connector.", "webhook.")) or "/" in part else part

    def _plan_password(self, login: str, working: str | None, *, exists: bool) -> None:
        user, program = self._spec.users.get(login), self._program_of(login)
        is_renewed = login in self._renewed
        if user and user.password:
            self._passwords[login] = user.password
        elif working and not is_renewed:
            self._passwords[login] = working
        elif exists and program and not is_renewed:
            self._unproven.add(login)
            self._own.notes.append(
                f"The login {login} keeps its password, which is not in {self._folder.path(program)}. "
                f"Copy that file from where it was written, or give `--new-password {program}`."
            )
        else:
            self._passwords[login] = self._new[login] = token_hex(18)
            if exists and not is_renewed:
                self._own.risks.append(f"The password of {login} was not found, and is replaced.")

    def _plan_former(self, login: str, *, is_proven: bool) -> None:
        """Delete or report a login that the file no longer has."""
        if not (is_proven or (self._prune and "users" in self._spec.sections)):
            self._own.notes.append(
                f"The login {login} is not in the file. It is kept, because its password is not "
                f"here. To revoke it, run `barnabas acls remove --user {quote(login)}` and "
                f"`barnabas users delete {quote(login)}`."
            )
            return
        self._spec.logins.add(login)
        if program := self._program_of(login):
            self._files[program] = None
            self._own.lines.append(f"- file {self._folder.path(program)}")

    def _plan_files(self) -> None:
        for program in self._application.needs:
            if (login := login_of(self._application, program)) not in self._unproven:
                wanted = client_file(self._target.admin, login, self._passwords.get(login))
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
            if password := self._passwords.get(login):
                wanted[hook.name] = replace(
                    own, user=login, password=password, mechanism=self._mechanism
                )
        owners = {name: hook.application for name, hook in deployed.items()}
        self._webhooks = self._changes("webhook", wanted, deployed, owners, vars)

    def _plan_connectors(self, deployed: Mapping[str, Config]) -> None:
        wanted, places = {}, {}
        for place, config in self._application.connectors:
            name, own = config["name"], config | {_OWNER: self._name}
            login = login_of(self._application, name, "connector")
            if password := self._passwords.get(login):
                own = with_login(own, login, password, self._mechanism)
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
            if name not in deployed:
                plan.lines.append(f"+ {kind} {name}")
            elif owners[name] not in (None, self._name):
                plan.problems.append(f"The {kind} {name} belongs to {owners[name]}. Rename yours.")
            elif each == deployed[name]:
                continue
            else:
                plan.lines.append(f"~ {kind} {name}: {', '.join(keys)}")
                if owners[name] is None:
                    plan.risks.append(f"The {kind} {name} was made otherwise, and is replaced.")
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
