"""Plans an application's logins: their users, passwords and ACLs, for the old version and the new.

A cluster never reveals a password. So each one is kept only where it is used: in a program's file, a
connector's config, or a webhook's record. A run looks there, and tries what it finds. A login whose
password it lacks keeps it, and gets other rights only after a confirmation, because two applications
may have chosen the same `name`. `overlap.py` says what the old version keeps.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial
from secrets import token_hex
from shlex import quote
from typing import NamedTuple, TypeAlias

from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.operations.apply.application import Application
from barnabas.operations.apply.claims import login_thing, resource_of
from barnabas.operations.apply.login_files import LoginFiles
from barnabas.operations.apply.logins import grant, login_in
from barnabas.operations.apply.overlap import (
    given_to,
    next_user,
    quotas_for,
    users_of,
    with_old_rights,
)
from barnabas.operations.apply.owner_topic import read_record
from barnabas.operations.apply.plan import Plan
from barnabas.operations.apply.rights import (
    least_rights,
    login_of,
    logins_of,
    overlaps,
    prefixes_in,
)
from barnabas.operations.apply.spec import Spec
from barnabas.operations.apply.state import read_state, try_password, unless
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.ownership import internal_topics
from barnabas.wire.errors import ErrorCode

Stored: TypeAlias = Mapping[str, tuple[str | None, str | None]]
"""The user and password that each login's connector or webhook has now."""
_RETIRE = "`barnabas apply --retire`"


class Choices(NamedTuple):
    """The command's options. Pruning ends the old rights too, but no old password."""

    mechanism: str
    renewed: Collection[str]
    retires: bool
    prune: bool


class LoginPlan:
    """Adds the logins to `spec`, and what the user must know to `plan`."""

    def __init__(
        self, spec: Spec, application: Application, folder: LoginFiles, plan: Plan
    ) -> None:
        self._spec, self._application, self._folder, self._plan = spec, application, folder, plan
        self.current: dict[str, tuple[str, str]] = {}
        """Each login's newest user and its password, if that is known."""
        self.unproven: set[str] = set()
        self.rotated: set[str] = set()
        """The logins that get another user."""
        self.removed: list[str] = []
        """The programs whose files are to be deleted."""
        self._new: dict[str, str] = {}
        """The passwords that this run has made, by user."""

    async def prepare(self, cluster: Cluster, stored: Stored, choices: Choices) -> None:
        """Compare the logins with the cluster's. Raises `Failure` and the client's errors."""
        spec, name, sasl = self._spec, self._application.name, cluster.config.security.sasl
        admin, self._choices = Admin.over(cluster), choices
        self._state = state = await read_state(
            admin, ["users" if sasl else "acls"], (), everything=False
        )
        rights = await self._rights(cluster)
        renewed = {login_of(self._application, each) for each in choices.renewed}
        if unknown := renewed - (rights.keys() - spec.users.keys()):
            raise Failure(
                f"--new-password: apply makes no password for {min(unknown)}.", Exit.USAGE
            )
        claims = (await read_record(cluster)).claims if state.users else ()
        self._owned = {c.thing for c in claims if c.application == name and c.role != "uses"}
        if renewed or any("~" in each for each in state.users):
            with unless(ErrorCode.CLUSTER_AUTHORIZATION_FAILED):
                state.quotas = (await read_state(admin, ["quotas"], (), everything=False)).quotas
        listed = {acl.principal.removeprefix("User:") for acl in spec.acls} | spec.users.keys()
        others = state.users.keys() - {u for each in rights for u in users_of(each, state.users)}
        former = {login_thing(each).name for each in others if each.startswith(f"{name}.")} - listed
        check = partial(try_password, cluster, choices.mechanism)
        for login in sorted(rights.keys() | former):
            program, users = self._program_of(login), users_of(login, state.users)
            found = login_in(self._folder.read(program)) if program else stored.get(login)
            user, password = found or (None, None)
            if not (password and user in users and await check(str(user), password)):
                user, password = None, None
            if login in former:
                self._plan_former(login, users, is_proven=password is not None)
            else:
                newest = self._plan_password(login, users, (user, password), login in renewed)
                self._plan_users(login, newest, users, rights[login])
        # This trial leaves a failed login in the broker's log, so it is made only if in doubt.
        is_doubtful = bool(self._new and sasl and sasl.mechanism != choices.mechanism)
        if is_doubtful and await check("trial-of-barnabas-apply", token_hex()) is None:
            raise Failure(f"The logins need {choices.mechanism}, which this listener lacks.")
        spec.secrets.update(password for _, password in self.current.values())

    def doubts(self, plan: Plan) -> list[str]:
        """The risks of changing the rights of a login whose password is not here."""
        changed = {
            login_thing(each.principal).name for each in (*plan.new_acls, *plan.deleted_acls)
        }
        return [
            f"The rights of {login} change, but its password is not here. If it is another "
            "application's login, give this one another `name`."
            for login in sorted(self.unproven & changed)
        ]

    async def _rights(self, cluster: Cluster) -> dict[str, set[AclBinding]]:
        spec, acls, notes = self._spec, self._state.acls, self._plan.notes
        has_logins = cluster.config.security.sasl is not None
        if acls is None:
            notes.append("The cluster has no ACLs, so every program may use every topic.")
            return {each: set() for each in logins_of(self._application) if has_logins}
        if not has_logins:
            hint = "Connect to a listener with SASL, which the programs will then use too."
            raise Failure(
                "The cluster has ACLs, but this listener has no logins.", Exit.USAGE, hint
            )
        if prefixes := prefixes_in(rights := least_rights(spec, self._application)):
            rights = least_rights(spec, self._application, await internal_topics(cluster, prefixes))
        merged = {replace(a, principal=f"User:{login_thing(a.principal).name}") for a in acls}
        notes += overlaps(rights, merged | spec.acls, await Admin.over(cluster).list_topics())
        for login in rights.keys() - {acl.principal.partition(":")[2] for acl in spec.acls}:
            if not rights[login]:
                notes.append(f"{login} may use no topic. If it needs one, add `reads` or `writes`.")
        return rights

    def _program_of(self, login: str) -> str | None:
        part = login.partition(".")[2]
        return None if part.startswith(("connector.", "webhook.")) or "/" in part else part

    def _acls_of(self, login: str, users: Collection[str]) -> set[AclBinding]:
        principals = {f"User:{each}" for each in users}
        return given_to(login, (a for a in self._state.acls or () if a.principal in principals))

    def _traces(self, login: str) -> list[str]:
        """The login's users, including those that were deleted by hand, and have left ACLs."""
        principals = {each.principal.removeprefix("User:") for each in self._state.acls or ()}
        return users_of(login, {*principals, *self._state.users})

    def _plan_password(
        self, login: str, users: list[str], working: tuple[str | None, str | None], is_renewed: bool
    ) -> str:
        """Return the user that the login's program, connector or webhook is to have."""
        listed, program = self._spec.users.get(login), self._program_of(login)
        traces, (user, password) = self._traces(login), working
        newest = login if listed else (users or traces or [login])[-1]
        exists = newest in users
        if listed and listed.password:
            self.current[login] = login, listed.password
        elif password and user == newest and not is_renewed:
            self.current[login] = newest, password
        elif exists and program and not is_renewed:
            self.unproven.add(login)
            path = self._folder.path(program)
            self._plan.notes.append(
                f"The login {login} keeps its password, which is not in {path}. "
                f"Copy that file from where it was written, or give `--new-password {program}`."
            )
            if user and self._choices.retires:
                self._plan.risks.append(f"{path} has an old password, which stops working.")
        else:
            if exists and not is_renewed:
                self._plan.risks.append(f"The password of {login} was not found, and is replaced.")
            if traces and not listed and (exists or is_renewed):
                newest = next_user(login, traces[-1])
                self.rotated.add(login)
            self._new[newest] = token_hex(18)
            self.current[login] = newest, self._new[newest]
        return newest

    def _plan_users(
        self, login: str, newest: str, users: list[str], wanted: set[AclBinding]
    ) -> None:
        """Give the newest user, and the old ones that stay, the same ACLs and quotas."""
        spec, choices = self._spec, self._choices
        written = {each for each in spec.acls if each.principal == f"User:{login}"}
        spec.acls -= written
        acls = wanted = wanted | written
        if not (choices.retires or choices.prune):
            acls = with_old_rights(wanted, self._acls_of(login, users), self._owned) | written
        if names := sorted({str(resource_of(each)) for each in acls ^ wanted}):
            self._plan.notes.append(
                f"Until {_RETIRE}, {login} keeps its old rights on: {', '.join(names)}."
            )
        old = [each for each in users if each != newest and not choices.retires]
        if old:
            self._plan.notes.append(
                f"Until {_RETIRE}, the old password of {' and '.join(old)} works too."
            )
        grant(spec, {each: given_to(each, acls) for each in (newest, *old)}, self._new)
        spec.logins.update(self._traces(login))
        for user in {newest, *users} - {login}:
            for entity, limits in quotas_for(user, login, self._state.quotas | spec.quotas).items():
                spec.quotas.setdefault(
                    entity, limits if user in spec.users else dict.fromkeys(limits)
                )

    def _plan_former(self, login: str, users: list[str], *, is_proven: bool) -> None:
        """Keep, delete or report a login that the file no longer has."""
        program, notes = self._program_of(login), self._plan.notes
        ends = self._choices.retires or self._choices.prune
        if not (is_proven or login_thing(login) in self._owned):
            notes.extend(
                f"The login {user} is not in the file. It is kept, because its password is not "
                f"here. To revoke it, run `barnabas acls remove --user {quote(user)}` and "
                f"`barnabas users delete {quote(user)}`."
                for user in users
            )
        elif ends or (is_proven and not program):
            self._spec.logins.update(self._traces(login))
            self.unproven.update([login] * (not is_proven))
            if program and is_proven:
                self.removed.append(program)
                self._plan.lines.append(f"- file {self._folder.path(program)}")
        else:
            grant(self._spec, {each: self._acls_of(each, [each]) for each in users}, {})
            notes.append(
                f"Until {_RETIRE}, the login {login} works, although it has left the file."
            )
