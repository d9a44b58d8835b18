"""The image confluentinc/cp-kafka. Pure.

It reads variables as Apache's image does. Its start consists of three scripts (configure, ensure
and launch), which some services edit.
"""

from collections.abc import Mapping
from typing import Final

from barnabas.container.images import testcontainers
from barnabas.container.images.image import (
    PREFIX,
    SERVE,
    Container,
    Image,
    Service,
    prefixed,
    read_secret,
)

SECRETS: Final = "/etc/kafka/secrets"
CONFIG_FILE: Final = "/etc/kafka/kafka.properties"
_STEPS: Final = "/etc/confluent/docker"
#: Settings that name a file in `SECRETS`, each with the Kafka config that receives the file's path
#: or content.
_SECRETS: Final = {
    **{f"ssl.{each}.filename": f"ssl.{each}.location" for each in ("keystore", "truststore")},
    **{
        f"ssl.{each}.credentials": f"ssl.{each}.password"
        for each in ("keystore", "truststore", "key")
    },
}
#: Workers often install their plugins in their command. That succeeds for those that are built in.
_HUB: Final = """case "$*" in
  *kafka-connect-jdbc:*|*kafka-connect-s3:*|*kafka-connect-elasticsearch:*|\\
  *kafka-connect-avro-converter:*|*debezium-connector-postgresql:*|*debezium-connector-mysql:*)
    echo "confluent-hub $*: skipped, because Barnabas has its own form of this plugin." ;;
  *) echo "confluent-hub $*: Java plugins can't run here. See: barnabas connect plugins" >&2
    exit 1 ;;
esac"""

IMAGE: Final = Image(
    variables=prefixed("CUB_ZK_TIMEOUT"),
    unused=prefixed("CONFLUENT_SUPPORT_METRICS_ENABLE CONFLUENT_SUPPORT_CUSTOMER_ID"),
    data={"/var/lib/kafka/data": ("/var/lib/kafka/data", "/var/lib/kafka")},
    config_files=(),
    folders=(SECRETS, _STEPS, "/var/log/kafka", testcontainers.FOLDER),
    scripts={
        f"{_STEPS}/run": 'set -e\nfor each; do export "$each"; done\n'
        f"{_STEPS}/configure\n{_STEPS}/ensure\nexec {_STEPS}/launch",
        f"{_STEPS}/bash-config": "",
        f"{_STEPS}/configure": f"set -e\nbarnabas container configure {CONFIG_FILE}",
        f"{_STEPS}/ensure": "set -e",
        f"{_STEPS}/launch": f"exec barnabas container serve {CONFIG_FILE}",
        "/usr/bin/confluent-hub": _HUB,
        "/usr/bin/kafka-server-start": SERVE,
        "/usr/bin/kafka-server-start.sh": SERVE,
        **testcontainers.SCRIPTS,
    },
)


def with_secrets(properties: Mapping[str, str], container: Container) -> dict[str, str]:
    """Return `properties` with the image's TLS settings translated to Kafka's configs.

    A value may be given both as one of the image's settings and as
    Kafka's config. The image's setting then wins if an advertised listener's name ends in SSL,
    because the image uses its settings only in that case. Otherwise Kafka's config wins.
    """
    result = dict(properties)
    preferred = "SSL://" in properties.get("advertised.listeners", "")
    for name in properties.keys() & _SECRETS.keys():
        file, config = result.pop(name).strip(), _SECRETS[name]
        if file and (preferred or config not in properties):
            path, variable = f"{SECRETS}/{file}", PREFIX + name.upper().replace(".", "_")
            result[config] = (
                path if name.endswith("filename") else read_secret(container, path, variable)
            )
    return result


def wait_for_zookeeper(service: Service) -> None:
    """Raise the ZooKeeper connection timeout to KAFKA_CUB_ZK_TIMEOUT, which is 40 s by default.

    The image waits that long before it starts Kafka, because ZooKeeper usually starts at the same
    time.
    """
    seconds = service.get("KAFKA_CUB_ZK_TIMEOUT")
    given = service.properties.get("zookeeper.connection.timeout.ms", "").strip()
    wait_ms = 1000 * (int(seconds) if seconds.isdecimal() else 40)
    if not given or (given.isdecimal() and int(given) < wait_ms):
        service.properties["zookeeper.connection.timeout.ms"] = str(wait_ms)
