"""The image apache/kafka. Its KAFKA_* variables are configs that override a mounted file. Pure."""

from __future__ import annotations

from typing import Final

from barnabas.cli.node.images.image import RUN, SERVE, Image, Service, prefixed

MOUNTED: Final = "/mnt/shared/config/server.properties"
#: The cluster id that the image uses if none is given. Nodes without an id therefore form one
#: cluster.
DEFAULT_CLUSTER_ID: Final = "5L6g3nShT-eMCtK--X86sw"

IMAGE: Final = Image(
    variables=prefixed("OPTS HOME CLUSTER_ID"),
    unused=prefixed(
        """VERSION HEAP_OPTS LOG4J_OPTS JMX_OPTS JMX_PORT JMX_HOSTNAME JVM_PERFORMANCE_OPTS
        GC_LOG_OPTS LOG4J_ROOT_LOGLEVEL LOG4J_LOGGERS TOOLS_LOG4J_LOGLEVEL"""
    )
    | {"JMX_PORT"},
    data={
        "/tmp/kraft-combined-logs": ("/tmp/kraft-combined-logs",),
        "/tmp/kafka-logs": ("/tmp/kafka-logs",),
    },
    config_files=(MOUNTED,),
    folders=("/etc/kafka/secrets", "/mnt/shared/config", "/opt/kafka/config", "/home/appuser"),
    scripts={
        "/etc/kafka/docker/run": 'for each; do export "$each"; done\nexec barnabas container run',
        "/etc/kafka/docker/bash-config": "",
        "/etc/kafka/docker/configureDefaults": "",
        "/etc/kafka/docker/configure": "",
        "/etc/kafka/docker/launch": RUN,
        "/__cacert_entrypoint.sh": 'exec "$@"',
        "/opt/kafka/bin/kafka-server-start": SERVE,
        "/opt/kafka/bin/kafka-server-start.sh": SERVE,
    },
)


def derive_listeners(service: Service) -> None:
    """If only `advertised.listeners` is set, listen on the advertised ports on every address."""
    properties = service.properties
    if "listeners" not in properties and "advertised.listeners" in properties:
        entries = [each.strip() for each in properties["advertised.listeners"].split(",")]
        properties["listeners"] = ",".join(
            f"{each.partition('://')[0]}://:{each.rpartition(':')[2]}" for each in entries if each
        )
