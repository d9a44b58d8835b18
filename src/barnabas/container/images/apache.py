"""The image apache/kafka. Its KAFKA_* variables are configs that override a mounted file. Pure."""

import re
from typing import Final

from barnabas.container.images.image import RUN, SERVE, Container, Image, Service, prefixed

MOUNTED: Final = "/mnt/shared/config/server.properties"
#: The file that the image uses if neither variables nor `MOUNTED` configure the node.
DEFAULT_FILE: Final = "/etc/kafka/docker/server.properties"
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


def advertise_hostname(service: Service, container: Container) -> None:
    """Advertise the host name for TLS listeners without a host, as Kafka does.

    Otherwise the node advertises the IP address at which a client arrived, which is not in a
    certificate. Clients can't always resolve the name, though. So that address is kept without
    TLS, and for a name that Docker or Kubernetes has generated.
    """
    given, protocols = service.properties.get, service.listeners()
    controllers = re.findall(r"[^,\s]+", given("controller.listener.names", "CONTROLLER").upper())
    if re.fullmatch("[0-9a-f]{12}", container.hostname):
        return
    is_named = container.is_image and not container.in_kubernetes and given("advertised.listeners")
    listed = re.findall(r"[^,\s]+", given("advertised.listeners", "")) or [
        each
        for each in re.findall(r"[^,\s]+", given("listeners", ""))
        if each.partition(":")[0].upper() not in controllers
    ]

    def with_host(entry: str) -> str:
        name, no_host, port = entry.partition("://:")
        if no_host and protocols.get(name.upper(), "").endswith("SSL"):
            # Only a pod whose name has a domain is in the cluster's DNS.
            if not container.in_kubernetes or "." in container.full_hostname:
                return f"{name}://{container.full_hostname}:{port}"
        elif no_host and is_named:
            service.warnings.append(
                f"Listener {name} advertises the IP address at which a client arrives. If clients "
                f"can't reach that, advertise {name}://{container.hostname}:{port}, as Kafka would."
            )
        return entry

    if (named := list(map(with_host, listed))) != listed:
        service.properties["advertised.listeners"] = ",".join(named)


def derive_listeners(service: Service) -> None:
    """If only `advertised.listeners` is set, listen on the advertised ports on every address."""
    properties = service.properties
    if "listeners" not in properties and "advertised.listeners" in properties:
        entries = [each.strip() for each in properties["advertised.listeners"].split(",")]
        properties["listeners"] = ",".join(
            f"{each.partition('://')[0]}://:{each.rpartition(':')[2]}" for each in entries if each
        )
