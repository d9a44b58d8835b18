"""The text of each file in a cluster's folder, except for keys and certificates.

Each service has its own account, login and certificate. So a connector or a query that reads
files cannot get the node's, which are those of a super user.
"""

import json
import re
import shlex
from base64 import b64encode
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote as url_quote

from barnabas.launch.machine.common import NODE_PRINCIPALS
from barnabas.launch.machine.plan import Machine, Plan
from barnabas.security.scram import MECHANISMS, MIN_ITERATIONS
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.wire.addresses import format_address

_SERVICE_USERS: Final = ("registry", "connect", "backup")
#: The users that get a password, besides the nodes. `console` uses its password only for Connect's
#: REST API, and `prometheus` only for metrics. Neither is created in the cluster, because any user
#: of the cluster can read schemas.
USERS: Final = ("admin", "console", "prometheus", *_SERVICE_USERS)
GATEWAY: Final = "gateway"
"""The name of the gateway's user, subfolder and service."""
_PORTS: Final = {"registry": 8081, "connect": 8083, "console": 8080, "backup": 9410, GATEWAY: 8082}
CONNECT_LOGIN: Final = "connect.properties"
"""Tells `barnabas apply` and `barnabas connect` how to reach Connect's REST API."""
_ETC: Final = "/etc/barnabas"
KEY_OPTIONS: Final = f"--secrets-key-file {_ETC}/backup/key --without-logins"
"""With a key, backups have the connectors and webhooks. Only a super user could take the logins."""
_SCRAM: Final = "SCRAM-SHA-512"
_EDIT: Final = "# Edit this in the cluster's folder: install.sh replaces the machine's copy.\n"
_ACLS: Final = """\
acls:
  - {user: registry, operations: [create, read, write, describe-configs], topic: _schemas}
  - {user: registry, operations: [create, read, write], topic: __barnabas_schema_ids}
  - {user: registry, operations: write, transactional_id: barnabas-registry-_schemas}
  - user: connect
    operations: [create, read, write, describe-configs]
    topic: [connect-configs, connect-offsets, connect-status]
  - {user: connect, operations: [read, delete], group: connect-, prefix: true}
  - {user: connect, operations: write, transactional_id: connect-cluster-, prefix: true}
  - {user: connect, operations: write, topic: _schemas}
  - {user: backup, operations: [read, describe-configs], topic: "*"}
  - {user: backup, operations: [describe, describe-configs], group: "*", cluster: true}
  - {user: backup, operations: describe, transactional_id: "*"}
"""
# Callers and webhooks write with their own logins. The gateway only looks the webhooks up.
_GATEWAY_ACL: Final = "  - {user: gateway, operations: read, topic: _webhooks}\n"
COMMON_SETTINGS: Final = f"""\
# The settings of all nodes. After a change, run `barnabas cluster init`, and deploy with --restart.
log.dirs=/var/lib/barnabas/data
default.replication.factor=3
min.insync.replicas=2

listener.security.protocol.map=CLIENTS:SASL_SSL,CONTROLLER:SSL
inter.broker.listener.name=CLIENTS
controller.listener.names=CONTROLLER

ssl.keystore.type=PEM
ssl.keystore.location={_ETC}/node.pem
ssl.truststore.type=PEM
ssl.truststore.location={_ETC}/ca.pem
listener.name.controller.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-256,{_SCRAM}
sasl.mechanism.inter.broker.protocol={_SCRAM}
authorizer.class.name={STANDARD_AUTHORIZER}
super.users=User:admin;{";".join(NODE_PRINCIPALS)}
barnabas.reserved.users=CN=node
barnabas.service.users={",".join(_SERVICE_USERS)}

barnabas.metrics.listener=:9404
barnabas.metrics.tls=true
barnabas.metrics.auth.file={_ETC}/metrics.logins
"""


def service_ports(plan: Plan) -> dict[str, int]:
    """The services of a cluster, each with its port."""
    return {name: port for name, port in _PORTS.items() if name != GATEWAY or plan.has_gateway}


def certificates(plan: Plan) -> list[str]:
    """The certificates in a machine's folder. The name of each one's subfolder is its subject."""
    return ["node/node.pem", *(f"{n}/tls.pem" for n in service_ports(plan) if n != "backup")]


class Editable(NamedTuple):
    """A file that starts as `text`, and then belongs to the operator.

    Only its `managed` lines follow the machines and passwords. They are given by how they begin.
    """

    text: str
    managed: Mapping[str, str] = {}

    def updated(self, existing: str | None) -> str:
        """The file's new content."""
        lines = (self.text if existing is None else existing).splitlines()
        for start, value in self.managed.items():
            pattern = re.compile(rf"\s*{re.escape(start.rstrip(' =:'))}\s*[=:]")
            lines = [start + value if pattern.match(line) else line for line in lines]
            if start + value not in lines:
                lines.append(start + value)
        return "\n".join(lines) + "\n"

    def edited_like(self, other: Editable, existing: str) -> str:
        """Return this file with the operator's edits to another machine's copy of it.

        `other` is that copy as it was generated, and `existing` is its present text.
        """
        ours = dict(zip(other.text.splitlines(), self.text.splitlines(), strict=True))
        return self.updated("\n".join(ours.get(line, line) for line in existing.splitlines()))


class Contents:
    """Gives the files by their paths. A file that is a plain string is replaced at every run."""

    def __init__(self, plan: Plan, passwords: Mapping[str, str]) -> None:
        self._plan, self._passwords = plan, passwords
        self._registry = (
            f"schema.registry.url=https://{format_address(plan.machines[0].host, 8081)}\n"
            "basic.auth.credentials.source=SASL_INHERIT\n"
        )

    def of_cluster(self, folder: Path) -> dict[str, str | Editable]:
        """The files for administrators and Prometheus."""
        plan, ca = self._plan, (folder / "ca.pem").as_posix()
        admin = self._client("admin", f"{self._registry}schema.registry.ssl.truststore.type=PEM\n")
        trust = {f"{each}ssl.truststore.location=": ca for each in ("", "schema.registry.")}
        users = "".join(
            f"  {user}: {{password: {{file: passwords/{user}}}}}\n"
            for user in (plan.node_user, *_SERVICE_USERS, GATEWAY)
            if user != GATEWAY or plan.has_gateway
        )
        acls = _ACLS + (_GATEWAY_ACL if plan.has_gateway else "")
        nodes = [format_address(each.host, 9404) for each in plan.machines]
        return {
            "admin.properties": Editable(
                admin.text.removeprefix(_EDIT), {**admin.managed, **trust}
            ),
            "logins.yaml": f"# `barnabas cluster init` replaces this file.\nusers:\n{users}{acls}",
            CONNECT_LOGIN: Editable(
                f"connect.url=https://{format_address(plan.machines[0].host, 8083)}",
                {"connect.user=": f"connect:{self._passwords['connect']}"},
            ),
            "prometheus/prometheus.yml": Editable(self._prometheus(folder.name)),
            "prometheus/nodes.json": json.dumps([{"targets": nodes}]) + "\n",
            "prometheus/password": self._passwords["prometheus"] + "\n",
        }

    def of_machine(self, machine: Machine) -> dict[str, str | Editable]:
        """The files that `install.sh` needs on one machine, except for the node's config."""
        plan, host = self._plan, machine.host
        voters = ",".join(
            f"{each.node_id}@{format_address(each.host, 9093)}:{each.directory_id}"
            for each in plan.all_machines
            if each.directory_id
        )
        login = f"console:{url_quote(self._passwords['console'], safe='')}"
        scraper = self._passwords["prometheus"]
        registry = f"{self._registry}schema.registry.ssl.truststore.location={_ETC}/ca.pem\n"
        install, gateway = _packaged("install.sh"), {}
        if plan.has_gateway:
            gateway["gateway/client.properties"] = self._client(GATEWAY, registry)
            gateway["gateway/environment"] = Editable(
                _EDIT, {"BARNABAS_GATEWAY_METRICS_LOGIN=": f"prometheus:{scraper}"}
            )
        return {
            "install.sh": install if gateway else install.replace(" gateway/*", ""),
            "machine.env": f"HOST={host}\nNODE_ID={machine.node_id}\n"
            f"INITIAL_CONTROLLERS={shlex.quote(voters)}\n",
            "cluster-id": plan.cluster_id + "\n",
            "first-users": self._credential(plan.node_user) + self._credential("admin"),
            "node/metrics.logins": Editable(_EDIT, self._logins("prometheus")),
            "registry/client.properties": self._client("registry"),
            "registry/environment": Editable(
                _EDIT, {"BARNABAS_REGISTRY_METRICS_LOGIN=": f"prometheus:{scraper}"}
            ),
            "connect/worker.properties": self._client("connect", _worker(host) + registry),
            "connect/rest.logins": Editable(
                _EDIT, self._logins("connect", "console") | {"prometheus: ": f"{scraper},metrics"}
            ),
            "console/client.properties": self._client(None),
            "console/environment": Editable(
                _EDIT,
                {
                    "BARNABAS_CONSOLE_CONNECT=": f"https://{login}@{format_address(host, 8083)}",
                    "BARNABAS_CONSOLE_METRICS_LOGIN=": f"prometheus:{scraper}",
                },
            ),
            "backup/client.properties": self._client("backup"),
            "backup/environment": Editable(
                f"{_EDIT}# A bucket's keys go here too.\nLOCATION=/var/lib/barnabas-backup/backups"
            ),
            **gateway,
            **_units(host, service_ports(plan)),
        }

    def of_node(self, machine: Machine) -> Editable:
        """The part of a node's config that does not come from the common settings."""
        ports = {"CLIENTS": 9092} | ({"CONTROLLER": 9093} if machine.controller else {})
        advertised = (f"{name}://{format_address(machine.host, at)}" for name, at in ports.items())
        text = f"""{_EDIT}\
# Settings for all machines belong in that folder's common.properties.
process.roles={"broker,controller" if machine.controller else "broker"}
node.id={machine.node_id}
listeners={",".join(f"{name}://:{port}" for name, port in ports.items())}
advertised.listeners={",".join(advertised)}

# `barnabas cluster init` keeps the next two lines up to date.
"""
        login = f"listener.name.clients.{_SCRAM.lower()}.sasl.jaas.config="
        managed = {"controller.quorum.bootstrap.servers=": self._controllers(9093)}
        return Editable(text, managed | {login: self._jaas(self._plan.node_user)})

    def _controllers(self, port: int) -> str:
        return ",".join(format_address(m.host, port) for m in self._plan.machines if m.controller)

    def _jaas(self, user: str) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        return f'{module} required username="{user}" password="{self._passwords[user]}";'

    def _client(self, user: str | None, more: str = "") -> Editable:
        text = (
            f"{_EDIT}{more}security.protocol=SASL_SSL\nsasl.mechanism={_SCRAM}\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={_ETC}/ca.pem\n"
        )
        login = {"sasl.jaas.config=": self._jaas(user)} if user else {}
        return Editable(text, {"bootstrap.servers=": self._controllers(9092), **login})

    def _logins(self, *users: str) -> dict[str, str]:
        return {f"{user}: ": self._passwords[user] for user in users}

    def _credential(self, user: str) -> str:
        salt = f"{self._plan.cluster_id}{user}".encode()
        salted = MECHANISMS[_SCRAM].salted(self._passwords[user], salt, MIN_ITERATIONS)
        values = f'salt="{b64encode(salt).decode()}",saltedpassword="{b64encode(salted).decode()}"'
        return f"{_SCRAM}=[name={user},{values}]\n"

    def _prometheus(self, cluster: str) -> str:
        text = "global: {scrape_interval: 15s}\nrule_files: [rules.yml]\nscrape_configs:\n"
        for job, port in {"node": 9404, **service_ports(self._plan)}.items():
            target = format_address(self._plan.machines[0].host, port)
            lines = [
                f"  - job_name: barnabas-{job}",
                "file_sd_configs: [{files: [nodes.json]}]"
                if job == "node"
                else f'static_configs: [{{targets: ["{target}"]}}]',
                f"relabel_configs: [{{target_label: cluster, replacement: {json.dumps(cluster)}}}]",
            ]
            if job != "backup":
                lines += ["scheme: https", "tls_config: {ca_file: ca.pem}"]
                lines += ["basic_auth: {username: prometheus, password_file: password}"]
            text += "\n    ".join(lines) + "\n"
        return text


def _packaged(name: str) -> str:
    return Path(__file__).with_name(name).read_text("utf-8")


def _any_address(host: str) -> str:
    return "::" if ":" in host else "0.0.0.0"


def _worker(host: str) -> str:
    return f"""\
group.id=connect-cluster
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
config.storage.replication.factor=3
offset.storage.replication.factor=3
status.storage.replication.factor=3
connector.allowed.paths=/var/lib/barnabas-connect
listeners=https://{format_address(_any_address(host), 8083)}
listeners.https.ssl.keystore.location={_ETC}/connect/tls.pem
listeners.https.ssl.truststore.location={_ETC}/ca.pem
rest.advertised.host.name={host}
rest.auth.file={_ETC}/connect/rest.logins
"""


def _units(host: str, services: Collection[str]) -> dict[str, Editable]:
    """The systemd units and their accounts. The services get the node's sandbox."""
    client = "--command-config {etc}/client.properties"
    https = f"{client} --cluster-logins --host {_any_address(host)} --tls {{etc}}/tls.pem"
    commands = {
        "registry": f"registry start {https} --replication-factor 3 --wait 600",
        "connect": "connect start --config {etc}/worker.properties --log-format json",
        "console": f"console {https} --ca-file {_ETC}/ca.pem "
        f"--schema-registry https://{format_address(host, 8081)}",
        "backup": f"backup create ${{LOCATION}} {KEY_OPTIONS} {client} --every 1h --keep-for 7d "
        f"--metrics-listener {format_address(_any_address(host), 9410)}",
        GATEWAY: f"gateway {https}",
    }
    node = _packaged("barnabas.service")
    files = {"barnabas.service": node, "sysusers.conf": "u barnabas - - /var/lib/barnabas\n"}
    for name in services:
        files["sysusers.conf"] += f"u barnabas-{name} - - /var/lib/barnabas-{name}\n"
        files[f"barnabas-{name}.service"] = f"""{_EDIT}\
[Unit]
Description=Barnabas {name}
After=network-online.target barnabas.service
Wants=network-online.target

[Service]
Type=exec
User=barnabas-{name}
StateDirectory=barnabas-{name}
WorkingDirectory=/var/lib/barnabas-{name}
EnvironmentFile=-{_ETC}/{name}/environment
ExecStart=/opt/barnabas/bin/barnabas {commands[name].replace("{etc}", f"{_ETC}/{name}")}
KillMode=mixed
# It may start before the cluster is up, so it is restarted for as long as that takes.
Restart=on-failure
RestartSec=10
LimitNOFILE=16384

{node[node.index("UMask=") :]}"""
    units = {f"systemd/{name}": Editable(text) for name, text in files.items()}
    if GATEWAY in services:
        # An older folder's list of accounts lacks this one.
        account = {"u barnabas-gateway ": "- - /var/lib/barnabas-gateway"}
        units["systemd/sysusers.conf"] = Editable(files["sysusers.conf"], account)
    return units
