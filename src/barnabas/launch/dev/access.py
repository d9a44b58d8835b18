"""Writes the files with which programs reach the node, and with `--secure` gives each its login.

The security files stay outside of the node's own folder. A node that finds them there is secured
for good, but here the same data runs with and without `--secure`.
"""

import hmac
import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from barnabas.client.cluster import Cluster
from barnabas.host.credentials.environment import CLIENT_CONFIG
from barnabas.host.files.private import write_private
from barnabas.host.random_ import HostRandom
from barnabas.launch.dev.data import CONFIGS, NODE
from barnabas.launch.node_config import StartOptions, node_properties
from barnabas.launch.secure import ADMIN_FILE, secured, write_admin_file
from barnabas.operations.apply.application import Application
from barnabas.operations.apply.logins import client_file, grant, with_login
from barnabas.operations.apply.rights import least_rights, line_to_add, login_of
from barnabas.operations.apply.spec import Spec
from barnabas.operations.apply.webhook_topic import stored_webhooks, write_webhooks
from barnabas.operations.apply.webhooks import Webhook
from barnabas.operations.properties_file import load_properties
from barnabas.properties import dump
from barnabas.security.operations import Operation, ResourceType
from barnabas.security.registry_settings import URL
from barnabas.security.settings import JAAS

COMMAND_CONFIG: Final = "BARNABAS_COMMAND_CONFIG"


class Access:
    """`admin` has the settings of `dev` itself and of its services, once the node is up."""

    def __init__(self, data: Path, *, secure: bool) -> None:
        self._data, self._folder, self._secure = data, data / CONFIGS, secure
        self.admin: dict[str, str] = {}
        self.admin_file = self._folder / ADMIN_FILE
        self.connectors_file = self._folder / "connectors.json"
        self.connect_auth_file = self._folder / "connect.auth"
        self.connect_login = f"admin:{HostRandom().bytes(16).hex()}" if secure else None
        """The login of the worker's REST API, as USER:PASSWORD."""
        self._passwords: dict[str, str] = {}

    def node_arguments(self, port: int) -> list[str]:
        """The options of `barnabas start`. Raises `Failure`."""
        data = str(self._data / NODE)
        arguments = [f"--data={data}", f"--port={port}"]
        if not self._secure:
            return arguments
        plain = node_properties(None, StartOptions(data, None, port, None, None, {}), data)
        changed = dict(secured(plain, self._folder).items() - plain.items())
        write_private(path := self._folder / "node.properties", dump(changed))
        return [*arguments, f"--config={path}"]

    def node_is_at(self, address: str, registry: str | None, connect: str | None) -> None:
        """Write the admin's files. `barnabas connect` looks for the worker's login beside them."""
        self.admin = {"bootstrap.servers": address} | ({URL: registry} if registry else {})
        if self._secure:
            self.admin |= load_properties(str(write_admin_file(self._folder, address)))
            self.admin |= {"basic.auth.credentials.source": "SASL_INHERIT"} if registry else {}
        write_private(self.admin_file, dump(self.admin))
        if login := self.connect_login:
            write_private(self.connect_auth_file, login)
            worker = {"connect.url": connect or "", "connect.user": login}
            write_private(self._folder / "connect.properties", dump(worker))

    def variables(self, program: str | None = None) -> dict[str, str]:
        """The variables that name a program's file, or by default the admin's."""
        path = self._folder / f"program-{program}.properties" if program else self.admin_file
        # A program that is given BARNABAS_BOOTSTRAP has an address, and takes its login from here.
        return dict.fromkeys((CLIENT_CONFIG, *[COMMAND_CONFIG] * self._secure), str(path))

    def grant(self, spec: Spec, application: Application) -> None:
        """Add the application's logins and their rights to `spec`. Raises `Failure`."""
        if self._secure:
            rights = least_rights(spec, application)
            # Passwords are derived from the admin's, so they are the same in every run.
            key = self.admin[JAAS].encode()
            grant(spec, rights, {n: hmac.digest(key, n.encode(), "sha256").hex() for n in rights})
            self._passwords = {n: password for n in rights if (password := spec.users[n].password)}

    async def hand_out(self, cluster: Cluster, application: Application) -> None:
        """Give the programs, connectors and webhooks their settings, after `grant`."""
        for name in application.needs:
            login = login_of(application, name)
            settings = client_file(self.admin, login, self._passwords.get(login))
            write_private(Path(self.variables(name)[CLIENT_CONFIG]), dump(settings))
        documents = []
        for place, config in application.connectors:
            login = login_of(application, config["name"], "connector")
            password = self._passwords.get(login)
            own = with_login(config, login, password) if password else config
            documents.append({"config": own, "x-place": place, "x-file": application.spec.path})
        write_private(self.connectors_file, json.dumps(documents))
        if not self._secure:
            return
        hooks: dict[str, Webhook | None] = dict.fromkeys(await stored_webhooks(cluster))
        for hook in application.webhooks:
            password = self._passwords.get(login := login_of(application, hook.name, "webhook"))
            hooks[hook.name] = replace(hook, user=login, password=password) if password else hook
        await write_webhooks(cluster, hooks)


def advice_for(application: Application, denial: Mapping[str, str]) -> str | None:
    """Say what the file lacks, given the fields of the node's event `denied`."""
    login, name = denial["principal"].removeprefix("User:"), denial["resource"]
    operation, kind = Operation[denial["operation"]], ResourceType[denial["kind"]]
    if operation is Operation.DESCRIBE_CONFIGS:
        return None  # Clients ask for their topics' configs, and do without them.
    advice = line_to_add(application, login, kind, name, operation)
    refusal = f"{login} was refused {operation.name.lower()} on the {kind.name.lower()} {name}."
    return f"{refusal} {advice}" if advice else refusal
