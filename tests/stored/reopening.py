"""Checks of a cluster that was started on an archive of `cluster_data.py`."""

import json

import pytest

from barnabas import AuthenticationFailed, KafkaError
from barnabas.admin import (
    AclBinding,
    AclResourceType,
    AdminError,
    ErrorCode,
    FeatureUpdate,
    NewTopic,
    Operation,
)
from barnabas.sync import Admin, Consumer, Producer
from tests.stored.archives import NEVER_EXPIRE
from tests.stored.cluster_data import GROUPS, PAYMENTS, SECURED, contents, records
from tests.support.waiting import eventually

WITH_LOGINS = {
    **NEVER_EXPIRE,
    **SECURED,
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
    "delegation.token.secret.key": "a long secret",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": (
        'PlainLoginModule required username="node" password="secret" user_node="secret";'
    ),
}
"""Clients can log in only with the stored SCRAM keys."""


def login(cluster, user):
    """Client settings for a user of the archive."""
    module = f'ScramLoginModule required username="{user}" password="{user}-secret";'
    return {
        "bootstrap_servers": cluster.bootstrap_servers,
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "SCRAM-SHA-512",
        "sasl_jaas_config": module,
    }


def check_contents(client, directory):
    """Everything reads as it did for the release that wrote it."""
    expected = json.loads((directory / "contents.json").read_text())
    assert len(expected["records"]) == 55 + 13 + 12
    assert contents(client, "acls" in expected) == expected


def check_writing(client):
    """Transactions, groups and the controller go on from their stored state."""
    with Producer(**client, transactional_id="open") as producer:
        producer.init_transactions()
        with producer.transaction():
            for topic, partition in PAYMENTS:
                producer.send(topic, b"new", partition=partition)
    with Producer(**client) as producer:
        for topic, partition in PAYMENTS:
            producer.send(topic, b"last", partition=partition)
        assert producer.send("orders", b"new", partition=0).result().offset == 20
    values = [b"committed", b"after committed", b"after aborted", b"after open", b"new", b"last"]
    committed = eventually(
        lambda: (found := records(client, PAYMENTS, "read_committed"))[11:] and found
    )
    assert [record[5] for record in committed] == [*map(repr, values)] * 2
    for protocol in GROUPS[:2]:
        with Consumer("orders", **client, group_id=protocol, group_protocol=protocol) as consumer:
            events = []
            eventually(lambda c=consumer, e=events: e.extend(c.get_many(100)) or len(e) >= 7)
        expected = [(0, 17), (0, 18), (0, 19), (0, 20), (1, 18), (1, 19), (2, 19)]
        assert sorted((event.partition, event.offset) for event in events) == expected
    with Admin(**client) as admin:
        offsets = admin.list_consumer_group_offsets(["transactional"], require_stable=True)
        assert offsets["transactional"]["orders", 0].offset == 11
        admin.create_topics([NewTopic("deleted", 1)])


def check_acls(cluster):
    """The stored ACLs allow and deny."""
    with Producer(**login(cluster, "alice")) as producer:
        assert producer.send("deleted", b"allowed").result().offset == 0
        with pytest.raises(KafkaError) as denied:
            producer.send("prices", b"denied", key=b"k").result()
    assert denied.value.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED


def _visible_topics(client):
    """None if the login fails."""
    try:
        with Admin(**client) as admin:
            return set(admin.list_topics())
    except AuthenticationFailed:
        return None


def check_upgrade(cluster):
    """The levels are 4.3's until they are raised. Then a range of hosts lets a token's owner in."""
    here, elsewhere = (
        AclBinding(AclResourceType.TOPIC, topic, "User:bob", Operation.DESCRIBE, host=host)
        for topic, host in (("orders", "127.0.0.0/8"), ("prices", "10.0.0.0/8"))
    )
    with Admin(**login(cluster, "root")) as admin:

        def levels():
            found = (admin.describe_features(node=node).features for node in cluster.running)
            return {(each["metadata.version"].level, each["share.version"].level) for each in found}

        assert levels() == {(30, 1)}
        with pytest.raises(AdminError, match="features upgrade"):
            admin.create_acls([here])
        admin.update_features(
            {"metadata.version": FeatureUpdate(33), "share.version": FeatureUpdate(2)}
        )
        eventually(lambda: levels() == {(33, 2)})
        admin.create_acls([here, elsewhere])
        token = admin.create_delegation_token(owner="User:bob", renewers=["User:root"])
        holders = [
            login(cluster, "bob")
            | {
                "bootstrap_servers": cluster.node(node).bootstrap_servers,
                "sasl_jaas_config": token.jaas_config,
            }
            for node in cluster.running
        ]
        eventually(lambda: all(_visible_topics(each) == {"orders"} for each in holders))
        admin.expire_delegation_token(token.hmac)
        eventually(lambda: all(_visible_topics(each) is None for each in holders))
