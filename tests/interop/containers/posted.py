"""The services of `posted.yaml`."""

from pathlib import Path

import yaml

POSTED = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text())


def environments(facts: dict) -> dict[str, dict[str, str]]:
    """The variables of each node, by its host name."""
    shared = facts["env"] | facts.get("more", {})
    other = {"ALLOW_PLAINTEXT_LISTENER": "yes"} if facts.get("plaintext") else {}
    return {
        host: other | {f"KAFKA_{name}": str(value) for name, value in (shared | own).items()}
        for host, own in facts.get("nodes", {"kafka": {}}).items()
    }


#: The variables that published Compose files usually give Confluent's registry and worker.
REGISTRY = {
    "SCHEMA_REGISTRY_HOST_NAME": "schema-registry",
    "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": "PLAINTEXT://kafka:9092",
    "SCHEMA_REGISTRY_LISTENERS": "http://0.0.0.0:8081",
    "SCHEMA_REGISTRY_DEBUG": "true",
}
WORKER = {
    "CONNECT_BOOTSTRAP_SERVERS": "kafka:9092",
    "CONNECT_REST_ADVERTISED_HOST_NAME": "connect",
    "CONNECT_REST_PORT": "8083",
    "CONNECT_GROUP_ID": "workers",
    **{f"CONNECT_{each}_STORAGE_TOPIC": each.lower() for each in ("CONFIG", "OFFSET", "STATUS")},
    **{
        f"CONNECT_{each}_STORAGE_REPLICATION_FACTOR": "1" for each in ("CONFIG", "OFFSET", "STATUS")
    },
    "CONNECT_KEY_CONVERTER": "org.apache.kafka.connect.storage.StringConverter",
    "CONNECT_VALUE_CONVERTER": "io.confluent.connect.avro.AvroConverter",
    "CONNECT_VALUE_CONVERTER_SCHEMA_REGISTRY_URL": "http://schema-registry:8081",
    "CONNECT_INTERNAL_KEY_CONVERTER": "org.apache.kafka.connect.json.JsonConverter",
    "CONNECT_PLUGIN_PATH": "/usr/share/java,/usr/share/confluent-hub-components",
    "CONNECT_LOG4J_LOGGERS": "org.reflections=ERROR",
}
