"""Works out what a container should run from its variables, files and volumes. Pure.

The result is a `Service` (`images/image.py`). Each module in `images/` reproduces the start script
of one Kafka image. This module applies them in order, and then adds the behaviour that all the
images get from Kafka itself.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Final, cast

from barnabas.container.images import apache, bitnami, confluent, jvm, leftovers, wurstmeister
from barnabas.container.images.image import (
    OWN_VOLUME,
    PREFIX,
    Container,
    Service,
    config_name,
    refusal,
)
from barnabas.container.images.variables import NAME, settings_in, without_effect
from barnabas.operations.data_folder import as_log_dirs
from barnabas.operations.exits import Failure
from barnabas.properties import ConfigError, load_handwritten, split_paths
from barnabas.security.layers import merged
from barnabas.server.config import definitions, own, support
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER

#: The four Kafka images. If the data volumes of several images are mounted, the image that comes
#: first in this tuple wins. If the config files of several are mounted, the image that comes last
#: wins.
IMAGES: Final = (confluent.IMAGE, bitnami.IMAGE, wurstmeister.IMAGE, apache.IMAGE)
#: The first line of a properties file that Barnabas wrote. It distinguishes such a file from one
#: that the user has mounted.
WRITTEN: Final = "Written by barnabas at the container's start."

_CLUSTER_IDS: Final = ("CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID")
_UNUSED: Final = frozenset().union(*(image.unused for image in IMAGES))
_NOT_CONFIGS: Final = _UNUSED.union(*(image.variables for image in IMAGES))
#: Further KAFKA_* names that do not map directly to a config: Bitnami's variables.
_NOT_PLAIN: Final = re.compile(r"KAFKA_(CFG_.*|TLS_.*_CLIENT_AUTH|)")
#: Configs whose empty value counts as not set. Compose passes an empty value for a variable that is
#: not set on the host.
_UNSET_IF_EMPTY: Final = (
    "advertised.listeners",
    "broker.id",
    "listeners",
    "log.dirs",
    "node.id",
    "process.roles",
    "zookeeper.connect",
)
#: Configs of older Kafka releases, each with the configs that replace it in Kafka 4.
_SUCCESSORS: Final = {
    "delegation.token.master.key": ("delegation.token.secret.key",),
    "log.message.timestamp.difference.max.ms": (
        "log.message.timestamp.before.max.ms",
        "log.message.timestamp.after.max.ms",
    ),
}
_OWN_DATA: Final = f"{OWN_VOLUME}/data"
_BROKERS_WAIT_MS: Final = "10000"


def read_service(
    variables: Mapping[str, str],
    container: Container,
    default_data: str,
    file: Mapping[str, str] | None = None,
    *,
    file_only: bool = False,
) -> Service:
    """Work out the `Service` that the container should run.

    The variables override the properties in `file`. If `file` is None, a mounted file takes its
    place. With `file_only`, the variables set none of Kafka's configs, as with
    `kafka-server-start.sh FILE`. Raises `Failure` for a setting that cannot be honoured.
    """
    variables, recorded = settings_in(variables), _Recorded(container)
    container = cast(Container, recorded)

    def read(variables: Mapping[str, str]) -> Service:
        return _read(variables, container, default_data, file, file_only=file_only)

    def outcome(variables: Mapping[str, str]) -> object:
        # The file may have been written from the variables. Those that agree with it are in effect.
        if file_only:
            with suppress(Failure):
                own = _read(variables, container, default_data, {}, file_only=False)
                return read(variables), own.properties.items() & service.properties.items()
        return read(variables)

    read(variables)  # only this first reading runs the commands
    recorded.runs_commands = False
    service = leftovers.read_safely(variables, container, read)
    configs = {name: config_name(name.replace(bitnami.CFG, PREFIX)) for name in variables}
    applied = {
        name
        for name, value in variables.items()
        if name.startswith(PREFIX) and service.properties.get(configs[name]) == value
    }
    later = jvm.OPTIONS if any(each.sets_jvm_options for each in service.hooks) else ()
    ignored = without_effect(
        variables, outcome, in_image=container.is_image, used={*applied, *later}
    )
    known = (name for name in applied if configs[name] in definitions.BROKER)
    ignored += [name for name in known if support.support_of(configs[name]).status == "no effect"]
    service.ignored = sorted(ignored)
    advice = "For Prometheus, set KAFKA_BARNABAS_METRICS_LISTENER=:PORT."
    jvm.report(variables, service.ignored, service.warnings, advice)
    return service


class _Recorded:
    """Wraps a `Container`, so that reading the service again repeats no command."""

    def __init__(self, container: Container) -> None:
        self._container, self._outputs = container, dict[str, str]()
        self.read = cache(container.read)
        self.runs_commands = True

    def __getattr__(self, name: str) -> object:
        return getattr(self._container, name)

    def output(self, variable: str, command: str) -> str:
        if self.runs_commands:
            self._outputs[variable] = self._container.output(variable, command)
        return self._outputs.get(variable, "")


def has_node_files(variables: Mapping[str, str], container: Container, default_data: str) -> bool:
    """Whether the container has a node's data or config file, in a usual or a configured place."""
    places = [_data(Service({}), container, default_data)]
    for name, value in variables.items():
        if re.fullmatch("KAFKA_(CFG_)?LOGS?_DIRS?", name):
            places += value.split(",")
    has_data = any(container.exists(f"{each}/meta.properties") for each in places)
    return has_data or bool(_mounted_file(container)[0])


def _read(
    variables: Mapping[str, str],
    container: Container,
    default_data: str,
    file: Mapping[str, str] | None,
    *,
    file_only: bool,
) -> Service:
    service = Service(dict(variables))
    bitnami.rename(service, container)
    wurstmeister.run_commands(service, container)
    plain = sorted(
        name
        for name in service.variables.keys() - _NOT_CONFIGS
        if name.startswith(PREFIX) and NAME.fullmatch(name) and not _NOT_PLAIN.fullmatch(name)
    )
    given = bitnami.configs(service, plain, container)
    # The images write the values into a properties file, where a backslash continues a line.
    given = {
        name: value if "-----BEGIN" in value else re.sub(r"\\\r?\n\s*", "", value)
        for name, value in given.items()
    }
    ours = {name: value for name, value in given.items() if name.startswith(own.PREFIX)}
    if file is None:
        path, file = _mounted_file(container)
        _check_unread_files(service, container, configured=bool(path) or given != ours)
        file_only = path == bitnami.MOUNTED
        if file_only and given != ours:
            service.warnings.append(f"{path} replaces the variables, as in Bitnami's image.")
    service.properties = merged(file, confluent.with_secrets(given, container))
    _to_kafka_4(service)
    bitnami.apply(service, container)
    wurstmeister.apply(service, container)
    apache.derive_listeners(service)
    if file_only:
        service.properties = {**file, **ours}
        _to_kafka_4(service)
    if file_only or not any(each.sets_jvm_options for each in service.hooks):
        # If a hook (an init script) can set JVM options, the JVM's settings are applied only after
        # the hook has run, because the hook may write the JAAS file.
        jvm.apply(service, container)
    apache.advertise_hostname(service, container)
    if "log.dirs" not in service.properties:
        service.properties["log.dirs"] = _data(service, container, as_log_dirs(default_data))
    _join_cluster(service, container)
    return service


def _mounted_file(container: Container) -> tuple[str | None, dict[str, str]]:
    paths = [path for image in reversed(IMAGES) for path in image.config_files]
    for path in paths if container.is_image else [apache.MOUNTED]:
        if container.exists(path) and not (text := container.read(path)).startswith(f"#{WRITTEN}"):
            try:
                return path, load_handwritten(text)[0]
            except ConfigError as error:
                raise refusal(f"{path}: {error}") from None
    return None, {}


def _check_unread_files(service: Service, container: Container, *, configured: bool) -> None:
    advice = f"To apply it, mount it at {apache.MOUNTED}."
    for path in (apache.DEFAULT_FILE, "/etc/kafka/server.properties"):
        if container.is_image and container.exists(path):
            if path == apache.DEFAULT_FILE and not configured:
                raise refusal(f"{path} is not read, and nothing else configures the node.", advice)
            service.warnings.append(f"{path} is ignored. {advice}")


def _to_kafka_4(service: Service) -> None:
    """Translate, drop or refuse the settings of older Kafka releases.

    Most images contain an older Kafka, in which these settings have an effect.
    """
    properties = service.properties
    for name in _UNSET_IF_EMPTY:
        if not properties.get(name, "").strip():
            properties.pop(name, None)
    for old in _SUCCESSORS.keys() & properties.keys():
        value = properties.pop(old)
        for new in _SUCCESSORS[old]:
            properties.setdefault(new, value)
    if properties.get("authorizer.class.name") == "kafka.security.auth.SimpleAclAuthorizer":
        properties["authorizer.class.name"] = STANDARD_AUTHORIZER
    if properties.get("zookeeper.metadata.migration.enable", "").strip().lower() == "true":
        raise refusal(
            "zookeeper.metadata.migration.enable=true: a running cluster cannot migrate.",
            "Remove it, and see `barnabas zookeeper import --help`.",
        )
    if properties.get("password.encoder.secret") and "process.roles" not in properties:
        raise refusal(
            "password.encoder.secret: passwords in dynamic configs are not encrypted in ZooKeeper.",
            "Remove it, and protect them with a login to ZooKeeper.",
        )
    for name in ("metric.reporters", "kafka.metrics.reporters"):
        if properties.pop(name, ""):
            service.warnings.append(f"{name} is ignored: Java classes cannot be loaded here.")


def _data(service: Service, container: Container, default: str) -> str:
    """Choose the log directory for a service that does not set `log.dirs`.

    The candidates are the default (`log.dir`, if it is set) and the log directories of the four
    images. A candidate that already holds data is preferred, then one on a mounted volume, then the
    default. A volume wins over `log.dir` because most images set `log.dirs` themselves, which
    overrides `log.dir`.
    """
    named = service.properties.get("log.dir")
    default = named or default
    if not container.is_image or container.exists(f"{default}/meta.properties"):
        return default
    if not named and container.mount_of(_OWN_DATA).startswith(OWN_VOLUME):
        default = _OWN_DATA  # not ./data, because the service may have another working directory
    places = {
        path.format(hostname=container.hostname): volumes
        for image in IMAGES
        for path, volumes in image.data.items()
    }
    for path in (default, *places):
        if container.exists(f"{path}/meta.properties"):
            return path
    path = next((p for p, volumes in places.items() if container.mount_of(p) in volumes), default)
    if path.startswith(f"{wurstmeister.VOLUME}/"):
        return _former_directory(service, container) or path
    return path


def _former_directory(service: Service, container: Container) -> str | None:
    """Find this broker's data from an earlier container on wurstmeister's volume, by the broker id.

    That image names the log directory after the host, and each new container has a new host name.
    """
    folders = [f"{wurstmeister.VOLUME}/{name}" for name in container.names(wurstmeister.VOLUME)]
    used = [each for each in folders if container.exists(f"{each}/meta.properties")]
    own_id = re.escape(service.properties.get("broker.id", "-1").strip())
    line = re.compile(rf"(?m)^(broker|node)\.id={own_id}$")
    ours = [each for each in used if line.search(container.read(f"{each}/meta.properties"))]
    if len(ours) == 1:
        return ours[0]
    if used:
        service.warnings.append(
            f"This node starts empty, although {used[-1]} has the data of another container. To use "
            "that, name it in KAFKA_LOG_DIRS."
        )
    return None


def _join_cluster(service: Service, container: Container) -> None:
    """Choose the cluster id, and set how long a node on ZooKeeper waits for the other containers."""
    properties = service.properties
    service.cluster_id = next(filter(None, (service.get(n).strip() for n in _CLUSTER_IDS)), None)
    if "process.roles" in properties:
        static = "controller.quorum.voters" in properties
        joins = "controller" not in properties["process.roles"]
        home = properties.get("metadata.log.dir") or "".join(
            split_paths(properties["log.dirs"])[:1]
        )
        if (static or joins) and not container.exists(f"{home}/meta.properties"):
            service.cluster_id = service.cluster_id or apache.DEFAULT_CLUSTER_ID
    elif "zookeeper.connect" in properties:
        confluent.wait_for_zookeeper(service)
        # Internal topics have 3 replicas in Confluent's image and 1 in the others. To suit both,
        # wait a while for three brokers and then use as many as there are.
        properties.setdefault(own.INTERNAL_TOPICS_WAIT_MS, _BROKERS_WAIT_MS)
