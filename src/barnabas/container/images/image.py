"""The types that the modules for the Kafka images share. Pure.

An `Image` lists one image's variables and paths. A `Service` describes what the container should
run, and each image's module fills in a part of it. The name comes from a service in a Compose file.
The modules inspect the container only through `Container`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from barnabas.operations.exits import Exit, Failure

PREFIX: Final = "KAFKA_"
#: The anonymous volume of Barnabas's image.
OWN_VOLUME: Final = "/var/lib/barnabas"
#: The bodies of start scripts. `RUN` performs the whole start. `SERVE` starts a node from the
#: properties file in its first argument.
RUN: Final = 'exec barnabas container run -- "$@"'
SERVE: Final = 'exec barnabas container serve "$@"'
#: Configs that Kafka's bundled `server.properties` sets. Some images start from that file.
STOCK_FILE: Final = {
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
}


class Image(NamedTuple):
    """The environment variables, paths and start scripts of one Kafka image."""

    variables: frozenset[str]
    """The variables that the image's scripts interpret themselves. They are not configs."""
    unused: frozenset[str]
    """The variables for the JVM, log4j or the image's own checks. They are logged and ignored."""
    data: Mapping[str, tuple[str, ...]]
    """The image's default log directories, each with the mount points that services use for it."""
    config_files: tuple[str, ...]
    """The paths at which services mount a `server.properties`."""
    folders: tuple[str, ...]
    """Other folders that the container's user may write to."""
    scripts: Mapping[str, str]
    """The path of each start script, and the shell commands that replace it."""


class Container(Protocol):
    """Access to the container's files, mounts and shell, as a start script would have it."""

    @property
    def is_image(self) -> bool:
        """Whether this process runs in Barnabas's image.

        It is False for `barnabas start --env` on a host, where the images' paths must not be used.
        """

    @property
    def in_kubernetes(self) -> bool:
        """Whether the container is part of a pod."""

    @property
    def hostname(self) -> str:
        """The container's host name."""

    @property
    def full_hostname(self) -> str:
        """The container's host name with its domain, if it has one."""

    def is_called(self, host: str) -> bool:
        """Whether other containers reach this one by the name `host`."""

    def is_elsewhere(self, host: str) -> bool:
        """Whether the name `host` is known to lead to another container or machine."""

    def exists(self, path: str) -> bool:
        """Whether there is such a file or folder."""

    def names(self, folder: str) -> list[str]:
        """List a folder's entries, sorted. Returns an empty list if the folder is missing."""

    def read(self, path: str) -> str:
        """Read a small text file. Raises `Failure`."""

    def mount_of(self, path: str) -> str:
        """The mount point that contains `path`, or `/` if the path is not on a volume."""

    def output(self, variable: str, command: str) -> str:
        """Run the shell command from an environment variable, and return its output.

        Raises `Failure`, naming `variable`.
        """


class Topic(NamedTuple):
    """A topic to create once the node runs."""

    name: str
    partitions: int
    replicas: int
    configs: Mapping[str, str]


class ScramUser(NamedTuple):
    """A SCRAM user that is created together with a new cluster."""

    mechanism: str
    name: str
    password: str


class Hooks(NamedTuple):
    """Shell commands to run before the start. They may edit the properties in `config_file`."""

    commands: tuple[str, ...]
    config_file: str
    done_file: str | None = None
    """If set, the commands are skipped once this file exists. It is created after they have run."""
    sets_jvm_options: bool = False
    """Whether a `KAFKA_OPTS` that the commands export takes effect.

    It does if the original image runs them in the shell that starts Java.
    """


@dataclass
class Service:
    """What a container should run: the node's properties, and the work before and after its start."""

    variables: dict[str, str] = field(repr=False, compare=False)
    properties: dict[str, str] = field(default_factory=dict, repr=False)
    cluster_id: str | None = None
    initial_controllers: str | None = None
    jaas_file: str | None = None
    users: list[ScramUser] = field(default_factory=list, repr=False)
    topics: list[Topic] = field(default_factory=list)
    hooks: list[Hooks] = field(default_factory=list)
    client_files: dict[str, dict[str, str]] = field(default_factory=dict, repr=False)
    """The client properties files to write for Kafka's scripts, by path."""
    ignored: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def get(self, name: str, default: str = "") -> str:
        """The value of an environment variable. As in a shell script, an empty one counts as unset."""
        return self.variables.get(name) or default

    def listeners(self) -> dict[str, str]:
        """Map each listener's name, including the controllers' listeners, to its protocol."""
        given = self.properties.get
        entries = given("listener.security.protocol.map", "").upper().split(",")
        mapped = {name.strip(): to.strip() for name, _, to in (e.partition(":") for e in entries)}
        listed = f"{given('listeners', '')},{given('controller.listener.names', '')}"
        names = (entry.partition(":")[0].strip().upper() for entry in listed.split(","))
        return {name: mapped.get(name, name) for name in names if name}


def config_name(variable: str) -> str:
    """Convert a variable's name to a config's: `_` is a dot, `__` an underscore, `___` a dash."""
    dotted = variable.removeprefix(PREFIX).lower().replace("_", ".")
    return dotted.replace("...", "-").replace("..", "_")


def prefixed(names: str) -> frozenset[str]:
    """Split `names` at white space, and put KAFKA_ in front of each name."""
    return frozenset(PREFIX + name for name in names.split())


def read_secret(container: Container, path: str, variable: str) -> str:
    """Read the file that a variable names. Raises `Failure`.

    The error omits the path, because users often set such a variable to the secret itself.
    """
    try:
        return container.read(path).rstrip("\r\n")
    except Failure:
        hint = "It takes the name of a mounted file, which the container's user can read."
        raise refusal(f"Cannot read the file that {variable} names.", hint) from None


def refusal(text: str, hint: str | None = None) -> Failure:
    """The error for a service that cannot run as it is written."""
    return Failure(text, Exit.CANNOT_START, hint)
