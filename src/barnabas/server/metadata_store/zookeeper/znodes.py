"""The paths and JSON bodies of the znodes that Barnabas has in common with Kafka 3.9.

Paths are relative to the chroot.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from barnabas.server.config.endpoints import PLAINTEXT, PROTOCOLS
from barnabas.server.metadata.image import Endpoint, Partition, Topic
from barnabas.server.metadata_store.raft.types import Endpoint as ControllerEndpoint
from barnabas.server.metadata_store.store import ActiveController
from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError
from barnabas.wire import uuids

CLUSTER_ID: Final = "/cluster/id"
CONTROLLER: Final = "/controller"
CONTROLLER_EPOCH: Final = "/controller_epoch"
BROKER_IDS: Final = "/brokers/ids"
TOPICS: Final = "/brokers/topics"
TOPIC_CONFIGS: Final = "/config/topics"
CONSUMERS: Final = "/consumers"
#: The JSON key under which Barnabas adds its own fields to one of Kafka's bodies.
OWN: Final = "barnabas"


class Identity(NamedTuple):
    """Describes a broker process in its znodes.

    `listener` names the endpoint to which other brokers connect.
    """

    broker_id: int
    incarnation_id: bytes
    directories: Sequence[bytes]
    endpoints: Sequence[Endpoint]
    listener: str
    rack: str | None


def encode(body: Mapping[str, object]) -> bytes:
    """Encode a znode's body as compact JSON, as Kafka writes it."""
    return json.dumps(body, separators=(",", ":")).encode()


def decode(data: bytes, path: str) -> dict[str, Any]:
    """Decode a znode's body. Raises ZooKeeperError unless it is a JSON object."""
    try:
        body = json.loads(data)
    except ValueError:
        body = None
    if not isinstance(body, dict):
        raise ZooKeeperError(f"The znode {path} is damaged: it holds no JSON object.")
    return body


def own_part(data: bytes) -> dict[str, Any]:
    """The fields that a Barnabas broker has added to a body; empty if another program wrote it."""
    try:
        return dict(json.loads(data)[OWN])
    except ValueError, KeyError, TypeError:
        return {}


def name_of(text: str) -> str:
    """Escape any text so that it is a valid name for a znode."""
    name = quote(text, safe="", errors="replace")
    return name.replace(".", "%2E") if name in (".", "..") else name or "%"


def broker_body(identity: Identity, now_ms: int) -> bytes:
    """The body of `/brokers/ids/<id>`."""
    protocols = {each.name: PROTOCOLS[each.security_protocol] for each in identity.endpoints}
    plain = next((each for each in identity.endpoints if protocols[each.name] == PLAINTEXT), None)
    return encode(
        {
            "version": 5,
            "endpoints": [
                f"{name}://{f'[{host}]' if ':' in host else host}:{port}"
                for name, host, port, _ in identity.endpoints
            ],
            "listener_security_protocol_map": protocols,
            "host": None if plain is None else plain.host,
            "port": -1 if plain is None else plain.port,
            **({} if identity.rack is None else {"rack": identity.rack}),
            "jmx_port": -1,
            "timestamp": str(now_ms),
            "features": {},
            OWN: {
                "incarnation": uuids.to_text(identity.incarnation_id),
                "directories": [uuids.to_text(each) for each in identity.directories],
            },
        }
    )


def controller_body(identity: Identity, epoch: int, now_ms: int) -> bytes:
    """The body of `/controller`."""
    endpoint = next(each for each in identity.endpoints if each.name == identity.listener)
    return encode(
        {
            "version": 2,
            "brokerid": identity.broker_id,
            "timestamp": str(now_ms),
            "kraftControllerEpoch": -1,
            OWN: {"epoch": epoch, "endpoint": endpoint[:3]},
        }
    )


def controller_of(data: bytes) -> ActiveController:
    """Decode the body of `/controller`. The node id is -1 unless a Barnabas broker wrote it."""
    try:
        own = own_part(data)
        endpoint = ControllerEndpoint(*own["endpoint"])
        return ActiveController(int(json.loads(data)["brokerid"]), int(own["epoch"]), endpoint)
    except ValueError, KeyError, TypeError:
        return ActiveController()


def topic_body(topic: Topic) -> bytes:
    """The body of `/brokers/topics/<topic>`."""
    partitions = sorted(topic.partitions.items())
    return encode(
        {
            "version": 3,
            "topic_id": uuids.to_text(topic.id),
            "partitions": {n: p.replicas for n, p in partitions},
            "adding_replicas": {n: p.adding_replicas for n, p in partitions if p.adding_replicas},
            "removing_replicas": {
                n: p.removing_replicas for n, p in partitions if p.removing_replicas
            },
        }
    )


def state_body(partition: Partition, controller_epoch: int) -> bytes:
    """The body of `/brokers/topics/<topic>/partitions/<n>/state`."""
    return encode(
        {
            "version": 1,
            "controller_epoch": controller_epoch,
            "leader": partition.leader,
            "leader_epoch": partition.leader_epoch,
            "isr": partition.isr,
            **({"leader_recovery_state": 1} if partition.leader_recovery_state else {}),
        }
    )


def config_body(configs: Mapping[str, str]) -> bytes:
    """The body of `/config/topics/<topic>`."""
    return encode({"version": 1, "config": dict(configs)})


def consumer_body(topics: Iterable[str], now_ms: int) -> bytes:
    """The body of `/consumers/<group>/ids/<member>`, as consumers before Kafka 0.9 wrote it."""
    subscription = dict.fromkeys(sorted(topics), 1)
    return encode(
        {"version": 1, "subscription": subscription, "pattern": "static", "timestamp": str(now_ms)}
    )
