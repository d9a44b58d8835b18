"""Reads the znodes of a stopped Apache Kafka 2.8 to 3.9 as metadata records. It writes nothing."""

import asyncio
import base64
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import unquote

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.config import definitions, dynamic, support
from barnabas.server.config.values import ConfigError, read
from barnabas.server.metadata.bootstrap import bootstrap_records
from barnabas.server.metadata.image.configs import BROKER, TOPIC
from barnabas.server.metadata.image.partition import DIRECTORY_MIGRATING, NO_LEADER
from barnabas.server.metadata.record_types import (
    AccessControlEntryRecord,
    ClientQuotaRecord,
    ConfigRecord,
    PartitionRecord,
    ProducerIdsRecord,
    TopicRecord,
    UserScramCredentialRecord,
)
from barnabas.server.metadata.records.client_quota_record import EntityData
from barnabas.server.metadata_store.zookeeper import znodes
from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.server.metadata_store.zookeeper.znodes import TOPIC_CONFIGS, TOPICS
from barnabas.wire import uuids
from barnabas.wire.message import Message

DEFAULT: Final = "<default>"
READS_IN_FLIGHT: Final = 200
PRODUCER_IDS: Final = "/latest_producer_id_block"
_UNFINISHED: Final = {
    "/migration": "a migration to KRaft has begun: finish it or roll it back",
    "/admin/reassign_partitions": "a reassignment is under way: start the cluster and let it end",
}
# The znodes under which Kafka stores ACLs, each with its pattern type (3 literal, 4 prefixed).
_ACL_ROOTS: Final = {"/kafka-acl": 3, "/kafka-acl-extended/prefixed": 4}
_PERMISSIONS: Final = {"deny": 2, "allow": 3}
_OPERATIONS: Final = {each.name.replace("_", "").lower(): each.value for each in Operation}
_RESOURCES: Final = {each.name.replace("_", "").lower(): each.value for each in ResourceType}
_MECHANISMS: Final = {"SCRAM-SHA-256": 1, "SCRAM-SHA-512": 2}


class KafkaTree:
    """Converts the znodes of one Kafka cluster.

    `read` fills `records`, and adds a sentence to `notes` for each thing that it leaves out.
    """

    def __init__(self, tree: Tree, new_id: Callable[[], bytes]) -> None:
        self.records: list[Message] = bootstrap_records()
        self.notes: list[str] = []
        self._tree = tree
        self._new_id = new_id

    async def read(self, on_topic: Callable[[int], None]) -> None:
        """Read the whole cluster. Raises ZooKeeperError.

        `on_topic(1)` is called after each topic, to report progress.
        """
        tree = self._tree
        for path, what in _UNFINISHED.items():
            if await tree.get(path) is not None:
                raise ZooKeeperError(f"{tree.settings.address} cannot be imported yet; {what}.")
        deleted = set(await tree.children("/admin/delete_topics"))
        for name in await tree.children(TOPICS):
            if name in deleted:
                self.notes.append(f"Topic {name} is left out: it was being deleted.")
            else:
                await self._topic(name)
            on_topic(1)
        await self._broker_configs()
        await self._entities()
        for root, pattern_type in _ACL_ROOTS.items():
            for kind in await tree.children(root):
                for name in await tree.children(f"{root}/{kind}"):
                    await self._acls(f"{root}/{kind}/{name}", pattern_type)
        if block := await self._body(PRODUCER_IDS):
            with _reading(PRODUCER_IDS):
                self.records.append(ProducerIdsRecord(-1, -1, int(block["block_end"]) + 1))
        if await tree.children("/delegation_token/tokens"):
            self.notes.append("Delegation tokens are left out: create them again.")

    async def _body(self, path: str) -> dict[str, Any]:
        found = await self._tree.get(path)
        return znodes.decode(found.data, path) if found is not None and found.data else {}

    async def _config(self, path: str) -> dict[str, str]:
        body = await self._body(path)
        with _reading(path):
            return {name: str(value) for name, value in body.get("config", {}).items()}

    async def _topic(self, name: str) -> None:
        path = f"{TOPICS}/{name}"
        body = await self._body(path)
        if not body.get("topic_id"):
            raise ZooKeeperError(
                f"Topic {name} has no id. Run the cluster once with Kafka 2.8 or later and "
                "inter.broker.protocol.version=2.8 or later, which gives every topic one."
            )
        with _reading(path):
            topic_id = uuids.from_text(body["topic_id"])
            numbers = sorted(body["partitions"], key=int)
        self.records.append(TopicRecord(name=name, topic_id=topic_id))
        for at in range(0, len(numbers), READS_IN_FLIGHT):
            some = numbers[at : at + READS_IN_FLIGHT]
            states = await asyncio.gather(
                *(self._body(f"{path}/partitions/{number}/state") for number in some)
            )
            with _reading(path):
                for number, state in zip(some, states, strict=True):
                    self.records.append(_partition(topic_id, number, body, state))
        for key, value in (await self._config(f"{TOPIC_CONFIGS}/{name}")).items():
            if (key, value.lower()) == ("remote.storage.enable", "true"):
                raise ZooKeeperError(
                    f"Topic {name} uses tiered storage of Kafka, which Barnabas cannot read."
                )
            self._add_config(TOPIC, name, key, value)

    async def _broker_configs(self) -> None:
        for name in await self._tree.children("/config/brokers"):
            for key, value in (await self._config(f"/config/brokers/{name}")).items():
                self._add_config(BROKER, "" if name == DEFAULT else name, key, value)

    def _add_config(self, resource_type: int, resource: str, name: str, value: str) -> None:
        why = _unusable(resource_type, name, value)
        if why is None:
            self.records.append(ConfigRecord(resource_type, resource, name, value))
            return
        owner = f"topic {resource}" if resource_type == TOPIC else f"broker {resource or DEFAULT}"
        self.notes.append(f"{name} of {owner} is left out: {why}")

    async def _entities(self) -> None:
        tree = self._tree
        for user in await tree.children("/config/users"):
            path = f"/config/users/{user}"
            await self._entity(path, {"user": user})
            for client in await tree.children(f"{path}/clients"):
                await self._entity(f"{path}/clients/{client}", {"user": user, "client-id": client})
        for kind, root in (("client-id", "/config/clients"), ("ip", "/config/ips")):
            for name in await tree.children(root):
                await self._entity(f"{root}/{name}", {kind: name})

    async def _entity(self, path: str, names: Mapping[str, str]) -> None:
        entity = [
            EntityData(kind, None if name == DEFAULT else unquote(name))
            for kind, name in names.items()
        ]
        for key, value in (await self._config(path)).items():
            with _reading(path):
                if key in _MECHANISMS:
                    self.records.append(_credential(unquote(names["user"]), key, value))
                else:
                    self.records.append(ClientQuotaRecord(entity, key, float(value)))

    async def _acls(self, path: str, pattern_type: int) -> None:
        body = await self._body(path)
        kind, name = path.split("/")[-2:]
        with _reading(path):
            self.records += [
                AccessControlEntryRecord(
                    id=self._new_id(),
                    resource_type=_RESOURCES[kind.lower()],
                    resource_name=name,
                    pattern_type=pattern_type,
                    principal=each["principal"],
                    host=each["host"],
                    operation=_OPERATIONS[each["operation"].lower()],
                    permission_type=_PERMISSIONS[each["permissionType"].lower()],
                )
                for each in body.get("acls", ())
            ]


def _partition(
    topic_id: bytes, number: str, topic: Mapping[str, Any], state: Mapping[str, Any]
) -> PartitionRecord:
    """Build a partition's record, without a leader and in a new leader epoch.

    The old leader is dropped because the state znode may still name a broker that has stopped.
    """
    replicas = [int(each) for each in topic["partitions"][number]]
    return PartitionRecord(
        partition_id=int(number),
        topic_id=topic_id,
        replicas=replicas,
        isr=[each for each in state.get("isr", replicas) if each in replicas],
        removing_replicas=list(topic.get("removing_replicas", {}).get(number, ())),
        adding_replicas=list(topic.get("adding_replicas", {}).get(number, ())),
        leader=NO_LEADER,
        leader_recovery_state=int(state.get("leader_recovery_state", 0)),
        leader_epoch=int(state.get("leader_epoch", -1)) + 1,
        partition_epoch=0,
        directories=[DIRECTORY_MIGRATING] * len(replicas),
    )


def _credential(user: str, mechanism: str, text: str) -> UserScramCredentialRecord:
    fields = dict(each.split("=", 1) for each in text.split(","))
    return UserScramCredentialRecord(
        name=user,
        mechanism=_MECHANISMS[mechanism],
        salt=base64.b64decode(fields["salt"]),
        stored_key=base64.b64decode(fields["stored_key"]),
        server_key=base64.b64decode(fields["server_key"]),
        iterations=int(fields["iterations"]),
    )


def _unusable(resource_type: int, name: str, value: str) -> str | None:
    """The reason why a dynamic config cannot be imported; None if it can."""
    key = definitions.TOPIC.get(name) if resource_type == TOPIC else dynamic.key_of(name)
    if key is None:
        return "Kafka 4 has no such config."
    if key.sensitive:
        return "it is encrypted. Put it into server.properties before the first start."
    try:
        read(key, value)
    except ConfigError as error:
        return str(error)
    return support.refusal(name, value) if resource_type == BROKER else None


@contextmanager
def _reading(path: str) -> Iterator[None]:
    try:
        yield
    except (KeyError, ValueError, TypeError, AttributeError) as error:
        # Report only the error's type, because its text may quote a secret.
        raise ZooKeeperError(
            f"The znode {path} is not as Kafka writes it ({type(error).__name__}). Mend or delete it."
        ) from error
