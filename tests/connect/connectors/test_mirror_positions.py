"""A mirror's offsets name their topic and cluster, and its settings are not ignored."""

import pytest

from barnabas import admin
from barnabas.admin import NewTopic
from barnabas.connect import ConfigError, ConnectError
from barnabas.connect.connectors.mirror_formats import encode_sync
from barnabas.connect.runtime.config_store import connector_record
from barnabas.connect.testing import SourceHarness
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.connectors.mirroring import own_configs
from tests.support.waiting import eventually

CONFIG = {"source.cluster.bootstrap.servers": "127.0.0.1:1"}


@pytest.fixture(scope="module")
def clusters():
    with Broker() as source, Broker() as target:
        yield source, target


def fill(broker, topic, *values):
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send_many(topic, list(values)).result()


def mirror(clusters, topic, offsets=(), **more):
    source, target = (each.bootstrap_servers for each in clusters)
    config = {"source.cluster.bootstrap.servers": source, "topics": topic, **more}
    config |= {"emit.offset-syncs.enabled": False, "sync.topic.acls.enabled": False}
    harness = SourceHarness("MirrorSource", config, worker={"bootstrap.servers": target})
    harness.offsets = offsets
    return harness


def copied(source):
    return [record.value for record in eventually(source.poll)]


def test_a_topic_that_was_created_again_stops_the_mirror(clusters):
    clusters[0].create_topic("again")
    fill(clusters[0], "again", b"old")
    with mirror(clusters, "again") as source:
        assert copied(source) == [b"old"]
        offsets = source.commit()
        clusters[0].delete_topic("again")
        clusters[0].create_topic("again")
        fill(clusters[0], "again", b"new 1", b"new 2")
        with pytest.raises(ConnectError, match="deleted and created again"):
            copied(source)
    with (
        pytest.raises(ConnectError, match="deleted and created again"),
        mirror(clusters, "again", offsets),
    ):
        pass


def test_a_group_offset_is_not_translated_past_the_end_of_a_new_remote_topic(clusters):
    """The syncs are those that Java's connector has left for an earlier copy."""
    source, target = (each.bootstrap_servers for each in clusters)
    fill(clusters[0], "anew", *[b"x"] * 10)
    fill(clusters[1], "source.anew", b"x", b"x")
    with Producer(bootstrap_servers=source) as producer:
        for at in (1, 9):
            key, value = encode_sync(("anew", 0), at, at)
            producer.send("mm2-offset-syncs.target.internal", value, key=key, partition=0)
    config = {"source.cluster.bootstrap.servers": source, "sync.group.offsets.enabled": True}
    with Admin(bootstrap_servers=source) as a, Admin(bootstrap_servers=target) as b:
        a.alter_consumer_group_offsets("g", {("anew", 0): 10})
        b.alter_consumer_group_offsets("g", {("source.anew", 0): 10})
        with SourceHarness(
            "MirrorCheckpoint", config, worker={"bootstrap.servers": target}
        ) as task:
            eventually(task.poll)
        assert b.list_consumer_group_offsets(["g"])["g"]["source.anew", 0].offset == 2


def test_offsets_without_ids_work_unless_they_are_past_the_end(clusters):
    fill(clusters[0], "plain", b"a", b"b")
    partition = {"cluster": "source", "partition": 0, "topic": "plain"}
    with mirror(clusters, "plain", [(partition, {"offset": 0})]) as source:
        assert copied(source) == [b"b"]
    for offset, text in [
        ({"offset": 2}, "ends at 2"),
        ({"offset": 0, "cluster_id": "x"}, "cluster x"),
    ]:
        with (
            pytest.raises(ConnectError, match=text),
            mirror(clusters, "plain", [(partition, offset)]),
        ):
            pass


def test_latest_is_stored_before_anything_is_copied(clusters):
    fill(clusters[0], "late", b"before")
    with mirror(clusters, "late", **{"source.consumer.auto.offset.reset": "latest"}) as source:
        fill(clusters[0], "late", b"after")
        source.restart()
        assert copied(source) == [b"after"]


def test_the_workers_converters_do_not_apply():
    worker = {f"{part}.converter": "JsonConverter" for part in ("key", "value", "header")}
    converters = SourceHarness("MirrorSource", CONFIG, worker=worker)._spec.converters
    assert {type(each).__name__ for each in converters.values()} == {"ByteArrayConverter"}


def test_settings_work_or_are_refused():
    shared = {
        "topics.blacklist": "secret",
        "groups.exclude": "x",
        "sync.topic.acls.enabled": "true",
    }
    assert SourceHarness("MirrorSource", CONFIG | shared)._spec.config["topics.exclude"] == [
        "secret"
    ]
    assert SourceHarness("MirrorHeartbeat", CONFIG | shared)._spec.unknown == []
    for key in ("topic.filter.class", "use.defaults.from", "ssl.truststore.location", "enabled"):
        with pytest.raises(ConfigError, match=key):
            SourceHarness("MirrorSource", CONFIG | {key: "other"})


def test_a_deleted_remote_topic_stops_the_mirror(clusters):
    fill(clusters[0], "gone", b"old")
    with mirror(clusters, "gone") as source:
        assert copied(source) == [b"old"]
        [(partition, offset)] = source.commit()
    clusters[1].delete_topic("source.gone")
    fill(clusters[0], "gone", b"new")
    with (
        pytest.raises(ConnectError, match=r"source\.gone was deleted"),
        mirror(clusters, "gone", [(partition, offset)]),
    ):
        pass
    with mirror(clusters, "gone", [(partition, offset | {"copy_id": None})]) as source:
        assert copied(source) == [b"new"]


def test_a_remote_topic_gets_no_timestamp_limit_and_leftover_configs_are_logged(clusters, caplog):
    with (
        Admin(bootstrap_servers=clusters[0].bootstrap_servers) as origin,
        Admin(bootstrap_servers=clusters[1].bootstrap_servers) as target,
    ):
        origin.create_topics([NewTopic("set", 1, 1, {"message.timestamp.before.max.ms": "60000"})])
        target.create_topics([NewTopic("source.set", 1, 1, {"retention.ms": "3600000"})])
        with mirror(clusters, "set") as source:
            source.poll()
        assert own_configs(target, "source.set") == {"retention.ms": "3600000"}
    assert "source.set has retention.ms=3600000" in caplog.text


def test_a_router_logs_a_warning_because_group_offsets_do_not_follow_it(clusters, caplog):
    router = {"type": "RegexRouter", "regex": "source.(.*)", "replacement": "$1"}
    more = {f"transforms.r.{name}": value for name, value in router.items()}
    with mirror(clusters, "routed", transforms="r", **more):
        assert "a transform renames the copies" in caplog.text


def test_stored_positions_outlast_latest_and_later_topics_are_copied_whole(clusters):
    """The way back of docs/guides/from-kafka.md."""
    fill(clusters[0], "back-moved", b"before")
    with mirror(clusters, "back-.*", **{"source.consumer.auto.offset.reset": "latest"}) as source:
        offsets = source.commit()
    fill(clusters[0], "back-moved", b"after")
    fill(clusters[0], "back-new", b"first")
    with mirror(clusters, "back-.*", offsets) as source:
        values = []
        while len(values) < 2:
            values += copied(source)
        assert sorted(values) == [b"after", b"first"]


@pytest.mark.parametrize(
    ("topic", "asked", "expected"),
    [
        ("kept", {}, {"retention.ms": "-1", "cleanup.policy": "compact"}),
        ("asked", {"use.defaults.from": "target"}, {}),
        ("excluded", {"config.properties.exclude": "cleanup.*"}, {"retention.ms": "-1"}),
    ],
)
def test_a_copy_keeps_records_for_as_long_as_its_source(clusters, caplog, topic, asked, expected):
    defaults = {"log.retention.ms": -1, "log.cleanup.policy": "compact"}
    with Broker(defaults | {"log.retention.bytes": 10**9}) as keeping:
        keeping.create_topic(topic)
        with (
            mirror((keeping, clusters[1]), topic, **asked) as source,
            Admin(bootstrap_servers=clusters[1].bootstrap_servers) as target,
        ):
            assert own_configs(target, f"source.{topic}") == expected
            source.poll()
    assert "which is not set on the source" not in caplog.text


def test_a_copy_follows_a_longer_default_of_its_source_unless_it_has_its_own(clusters):
    def set_config(cluster, kind, name, key, days):
        change = admin.ConfigChange(key, admin.AlterOp.SET, str(days * 86_400_000))
        cluster.incremental_alter_configs({admin.ConfigResource(kind, name): [change]})

    def days(topic):
        return int(own_configs(target, f"source.{topic}")["retention.ms"]) // 86_400_000

    with (
        Broker({"log.retention.ms": 30 * 86_400_000}) as keeping,
        Admin(bootstrap_servers=keeping.bootstrap_servers) as origin,
        Admin(bootstrap_servers=clusters[1].bootstrap_servers) as target,
    ):
        keeping.create_topic("rises-both")
        keeping.create_topic("rises-alone")
        with mirror((keeping, clusters[1]), "rises-.*") as source:
            set_config(target, admin.ResourceType.TOPIC, "source.rises-alone", "retention.ms", 2)
            set_config(origin, admin.ResourceType.BROKER, "", "log.retention.ms", 90)
            eventually(lambda: source.task._sync_configs() or days("rises-both") == 90)
            assert days("rises-alone") == 2


def test_a_denial_by_prefix_or_wildcard_follows_the_acl_that_it_limits(clusters, monkeypatch):
    def acl(name, user, permission, pattern=admin.PatternType.LITERAL):
        return admin.AclBinding(
            resource_type=admin.AclResourceType.TOPIC,
            name=name,
            principal=f"User:{user}",
            operation=admin.Operation.READ,
            permission=permission,
            pattern_type=pattern,
        )

    allow, deny = admin.Permission.ALLOW, admin.Permission.DENY
    prefixed, created = admin.PatternType.PREFIXED, []
    acls = [acl("pay", "*", allow), acl("pa", "ann", deny, prefixed), acl("*", "bob", deny)]
    acls += [acl("pay", "cy", allow, prefixed), acl("payday", "di", deny, prefixed)]
    monkeypatch.setattr(Admin, "describe_acls", lambda *_: acls)
    monkeypatch.setattr(Admin, "create_acls", lambda _, copies: created.extend(copies))
    clusters[0].create_topic("pay")
    with mirror(clusters, "pay") as source:
        source.task._sync_acls()
    assert created == [acl("source.pay", *e) for e in (("*", allow), ("ann", deny), ("bob", deny))]


@pytest.mark.parametrize("denied", ["WRITE", "ALTER_CONFIGS", "READ"])
def test_a_wide_denial_that_limits_no_copied_acl_leaves_the_target_open(denied):
    def acl(name, user, operation, permission):
        return admin.AclBinding(
            resource_type=admin.AclResourceType.TOPIC,
            name=name,
            principal=f"User:{user}",
            operation=admin.Operation[operation],
            permission=admin.Permission[permission],
        )

    config = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": True,
    }
    acls = [acl("*", "*", "ALL", "ALLOW"), acl("pay", "ann", "READ", "ALLOW")]
    denial = acl("*", "bob" if denied == "READ" else "*", denied, "DENY")
    with (
        Broker(config) as old,
        Broker(config) as new,
        Admin(bootstrap_servers=old.bootstrap_servers) as source,
        Admin(bootstrap_servers=new.bootstrap_servers) as target,
    ):
        old.create_topic("pay")
        old.create_topic("orders")
        source.create_acls([*acls, denial])
        with mirror((old, new), "pay,orders") as mirroring:
            mirroring.task._sync_acls()
        copied_acls = eventually(lambda: target.describe_acls(admin.AclBindingFilter()))
        assert list(copied_acls) == [acl("source.pay", "ann", "READ", "ALLOW")]
        fill(new, "source.orders", b"taken")


def test_strict_retention_is_not_copied_since_the_target_may_not_know_it(clusters):
    configs = {"barnabas.strict.retention": "true", "retention.ms": "900000"}
    clusters[0].create_topic("strict", configs=configs)
    with mirror(clusters, "strict"), Admin(bootstrap_servers=clusters[1].bootstrap_servers) as to:
        assert own_configs(to, "source.strict") == {"retention.ms": "900000"}


def test_aborted_records_are_copied_only_if_a_setting_asks(clusters):
    clusters[0].create_topic("aborts")
    with Producer(
        bootstrap_servers=clusters[0].bootstrap_servers, transactional_id="t"
    ) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("aborts", b"aborted").result()
        producer.abort_transaction()
    fill(clusters[0], "aborts", b"kept")
    java, asked = {"output.form": "java"}, {"source.consumer.isolation.level": "read_uncommitted"}
    for more, first in (({}, b"kept"), (java, b"aborted"), (asked, b"aborted")):
        with mirror(clusters, "aborts", **more) as source:
            assert copied(source)[0] == first


@pytest.mark.parametrize(
    ("topic", "policy", "is_secret"),
    [("a._webhooks", "compact", True), ("b.any", "compact", True), ("c.audit", "delete", False)],
)
def test_secrets_are_copied_only_by_their_topics_name(clusters, caplog, topic, policy, is_secret):
    source, pattern = clusters[0], f"{topic[0]}[.].*"
    with Admin(bootstrap_servers=source.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, 1, 1, {"cleanup.policy": policy})])
    key, value = connector_record("db", {"connector.class": "SqlSink", "password": "hush"})
    with (
        mirror(clusters, pattern) as early,
        Producer(bootstrap_servers=source.bootstrap_servers) as producer,
    ):
        producer.send(topic, value, key=key).result()
        if is_secret:
            eventually(lambda: not early.poll() and f"{topic} has passwords" in caplog.text)
            assert not early.poll()
            assert not early.offsets
        else:
            assert copied(early) == [value]
    with mirror(clusters, f"{pattern},{topic}") as asked:
        assert copied(asked) == [value]
