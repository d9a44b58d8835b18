"""The image wurstmeister/kafka. Pure.

It accepts host names and ports instead of listeners, takes values from shell commands, and creates
topics.
"""

import re
from typing import Final

from barnabas.container.images.image import (
    PREFIX,
    RUN,
    STOCK_FILE,
    Container,
    Hooks,
    Image,
    Service,
    Topic,
    prefixed,
    refusal,
)

VOLUME: Final = "/kafka"
_CONFIG_FILE: Final = "/opt/kafka/config/server.properties"
#: Variables that hold a shell command. Each maps to the variable that receives the command's
#: output, unless that variable is already set.
_COMMANDS: Final = {
    "BROKER_ID_COMMAND": "KAFKA_BROKER_ID",
    "RACK_COMMAND": "KAFKA_BROKER_RACK",
    "HOSTNAME_COMMAND": None,
    "PORT_COMMAND": None,
}

IMAGE: Final = Image(
    variables=prefixed("CREATE_TOPICS CREATE_TOPICS_SEPARATOR"),
    unused=frozenset({"START_TIMEOUT"}),
    data={f"{VOLUME}/kafka-logs-{{hostname}}": (VOLUME,)},
    config_files=(_CONFIG_FILE,),
    folders=(VOLUME, "/opt/kafka/logs"),
    scripts={"/usr/bin/start-kafka.sh": RUN},
)


def run_commands(service: Service, container: Container) -> None:
    """Run the `*_COMMAND` variables, and put their output into the other variables.

    The output also replaces placeholders such as `_{HOSTNAME_COMMAND}`.
    """
    variables = service.variables
    for name, target in _COMMANDS.items():
        if not service.get(name) or (target and service.get(target)):
            continue
        output, mark = container.output(name, variables[name]), f"_{{{name}}}"
        users = [each for each in variables if each.startswith(PREFIX) and mark in variables[each]]
        for each in users:
            variables[each] = variables[each].replace(mark, output)
        if target:
            variables[target] = output
        elif name == "HOSTNAME_COMMAND" and not users:
            variables["KAFKA_ADVERTISED_HOST_NAME"] = service.get(
                "KAFKA_ADVERTISED_HOST_NAME", output
            )


def apply(service: Service, container: Container) -> None:
    """Translate the image's settings to Kafka 4's configs, and collect its topics and init script."""
    properties = service.properties
    # Confluent's image refuses a service on ZooKeeper that lacks `advertised.listeners` or sets
    # `port` or `advertised.port`. Such a service was therefore written for one of the images that
    # start from Kafka's bundled `server.properties`, so apply that file's configs as defaults.
    if "zookeeper.connect" in properties and (
        "advertised.listeners" not in properties or {"port", "advertised.port"} & properties.keys()
    ):
        service.properties = STOCK_FILE | {"group.initial.rebalance.delay.ms": "0"} | properties
    _listeners(service, container)
    service.topics = _topics(service)
    if script := service.get("CUSTOM_INIT_SCRIPT"):
        service.hooks.append(Hooks((script,), _CONFIG_FILE, sets_jvm_options=True))


def _listeners(service: Service, container: Container) -> None:
    """Turn `host.name`, `port` and their `advertised.` forms into one PLAINTEXT listener.

    Kafka had these four configs before version 3. `listeners` and `advertised.listeners` take
    precedence.
    """
    properties = service.properties
    host, port, outer_host, outer_port = (
        properties.pop(name, "").strip()
        for name in ("host.name", "port", "advertised.host.name", "advertised.port")
    )
    if not (host or port or outer_host or outer_port):
        return
    if "listeners" not in properties and "advertised.listeners" not in properties:
        properties["listeners"] = f"PLAINTEXT://{host}:{port or 9092}"
    if "advertised.listeners" not in properties and (outer_host or outer_port):
        own = re.search(r"(?:^|,)\s*PLAINTEXT://[^,]*:(\d+)", properties["listeners"])
        published = outer_port or port or (own[1] if own else 9092)
        properties["advertised.listeners"] = f"PLAINTEXT://{outer_host or host}:{published}"
        if not outer_port and container.is_image and container.exists("/var/run/docker.sock"):
            service.warnings.append(
                f"Docker is not asked for the published port: clients are told {published}. If it "
                "is another, set KAFKA_ADVERTISED_PORT."
            )


def _topics(service: Service) -> list[Topic]:
    # The image's script treats each character of the separator variable as a separator. The image's
    # manual tells users to write a newline as $'\n', so that spelling is translated first.
    separators = service.get("KAFKA_CREATE_TOPICS_SEPARATOR", ",").replace("$'\\n'", "\n")
    listed = service.get("KAFKA_CREATE_TOPICS").strip("\"'")
    topics = []
    for entry in filter(None, map(str.strip, re.split(f"[{re.escape(separators)}]", listed))):
        # The script puts the last field on a command line, so users append further options to it.
        head, *pairs = re.split(r"\s+--config[\s=]+", entry)
        found = re.fullmatch(r"([\w.-]+)(?::(\d{1,9})(?::(\d{1,4})(?::([\w,]*))?)?)?", head)
        if found is None or not all(re.fullmatch(r"[\w.]+=\S*", each) for each in pairs):
            raise refusal(
                f"KAFKA_CREATE_TOPICS: {entry!r} is not NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY].",
                "Only --config NAME=VALUE may follow.",
            )
        configs = {"cleanup.policy": found[4]} if found[4] else {}
        configs |= dict(each.split("=", 1) for each in pairs)
        topics.append(Topic(found[1], int(found[2] or -1), int(found[3] or -1), configs))
    return topics
