"""Plans a restore into empty directories: which nodes to build, and how to secure them.

The backup of a cluster with logins is never restored as an open cluster, unless the operator gives
--no-secure. `node_restore.py` writes the files.
"""

import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from barnabas.backup.manifest import Manifest, time_text
from barnabas.backup.repository import Repository
from barnabas.backup.topic_restore import OnGap
from barnabas.backup.topic_service import LINEAGE_ACL, may_be_open
from barnabas.host.files.private import closed_to_others
from barnabas.launch.node_config import DEFAULT_DATA, DEFAULT_HOST, StartOptions, node_properties
from barnabas.launch.node_file import node_file
from barnabas.launch.restore.node_restore import NodePlan, need_empty, restore_nodes
from barnabas.launch.restore.restored_configs import config_records, pause_of, topic_configs
from barnabas.launch.secure import ADMIN_FILE, closed_files, write_admin_file, write_private
from barnabas.operations.addresses import DEFAULT_BOOTSTRAP, DEFAULT_PORT
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.progress import Progress
from barnabas.ports import Ports
from barnabas.properties import join_paths
from barnabas.security.logins import SECURE_FILES, Logins
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.cluster import cluster_properties
from barnabas.server.config.endpoints import ID_STEP
from barnabas.server.config.own import BROKERS
from barnabas.server.metadata.record_types import UserScramCredentialRecord
from barnabas.server.storage.formatting import parse_scram
from barnabas.wording import counted


class NewCluster(NamedTuple):
    """The options of `restore` that describe the new cluster."""

    data: str | None
    config: str | None
    nodes: int | None
    brokers: str | None
    restore_id: str | None
    scram: Sequence[str]
    secrets_key: bytes | None
    without_secrets: bool


class Choices(NamedTuple):
    """The options that apply both to a new cluster and to a restore into a running one."""

    factor: int | None
    secure: bool | None
    dry_run: bool
    on_gap: OnGap | None
    progress: Progress

    def replicas(self, before: int, brokers: int) -> int:
        """The replication factor for a restored topic that had `before` replicas.

        Raises `Failure` if --replication-factor exceeds the number of brokers.
        """
        if self.factor is not None and self.factor > brokers:
            raise Failure(
                f"--replication-factor {self.factor} needs {self.factor} brokers on different nodes.",
                Exit.USAGE,
            )
        return self.factor or min(before, brokers)


def build(
    ports: Ports, repository: Repository, manifest: Manifest, new: NewCluster, choices: Choices
) -> list[str]:
    """Fill the directories of one node, or of all nodes of `cluster up`. Raises `Failure`.

    Returns the arguments of the command that switches retention on again, if one is needed.
    """
    note = choices.progress.note
    configs, logins = _node_configs(new), _logins(manifest, new)
    plan = _plan(ports, manifest, configs[0], new, choices, logins)
    folder = Path(new.data if new.nodes and new.data else configs[0].log_dirs[0]).absolute()
    secure = _needs_secure_files(manifest, plan, choices.secure, bool(logins.files or new.nodes))
    if secure or (_has_authorizer(plan.config) and not may_be_open(plan.config.static)):
        manifest = replace(manifest, acls=tuple(dict.fromkeys([*manifest.acls, LINEAGE_ACL])))
    elif manifest.acls and not _has_authorizer(plan.config):
        note("The restored ACLs apply only if the node's configuration sets authorizer.class.name.")
    if secure and not logins.files:
        note("The cluster gets a new CA and a new admin password: give its ca.pem to the clients.")
    elif logins.files and not secure:
        note(
            "The CA and the admin user of --secure are not restored. For `cluster up`, use --nodes."
        )
    need_empty(ports.disk, str(folder))
    if choices.dry_run:
        return []

    def write_files() -> None:
        for name in SECURE_FILES if logins.files else ():
            write_private(folder / name, logins.files[name], 0o644 if name == "ca.pem" else 0o600)
        # This also creates the CA and the passwords, if the backup has none.
        write_admin_file(folder, DEFAULT_BOOTSTRAP)
        (folder / "ca.pem").chmod(0o644)

    if secure:
        plan = plan._replace(before_format=write_files)
        folder.mkdir(parents=True, exist_ok=True)  # it stays open, for the sake of ca.pem
    closed = closed_to_others() if secure else closed_files(plan.config)
    total = manifest.size if len(plan.brokers) == 1 else None
    with closed, choices.progress.counting("Restoring", total, as_bytes=True) as advance:
        plans = [plan._replace(config=each) for each in configs]
        cluster_id = restore_nodes(ports, repository, manifest, plans, advance)
    note(
        f"Restored backup {manifest.number} of {time_text(manifest.time_ms)} as node "
        f"{', '.join(str(each.node_id) for each in configs)} of the new cluster {cluster_id}: "
        f"{counted(len(manifest.topics), 'topic')}."
    )
    start = ["cluster", "up", f"--nodes={new.nodes}"] if new.nodes else ["start"]
    start += [f"--{name}={at}" for name, at in [("config", new.config), ("data", new.data)] if at]
    note(f"Start it with `barnabas {shlex.join(start)}`, and take backups to a new location.")
    if any(pause_of(topic, "").configs for topic in manifest.topics):
        login = ["--command-config", str(folder / ADMIN_FILE)] if secure else []
        return ["backup", "finish", "--yes", f"--cluster-id={cluster_id}", *login]
    return []


def _node_configs(new: NewCluster) -> list[BrokerConfig]:
    data = new.data and os.path.abspath(new.data)
    if new.nodes is not None:
        if not data or new.config or new.brokers:
            raise Failure("--nodes needs --data, and excludes --config and --brokers.", Exit.USAGE)
        # A placeholder: `cluster up` chooses the real voters.
        voters = {1: (DEFAULT_HOST, DEFAULT_PORT + 1)}
        return [
            BrokerConfig.from_properties(
                cluster_properties(node, DEFAULT_HOST, DEFAULT_PORT, voters, brokers=new.nodes)
                | {"log.dirs": join_paths([f"{data}/node-{node}/data"])}
            )
            for node in range(1, new.nodes + 1)
        ]
    given = None if new.config is None else node_file(Path(new.config))
    options = StartOptions(data, None, None, None, None, {})
    properties = node_properties(given, options, os.path.abspath(DEFAULT_DATA))
    if errors := support.check(properties).errors:
        raise Failure(
            "\n".join(["No node can start with this configuration.", *errors]), Exit.USAGE
        )
    config = BrokerConfig.from_properties(properties)
    if config.zookeeper is not None or not (config.quorum_voters or config.is_own_bootstrap_server):
        raise Failure(
            "A restore builds a cluster on Raft, with a static quorum.",
            Exit.USAGE,
            "Set controller.quorum.voters. The quorum can be made dynamic afterwards.",
        )
    return [config]


def _logins(manifest: Manifest, new: NewCluster) -> Logins:
    if new.secrets_key is not None and not new.without_secrets:
        from barnabas.backup.secrets import opened_logins  # cryptography is slow to import

        return opened_logins(manifest, new.secrets_key)
    if (manifest.secrets or manifest.sealed_topics) and not new.without_secrets:
        raise Failure(
            f"Backup {manifest.number} has encrypted {'logins' if manifest.secrets else 'topics'}.",
            Exit.USAGE,
            "Give their key with --secrets-key-file, or leave them out with --without-secrets.",
        )
    return Logins()


def _has_authorizer(config: BrokerConfig) -> bool:
    return bool(config.static.get("authorizer.class.name", "").strip())


def _is_alone(config: BrokerConfig, brokers: Sequence[int]) -> bool:
    return {*brokers, *config.quorum_voters} == {config.node_id}


def _needs_secure_files(
    manifest: Manifest, plan: NodePlan, chosen: bool | None, same_files: bool
) -> bool:
    """Whether to create the security files in the folder, as `start --secure` does.

    `chosen` is --secure, --no-secure or None. `same_files` is True if all nodes would get the same
    CA. Raises `Failure` if the options would leave a cluster that was secured unprotected, or if
    the nodes cannot share a CA.
    """
    config = plan.config
    if chosen is False or (chosen is None and not manifest.was_secured):
        return False
    way_out = "For a cluster without logins, give --no-secure."
    protected = any(e.protocol != "PLAINTEXT" for e in config.broker_listeners or config.listeners)
    if protected or (not config.broker_listeners and _has_authorizer(config)):
        if manifest.acls and not _has_authorizer(config):
            text = "The cluster was secured with ACLs, which this configuration would ignore."
            raise Failure(text, Exit.USAGE, "Set authorizer.class.name, or give --no-secure.")
        return False
    if not same_files and not _is_alone(config, plan.brokers):
        raise Failure(
            "This configuration is not secured, and the restore has no CA for all nodes to share.",
            Exit.USAGE,
            f"Set up TLS, logins and an authorizer in each node's --config. {way_out}",
        )
    if not chosen and manifest.security != "secure":
        raise Failure(
            "The cluster was secured, and this node would be open to anyone.",
            Exit.USAGE,
            f"Give --config with its security settings, or --secure for new ones. {way_out}",
        )
    return True


def _brokers(config: BrokerConfig, new: NewCluster) -> list[int]:
    if new.nodes is not None:
        return list(range(1, new.nodes + 1))
    if (listed := new.brokers) is None and config.quorum_voters.keys() - {config.node_id}:
        raise Failure("This node is one of several. List all brokers with --brokers.", Exit.USAGE)
    ids = [each.strip() for each in (str(config.node_id) if listed is None else listed).split(",")]
    if not all(each.isascii() and each.isdigit() and len(each) < 10 for each in ids):
        raise Failure("--brokers takes node ids, such as 1,2,3.", Exit.USAGE)
    brokers = sorted(set(map(int, ids)))
    several = config.get_str(BROKERS) != "1"
    if several and len({each % ID_STEP for each in brokers}) < len(brokers):
        hint = "List only each node.id. The balancer spreads a node's replicas over its brokers."
        raise Failure("--brokers lists two brokers of one node.", Exit.USAGE, hint)
    if ("broker" in config.process_roles) != (config.node_id in brokers):
        raise Failure(
            f"--brokers must list node {config.node_id} if, and only if, it has the role broker.",
            Exit.USAGE,
        )
    if not new.restore_id and not _is_alone(config, brokers):
        raise Failure(
            "A restore of several nodes needs --restore-id.",
            Exit.USAGE,
            "Give every node the same text, and one that no earlier restore has used.",
        )
    return brokers


def _plan(
    ports: Ports,
    manifest: Manifest,
    config: BrokerConfig,
    new: NewCluster,
    choices: Choices,
    logins: Logins,
) -> NodePlan:
    brokers = _brokers(config, new)
    factors = {
        t.name: choices.replicas(t.replication_factor, len(brokers)) for t in manifest.topics
    }
    configs = {
        topic.name: topic_configs(topic, factors[topic.name], choices.progress)
        for topic in manifest.topics
    }
    try:
        added = [parse_scram(text, ports.random.bytes(32)) for text in new.scram]
    except ValueError as error:
        raise Failure(f"--add-scram: {error}.", Exit.USAGE) from None
    users = [UserScramCredentialRecord(**each._asdict()) for each in logins.users]
    records = [*config_records(manifest, config, brokers, choices.progress), *users, *added]
    # The cluster id is derived from the restore id, so add the number of users to the restore id. A
    # node that was restored with the logins and one that was restored without them then get
    # different cluster ids, and cannot form one cluster.
    restore_id = f"{new.restore_id or ports.random.bytes(16).hex()} {len(users)}"
    return NodePlan(config, brokers, factors, configs, records, restore_id, choices.on_gap)
