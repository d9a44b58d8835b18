"""The extra steps of `barnabas start --env`, which replace the start scripts of Kafka's images.

`this_service` reads the environment into a `Service`, the description of what the container should
run. `run_hooks` and `prepare` are called before the node starts, and `after_start` once it is
running.
"""

import asyncio
import os
import re
import shlex
import socket
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from barnabas.container.entry import NO_NODE, NOT_APPLIED, STARTING, record_state
from barnabas.container.environment import WRITTEN, has_node_files, read_service
from barnabas.container.images import jvm, testcontainers
from barnabas.container.images.image import Hooks, Service, refusal
from barnabas.container.images.roles import role_of
from barnabas.container.images.variables import settings_in
from barnabas.launch.node_config import DEFAULT_DATA, StartOptions, for_container, node_properties
from barnabas.launch.running import Started, in_image, reached_at
from barnabas.launch.start import AfterStart, Start, run_until_stopped
from barnabas.operations.exits import Failure
from barnabas.operations.properties_file import load_properties, read_text
from barnabas.properties import dump, split_paths
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import is_loopback

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.node import Node
    from barnabas.wire.message import Message

log = get_logger("barnabas.cli")

COMMAND_TIMEOUT_S: Final = 60
#: How long the creation of a topic waits for enough brokers. wurstmeister's image waits as long.
TOPICS_WAIT_MS: Final = 600_000


class ThisContainer:
    """The implementation of `Container` that uses this process's real files and shell."""

    @property
    def is_image(self) -> bool:
        """Whether this process runs in our image."""
        return in_image()

    @property
    def hostname(self) -> str:
        """The container's host name."""
        from barnabas.host.net.network import machine_name

        return machine_name()

    @property
    def in_kubernetes(self) -> bool:
        """Whether the container is part of a pod."""
        return "KUBERNETES_SERVICE_HOST" in os.environ

    @cached_property
    def full_hostname(self) -> str:
        """The container's host name with its domain, if it has one."""
        full = socket.getfqdn() if self.is_image else ""
        return full if full.startswith(f"{self.hostname}.") else self.hostname

    def is_called(self, host: str) -> bool:
        """Whether other containers reach this one by the name `host`."""
        if not host or is_loopback(host):
            return False
        with suppress(OSError, UnicodeError):
            if self.is_image and host != self.hostname:
                own, named = (socket.gethostbyname_ex(each)[2] for each in (self.hostname, host))
                return any(each in own and not is_loopback(each) for each in named)
        return host == self.hostname

    def is_elsewhere(self, host: str) -> bool:
        """Whether the name `host` is known to lead to another container or machine."""
        # A service of Kubernetes has an address of its own, even if it leads to this pod.
        if self.is_image and not self.in_kubernetes:
            with suppress(OSError, UnicodeError):
                return not (is_loopback(socket.gethostbyname(host)) or self.is_called(host))
        return False

    def exists(self, path: str) -> bool:
        """Whether there is such a file or folder."""
        return os.path.exists(path)

    def names(self, folder: str) -> list[str]:
        """List a folder's entries, sorted. Returns an empty list if the folder cannot be read."""
        try:
            return sorted(os.listdir(folder))
        except OSError:
            return []

    def read(self, path: str) -> str:
        """Read a small text file. Raises `Failure`."""
        try:
            return read_text(path)
        except Failure as error:
            hint = "Mount that file, and let the container's user read it."
            raise refusal(error.message, hint) from None

    def mount_of(self, path: str) -> str:
        """The mount point that contains `path`, or `/` if the path is not on a volume."""
        above = (each for each in self._mounts if f"{path}/".startswith(f"{each}/"))
        return max(above, key=len, default="/")

    @cached_property
    def _mounts(self) -> list[str]:
        with suppress(OSError):
            if self.is_image:
                lines = Path("/proc/self/mountinfo").read_text("utf-8", "replace").splitlines()
                return [line.split()[4] for line in lines]
        return []

    def output(self, variable: str, command: str) -> str:
        """Run the shell command from an environment variable, and return its output.

        Raises `Failure`, naming `variable`, if the command fails, times out or prints nothing.
        """
        try:
            done = subprocess.run(
                ["bash", "-c", command],
                stdout=subprocess.PIPE,
                timeout=COMMAND_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise refusal(f"The command in {variable} took over {COMMAND_TIMEOUT_S} s.") from None
        except OSError as error:
            raise refusal(f"The command in {variable} failed: {error}.") from None
        if done.returncode or not done.stdout.strip():
            what = f"ended with {done.returncode}" if done.returncode else "printed nothing"
            raise refusal(f"The command in {variable} {what}.")
        return done.stdout.decode(errors="replace").strip()


def run_service(
    file: Mapping[str, str] | None, options: StartOptions, start: Start, *, file_only: bool
) -> None:
    """Run the node that this process's environment describes, until it is stopped.

    The container becomes healthy only once the node runs and its topics exist. Raises `Failure`.
    """
    record_state(STARTING)
    service = this_service(file, file_only=file_only)
    if not file_only:
        run_hooks(service)
    options = for_container(service.properties, options)
    properties = node_properties(service.properties, options, os.path.abspath(DEFAULT_DATA))
    if prepare(service, properties):
        start = start._replace(
            cluster_id=service.cluster_id,
            companions=start.companions._replace(exposed=in_image()),
            after_start=AfterStart(partial(after_start, service), _record_health),
        )
        run_until_stopped(properties, start)


def _record_health(node: Started, applied: bool) -> None:
    if applied:
        record_state(NO_NODE if node.monitor_address is None else reached_at(*node.monitor_address))
        log.info(testcontainers.READY, node.id)
    else:
        record_state(NOT_APPLIED)


def this_service(file: Mapping[str, str] | None, *, file_only: bool = False) -> Service:
    """Build the `Service` from this process's environment, and log its warnings.

    Ignored variables are logged too. The arguments are those of `read_service`. Raises `Failure`.
    """
    data = os.path.abspath(DEFAULT_DATA)
    service = read_service(os.environ, ThisContainer(), data, file, file_only=file_only)
    log_report(service.ignored, service.warnings)
    return service


def this_role() -> str:
    """Choose this container's role, and log any doubt about it. Raises `Failure`."""
    container = ThisContainer()
    try:
        has_files = has_node_files(os.environ, container, os.path.abspath(DEFAULT_DATA))
        role = role_of(settings_in(os.environ), container, has_node_files=has_files)
    except Failure:
        record_state(STARTING)  # a shell that outlives the refusal must not count as healthy
        raise
    log_report([], [role.warning] if role.warning else [])
    return role.name


def log_report(ignored: list[str], warnings: list[str]) -> None:
    """Log the names of the variables that have no effect, and the warnings."""
    if ignored:
        log.info("these variables are ignored: %s", ", ".join(ignored))
    for warning in warnings:
        log.warning("%s", warning)


def write_properties(path: str, properties: Mapping[str, str]) -> bool:
    """Write a properties file for scripts to read, unless the user has provided a file at `path`.

    Returns whether the file was written. Raises `OSError`.
    """
    file = Path(path)
    if file.exists() and not file.read_bytes().startswith(f"#{WRITTEN}".encode()):
        return False
    file.write_text(dump(properties, [WRITTEN]), encoding="utf-8")
    return True


def run_hooks(service: Service) -> None:
    """Write the properties files for clients, and run the service's init scripts. Raises `Failure`."""
    for path, properties in service.client_files.items() if in_image() else ():
        # The node does not need these files, and the file system may be read-only.
        with suppress(OSError):
            write_properties(path, properties)
    for hooks in service.hooks:
        if not (hooks.done_file and os.path.exists(hooks.done_file)):
            try:
                _run(hooks, service)
            except OSError as error:
                raise refusal(f"Cannot run the init scripts: {error}.") from None


def _run(hooks: Hooks, service: Service) -> None:
    before: dict[str, str] = {}
    if in_image():
        write_properties(hooks.config_file, service.properties)
        before = load_properties(hooks.config_file)
    for command in hooks.commands:
        exported = _run_command(command, service.variables)
        if hooks.sets_jvm_options and exported:
            service.variables = exported
    # Apply only the changes that the scripts made to the file, instead of loading the whole file.
    # If the user has mounted the file, it lacks the configs that environment variables set.
    if in_image():
        after = load_properties(hooks.config_file)
        for name in before.keys() - after.keys():
            service.properties.pop(name, None)
        service.properties |= {name: to for name, to in after.items() if before.get(name) != to}
    if hooks.sets_jvm_options:
        logged = len(service.warnings)
        jvm.apply(service, ThisContainer())
        log_report([], service.warnings[logged:])
    if hooks.done_file:
        # This user may be able to write only to the log directory, and not to its parent.
        with suppress(PermissionError):
            Path(hooks.done_file).touch()


def _run_command(command: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Run a command in bash, and return the shell's environment variables at its exit.

    The result is empty if the command has replaced the shell with `exec`.
    """
    with tempfile.NamedTemporaryFile(dir="/dev/shm" if in_image() else None) as file:
        save = shlex.quote(f"env -0 > {shlex.quote(file.name)}")
        words = ["bash", "-c", f"trap {save} EXIT; {command}"]
        if code := subprocess.run(words, env={**os.environ, **variables}, check=False).returncode:
            # A script in a variable often contains passwords, so only the variable is named.
            source = next((name for name, value in variables.items() if value == command), command)
            raise refusal(f"An init script ended with {code}: {source}")
        entries = (each.partition("=") for each in os.fsdecode(file.read()).split("\0"))
        return {name: value for name, _, value in entries if name}


def prepare(service: Service, properties: dict[str, str]) -> bool:
    """Do the work that must be done before the node starts.

    On ZooKeeper, a broker without an id gets one in `properties`. A new cluster gets its first
    SCRAM users and its initial controllers. Returns False if a signal interrupted the work. Raises
    `Failure`.
    """
    from barnabas.server.config import support
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.config.zookeeper import uses_zookeeper

    needs_id = False
    if uses_zookeeper(properties):
        testcontainers.check_zookeeper(properties["zookeeper.connect"], ThisContainer())
        properties |= stored_id(properties)
        generates = properties.get("broker.id.generation.enable", "").strip().lower() != "false"
        needs_id = generates and not _has_id(properties)
    if not (in_image() or needs_id or service.users or service.initial_controllers):
        return True
    trial = properties | ({"broker.id": "0", "node.id": "0"} if needs_id else {})
    if errors := support.check(trial).errors:
        raise refusal("\n".join(["The node can't start.", *errors]))
    config = BrokerConfig.from_properties(trial)
    if in_image():
        for path in dict.fromkeys((*config.log_dirs, config.metadata_log_dir)):
            _need_writable(Path(path).absolute())
            if ThisContainer().mount_of(os.path.realpath(path)) == "/":
                log.warning("%s is on no volume, so a new container starts without its data", path)
    if config.zookeeper is not None:
        from barnabas.container.zookeeper import prepare_broker

        return prepare_broker(config, properties, service, _credentials(service), needs_id=needs_id)
    if service.users or service.initial_controllers:
        _format(service, config)
    return True


def _has_id(properties: Mapping[str, str]) -> bool:
    return any(properties.get(name, "-1").strip() != "-1" for name in ("broker.id", "node.id"))


def stored_id(properties: Mapping[str, str]) -> dict[str, str]:
    """The `broker.id` and `node.id` that a broker without a configured id got at its first start.

    They are read from `meta.properties`. The result is empty if an id is configured or none is
    stored.
    """
    paths = split_paths(properties.get("log.dirs") or properties.get("log.dir", ""))
    for path in () if _has_id(properties) else paths:
        if os.path.exists(meta := f"{path}/meta.properties"):
            stored = load_properties(meta)
            return dict.fromkeys(
                ("broker.id", "node.id"), stored.get("node.id") or stored.get("broker.id", "-1")
            )
    return {}


def _need_writable(directory: Path) -> None:
    """Raise `Failure` if this process cannot write to a directory because another user owns it.

    Bitnami's image runs as user 1001 and wurstmeister's as root, so volumes that they have used
    belong to those users.
    """
    user = Path("/proc/self").stat().st_uid if os.path.exists("/proc/self") else None
    folder = next(each for each in (directory, *directory.parents) if os.path.exists(each))
    inside = [folder / name for name in (".lock", "meta.properties") if folder == directory]
    for path in filter(os.path.exists, (folder, *inside)):
        if not os.access(path, os.W_OK) and (owner := path.stat().st_uid) != user:
            raise refusal(
                f"Cannot write to {path}: it belongs to user {owner}, and the container runs as "
                f"user {user}.",
                f'Add `user: "{owner}"` to the service, or give the folder to user {user}.',
            )


def _credentials(service: Service) -> list[Message]:
    from barnabas.host.random_ import HostRandom
    from barnabas.security.scram import MECHANISMS, MIN_ITERATIONS
    from barnabas.server.metadata.record_types import UserScramCredentialRecord

    records: list[Message] = []
    for user in service.users:
        mechanism, salt = MECHANISMS[user.mechanism], HostRandom().bytes(32)
        salted = mechanism.salted(user.password, salt, MIN_ITERATIONS)
        credential = mechanism.credential(salted, salt, MIN_ITERATIONS)
        records.append(
            UserScramCredentialRecord(user.name, mechanism.number, **credential._asdict())
        )
    return records


def _format(service: Service, config: BrokerConfig) -> None:
    from barnabas.launch.formatting import format_directories
    from barnabas.server.metadata.releases import formatted_levels
    from barnabas.server.storage.directories import is_whole_quorum
    from barnabas.server.storage.formatting import parse_voters

    homes = [Path(each) for each in (*config.log_dirs, config.metadata_log_dir)]
    # Format the directories only if none of them has a node's files. If only some are empty, a disk
    # may not be mounted, so leave that case to the node's own checks.
    if any(re.search(r"^meta\.|-\d+$", each.name) for home in homes for each in home.glob("*")):
        return
    voters = None
    if service.initial_controllers and "controller" in config.process_roles:
        try:
            voters = parse_voters(service.initial_controllers, config.controller_listener_names[0])
        except ValueError as error:
            raise refusal(f"KAFKA_INITIAL_CONTROLLERS: {error}.") from None
    alone = is_whole_quorum(config) if voters is None else len(voters.voters) == 1
    if service.cluster_id is None and not alone:
        raise refusal("All nodes of a cluster need the same KAFKA_KRAFT_CLUSTER_ID.")
    levels = formatted_levels(None, {}, dynamic=voters is not None)
    format_directories(
        config, service.cluster_id, levels, voters, _credentials(service), ignore_formatted=False
    )


async def after_start(service: Service, node: Node) -> None:
    """Warn if the service's SCRAM passwords differ from the cluster's, and create its topics."""
    if "broker" not in node.config.process_roles:
        return
    await _compare_passwords(service, node)
    if service.topics:
        await _create_topics(service, node)


async def _compare_passwords(service: Service, node: Node) -> None:
    from barnabas.security.scram import MECHANISMS

    stored = node.broker.image.scram.credentials

    def is_stored(mechanism_name: str, name: str, password: str) -> bool:
        mechanism = MECHANISMS[mechanism_name]
        if (known := stored.get((mechanism.number, name))) is None:
            return False
        salted = mechanism.salted(password, known.salt, known.iterations)
        return mechanism.credential(salted, known.salt, known.iterations) == known

    for user in service.users:
        if not await asyncio.to_thread(is_stored, *user):
            log.warning(
                "%s: the cluster does not have the password that the variables give %s. They count "
                "only for a new cluster; use `barnabas users set`.",
                user.mechanism,
                user.name,
            )


async def _create_topics(service: Service, node: Node) -> None:
    from barnabas.wire.errors import ErrorCode, KafkaError
    from barnabas.wire.messages.create_topics_request import (
        CreatableTopic,
        CreatableTopicConfig,
        CreateTopicsRequest,
    )
    from barnabas.wire.messages.create_topics_response import CreateTopicsResponse

    broker, context = node.broker, node.broker.context

    def has_brokers(count: int) -> bool:
        brokers = context.image.cluster.brokers.values()
        return len({each.node for each in brokers if not each.fenced}) >= count

    def exists(name: str) -> bool:
        return name in context.image.topics.by_name

    # Create the topics with the fewest replicas first, so that a topic that waits for more brokers
    # does not delay the others.
    for name, partitions, replicas, given in sorted(service.topics, key=lambda t: t.replicas):
        if exists(name):
            continue
        if not has_brokers(replicas):
            log.warning("KAFKA_CREATE_TOPICS: %s waits for %d brokers", name, replicas)
            await context.published.until(partial(has_brokers, replicas), TOPICS_WAIT_MS)
        configs = [CreatableTopicConfig(*each) for each in given.items()]
        request = CreateTopicsRequest(
            [CreatableTopic(name, partitions, replicas, configs=configs)], validate_only=False
        )
        try:
            (made,) = (await broker.controller.send(request, CreateTopicsResponse)).topics
            code, reason = made.error_code, made.error_message
        except KafkaError as error:
            code, reason = error.code, error.message
        if code in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
            await context.published.until(partial(exists, name), 5_000)
        else:
            log.error("KAFKA_CREATE_TOPICS: can't create %s: %s", name, reason)
