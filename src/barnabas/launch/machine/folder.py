"""Reads and updates a cluster's folder.

The CA, the ids, the passwords and the backups' key are created once. If one is missing later, the run fails, because
a new one would not match the running cluster. All checks come before the first write.

An operator's edit reaches a new machine if all the others have it, and outlives a removed one.
`ClusterFolder.notes` names the edits that were copied, and those that were not.
"""

import re
from pathlib import Path
from typing import Final

import msgspec

from barnabas.client.properties_file import MAX_BYTES, read_text
from barnabas.host.credentials.certificates import (
    APPLE_MAX_DAYS,
    Identity,
    days_left,
    is_too_long_for_apple,
    issue,
    lacks_names,
)
from barnabas.launch.machine.common import (
    COMMON,
    Settings,
    follow,
    keep_super_users,
    take_over,
    with_service_user,
)
from barnabas.launch.machine.contents import (
    COMMON_SETTINGS,
    CONNECT_LOGIN,
    GATEWAY,
    KEY_OPTIONS,
    USERS,
    Contents,
    Editable,
    certificates,
    service_ports,
)
from barnabas.launch.machine.plan import Machine, Plan, random_id
from barnabas.launch.secure import new_authority, new_password, write_private
from barnabas.operations.exits import Exit, Failure
from barnabas.security.registry_settings import REGISTRY_NAMES
from barnabas.serialization.text import TextError
from barnabas.wire.addresses import format_address

_PLAN: Final = "cluster.json"
#: Names the nodes' previous user until the operator has deleted that user.
_FORMER: Final = "former-user"
#: A copy of the common settings at the last complete run. Folders of 0.4.0 have none.
_APPLIED: Final = "common.applied"
_NODE: Final = "node/server.properties"
_WORKER: Final = "connect/worker.properties"
_BACKUP: Final = ("backup/environment", "systemd/barnabas-backup.service")
_BACKUP_KEY: Final = "backup.key"
_MODES: Final = {"ca.pem": 0o644, "install.sh": 0o700}


class ClusterFolder:
    """A cluster's folder and its pending changes. All calls raise `Failure` or `OSError`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._pending: dict[str, str] = {}
        self.notes: list[str] = []
        self.gets_gateway = False
        self.is_new = not (path / _PLAN).exists()
        self.had_prometheus_user = "passwords/prometheus" in (self._read("logins.yaml") or "")
        if not self.is_new:
            try:
                self.plan = msgspec.json.decode(self._need(_PLAN), type=Plan)
            except msgspec.DecodeError as error:
                raise Failure(f"{path / _PLAN} is damaged: {error}.") from None
            return
        if path.exists() and any(each.name != ".DS_Store" for each in path.iterdir()):
            hint = f"Restore its {_PLAN}, or choose a new folder for a new cluster."
            raise Failure(f"{path} is not empty, and has no {_PLAN}.", Exit.USAGE, hint)
        self.plan, ca = Plan(random_id(), []), new_authority()
        self._pending = {".gitignore": "*\n", "ca.key": ca.key, "ca.pem": ca.certificate}
        for user in (*USERS, self.plan.node_user):
            self._pending[f"passwords/{user}"] = new_password() + "\n"
        self.add_gateway()

    def add_gateway(self) -> None:
        """Add the gateway, unless the folder has it.

        An older folder gets it only on request. Its operator may have set up a user or a unit of
        that name, which ours would replace.
        """
        if not self.plan.has_gateway:
            self.plan.gateway = self.gets_gateway = True
            path = f"passwords/{GATEWAY}"
            self._pending[path] = self._read(path) or new_password() + "\n"

    def switch_node_user(self) -> None:
        """Give the nodes their other user, with a new password."""
        spare = self.plan.spare_user
        if self._read(_FORMER) is not None:
            raise Failure(
                f"The last change of the password is not finished: nodes may still use {spare}.",
                hint=f"When all have restarted, run `barnabas users delete {spare}`, and delete "
                f"{self._path / _FORMER}.",
            )
        self.plan.node_user = spare
        self._pending[f"passwords/{spare}"] = new_password() + "\n"
        # The plan is written first, so that an interrupted run never calls the current user former.
        self._pending |= {_PLAN: "", _FORMER: self.plan.spare_user + "\n"}

    def write(self, *, renew: bool, days: int) -> list[str]:
        """Bring all files up to date, and return the paths of those that have changed."""
        plan, pending, ca = self.plan, self._pending, self._need("ca.pem")
        # The plan follows the secrets and precedes the rest, which a later run can complete.
        pending[_PLAN] = msgspec.json.format(msgspec.json.encode(plan)).decode() + "\n"
        users = [plan.node_user, *USERS, *([GATEWAY] if plan.has_gateway else [])]
        contents = Contents(plan, {user: self._password(user) for user in users})
        files = contents.of_cluster(self._path) | {"prometheus/ca.pem": ca}
        if (text := self._read(CONNECT_LOGIN)) and "connect.url" not in text:
            del files[CONNECT_LOGIN]
            self.notes.append(
                f"{CONNECT_LOGIN} is a file of your own. Rename it and run this again, so that "
                "`barnabas apply` finds Connect."
            )
        for machine in plan.machines:
            own = contents.of_machine(machine) | {"ca.pem": ca}
            for name in certificates(plan):
                own[name] = pem = self._certificate(machine, name, renew, days)
                if is_too_long_for_apple(pem):
                    self.notes.append(
                        "warning: Safari and other Apple software reject certificates that last "
                        f"this long. For those clients, use --renew --days {APPLE_MAX_DAYS}."
                    )
            files |= {f"{_home(machine)}/{name}": each for name, each in own.items()}
        for name, each in files.items():
            pending[name] = each.updated(self._read(name)) if isinstance(each, Editable) else each
        editable = {name: each for name, each in files.items() if isinstance(each, Editable)}
        if self._read(_APPLIED) is None:
            self._give_workers_the_registry(editable)
        self._copy_shared_edits(editable)
        self._merge_settings(contents)
        removed = [m for m in {m.host: m for m in plan.all_machines}.values() if m.removed]
        leaving = [each for each in removed if (self._path / _home(each)).exists()]
        for machine in leaving:
            self._keep_backup_settings(machine, editable)
        self._give_backups_the_key()
        for machine in removed:
            self._replace_address(machine.host, [*editable, COMMON])
        pending[_APPLIED] = pending[COMMON]
        changed = [name for name, text in pending.items() if text != self._read(name)]
        self._path.mkdir(0o700, parents=True, exist_ok=True)
        for name in changed:
            for parent in reversed(Path(name).parents):
                (self._path / parent).mkdir(0o700, exist_ok=True)
            write_private(self._path / name, pending[name], _MODES.get(Path(name).name, 0o600))
        for machine in leaving:
            kept = self._path / f"removed/node-{machine.node_id}"
            kept.parent.mkdir(0o700, exist_ok=True)
            (self._path / _home(machine)).rename(kept)
            self.notes.append(f"The files of {machine.host}, with your edits, are now in {kept}.")
        return changed

    def _merge_settings(self, contents: Contents) -> None:
        # A deleted common file is built again from the machines, so that they lose no setting.
        given = last = Settings(COMMON, COMMON_SETTINGS)
        if (text := self._read(COMMON)) is not None:
            given = Settings(COMMON, text)
            if applied := self._read(_APPLIED):
                last = Settings(_APPLIED, applied)
            else:
                # The operator may have written the file before the first run, so a setting that it
                # lacks does not count as deleted.
                given = given.taking(last.values.keys() - given.values.keys(), last)
        given = keep_super_users(given, last, self.notes)
        own, existing = {}, {}
        for machine in self.plan.machines:
            path, template = f"{_home(machine)}/{_NODE}", contents.of_node(machine)
            own[path] = Settings(path, template.updated(None) + "\n")
            if text := self._read(path):
                edited = Settings(path, template.updated(text))
                existing[path] = keep_super_users(edited, last, self.notes)
        common = take_over(given, last, [*existing.values()], {"broker.id", *own[path].values})
        if names := common.differences(given):
            self.notes.append(f"{COMMON} took over from all machines: {', '.join(names)}.")
        if self.gets_gateway:
            common = with_service_user(common, GATEWAY)
        self._pending[COMMON] = common.text
        for path, start in own.items():
            usual = start.taking(common.values, common)
            node = follow(existing[path], last, common, self.notes) if path in existing else usual
            self._pending[path] = node.text
            if names := node.differences(usual):
                self.notes.append(
                    f"{path} has edits that new machines don't get: {', '.join(names)}."
                )

    def _give_workers_the_registry(self, files: dict[str, Editable]) -> None:
        for path in (f"{_home(each)}/{_WORKER}" for each in self.plan.machines):
            worker, new = Settings(path, self._pending[path]), Settings(path, files[path].text)
            # A worker that names another registry must not send it the cluster's password.
            if REGISTRY_NAMES.isdisjoint(worker.values):
                self._pending[path] = worker.taking(REGISTRY_NAMES, new).text
            elif REGISTRY_NAMES.intersection(worker.differences(new)):
                self.notes.append(f"{path} keeps its own settings for the schema registry.")

    def _give_backups_the_key(self) -> None:
        """Copy the key to each machine. The unit of a machine that had none starts to use it."""
        paths = {home: f"{home}/backup/key" for home in map(_home, self.plan.machines)}
        if not any(map(self._read, (_BACKUP_KEY, *paths.values()))):
            self._pending[_BACKUP_KEY] = new_password() + "\n"
            self.notes.append(
                f"A restore will need {_BACKUP_KEY}. Keep a copy, apart from the backups."
            )
        for home, path in paths.items():
            text = self._pending[unit := f"{home}/{_BACKUP[1]}"]
            if not self._read(path) and "--secrets-key-file" not in text:
                self._pending[unit] = re.sub(r"backup create \S+", rf"\g<0> {KEY_OPTIONS}", text)
            self._pending[path] = self._need(_BACKUP_KEY)

    def _copy_shared_edits(self, files: dict[str, Editable]) -> None:
        """Copy the edits of service configs and units to new machines, if all others agree."""
        homes = [f"{_home(each)}/" for each in self.plan.machines]
        old = [each for each in homes if (self._path / each).exists()]
        for home in (each for each in homes if each not in old):
            for path in (each for each in files if each.startswith(home)):
                others = (each + path.removeprefix(home) for each in old)
                texts = {files[path].edited_like(files[at], self._pending[at]) for at in others}
                if len(texts) == 1:
                    self._pending[path] = texts.pop()
                elif texts:
                    self.notes.append(f"{path} has none of your edits, since the machines differ.")

    def _keep_backup_settings(self, leaving: Machine, files: dict[str, Editable]) -> None:
        """Copy a removed machine's backup settings to the machines that have none.

        The systemd unit is copied together with the backup location. Otherwise the default
        `--keep-for` would delete the older backups there.
        """
        for machine in self.plan.machines:
            for name in _BACKUP:
                path, text = f"{_home(machine)}/{name}", self._read(f"{_home(leaving)}/{name}")
                default, theirs = files[path].updated(None), files[path].updated(text)
                if theirs in (default, self._pending[path]):
                    continue
                if self._pending[path] != default:
                    self.notes.append(f"warning: {path} differs from that of {leaving.host}.")
                    break
                self._pending[path] = theirs
                self.notes.append(f"{path} now has the settings from {leaving.host}.")

    def _replace_address(self, host: str, paths: list[str]) -> None:
        """Point the services' addresses on a removed host to the first machine."""
        machines = self.plan.machines
        if any(host in each.aliases for each in machines):
            return
        old, new = (format_address(each, 0).removesuffix("0") for each in (host, machines[0].host))
        address = rf"(?<![\w.-]){re.escape(old)}"
        ports = "|".join(map(str, service_ports(self.plan).values()))
        for path in paths:
            text = re.sub(rf"{address}(?=({ports})\b)", new, self._pending[path])
            if text != self._pending[path] and path != COMMON:
                self._pending[path] = text
                self.notes.append(
                    f"The configs now expect the services of {host} on {machines[0].host}. Start the "
                    "registry, Connect, the console and the backups there, and update Prometheus."
                    + (" Start the gateway too." if self.plan.has_gateway else "")
                )
            if re.search(rf"{address}\d+\b", self._pending[path]):
                self.notes.append(f"warning: {path} still names the removed machine {host}.")

    def _certificate(self, machine: Machine, name: str, renew: bool, days: int) -> str:
        hosts = [machine.host, *machine.aliases, "localhost"]
        existing = self._read(f"{_home(machine)}/{name}")
        if existing and not renew and not lacks_names(existing, self._need("ca.pem"), hosts):
            return existing
        authority = Identity(self._need("ca.pem"), self._need("ca.key"))
        try:
            # No alert watches the CA, so the certificates must not outlast it.
            new = issue(authority, name.partition("/")[0], hosts, min(days, days_left(authority)))
        except (ValueError, TypeError) as error:
            raise Failure(f"Cannot use ca.key and ca.pem in {self._path}: {error}") from None
        return new.key + new.certificate

    def _password(self, user: str) -> str:
        password = self._need(f"passwords/{user}").removesuffix("\n")
        if not re.fullmatch(r"[\w.+/=@%!~-]+", password, re.ASCII):
            path = self._path / "passwords" / user
            raise Failure(f"{path} must be one line of letters, digits and _.+/=@%!~-", Exit.USAGE)
        return password

    def _need(self, name: str) -> str:
        if text := self._pending.get(name) or self._read(name):
            return text
        hint = "Restore it from your copy: a new one would not match the running cluster."
        raise Failure(f"{self._path / name} is missing or empty.", Exit.NOT_FOUND, hint)

    def _read(self, name: str) -> str | None:
        try:
            if name.endswith(".properties"):
                return read_text(self._path / name, MAX_BYTES)
            return (self._path / name).read_text("utf-8")
        except FileNotFoundError:
            return None
        except TextError as error:
            raise Failure(f"Cannot read {self._path / name}: {error}") from None
        except UnicodeError:
            raise Failure(f"{self._path / name} is not text in UTF-8.") from None


def _home(machine: Machine) -> str:
    return f"machines/{machine.host.replace(':', '_')}"
