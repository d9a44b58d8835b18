"""Restores, missing rights and a machine's own problems, on real nodes."""

import re
import shlex
import shutil
import socket
from dataclasses import replace

import pytest

from barnabas.admin import AclBinding, AclResourceType, NewTopic, Operation, PatternType, Permission
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.streams import KafkaStreams, StreamsBuilder, StreamsError
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from tests.backup.support import backup
from tests.support.node import Shell
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]
NODE = {**FAST, "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
ONCE = {"processing_guarantee": "exactly_once_v2", "transaction_timeout_ms": 60_000}


def click(node, times=1):
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        for _ in range(times):
            producer.send("in", b"", key=b"k")


def counts(node, state, **settings):
    """Drains the input, and returns the last count that was emitted."""
    builder, found = StreamsBuilder(), [None]
    updates = builder.stream("in").group_by_key().count(store="n").to_stream()
    updates.peek(lambda _, count: found.append(count)).to("out")
    drain(node, builder, state_dir=state, **settings)
    return found[-1]


def drain(node, builder, **settings):
    usual = {
        "application_id": "app",
        "source_idle_ms": 0,
        "commit_interval_ms": 50,
        "stop_when_drained": True,
    }
    with KafkaStreams(
        builder.build(), bootstrap_servers=node.bootstrap_servers, **usual | settings
    ) as streams:
        assert streams.wait(120)


def follow(node, raised):
    Shell(node.bootstrap_servers)(
        *shlex.split(re.search(r"`barnabas (.*?)`", str(raised.value))[1])
    )


def test_counts_continue_from_a_restore_although_the_local_state_is_ahead(tmp_path):
    store, state = tmp_path / "backups", tmp_path / "state"
    with Broker(NODE) as node, Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        click(node, 2)
        assert counts(node, state, **ONCE) == 2
        backup("create", store, "-b", node.bootstrap_servers)
        click(node, 3)
        assert counts(node, state, **ONCE) == 5

        for topic in ("in", "app-n-changelog"):
            admin.delete_topics([topic])
            backup("restore", store, "--topic", topic, "-b", node.bootstrap_servers)
            click(node)
            with pytest.raises(StreamsError, match=topic) as raised:
                counts(node, state, **ONCE)
            follow(node, raised)  # The first keeps the state, the second is a reset.
            assert counts(node, state, **ONCE) == (6 if topic == "in" else 4)
    backup("restore", store, "--data", tmp_path / "restored")
    with Broker(NODE, directory=tmp_path / "restored") as node:
        click(node, 7)
        assert counts(node, state, **ONCE) == 9


def test_the_rights_that_earlier_releases_required_are_enough(tmp_path, caplog):
    def rights(*operations, user="ANONYMOUS", prefix="app-"):
        return [
            AclBinding(
                AclResourceType.TOPIC,
                prefix,
                f"User:{user}",
                each,
                pattern_type=PatternType.PREFIXED,
            )
            for each in operations
        ]

    guarded = {
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "allow.everyone.if.no.acl.found": "true",
    }
    with Broker(NODE | guarded) as node, Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        admin.create_acls(
            rights(Operation.CREATE, Operation.READ, Operation.WRITE, Operation.DELETE)
        )
        for total in (1, 2):
            click(node)
            assert counts(node, tmp_path) == total
        assert "Allow DescribeConfigs and AlterConfigs" in caplog.text

        node.create_topic("app-2-n-changelog")
        admin.create_acls(rights(Operation.DESCRIBE_CONFIGS))
        with pytest.raises(StreamsError, match="Cannot correct the configs") as raised:
            counts(node, tmp_path, application_id="app-2")
        admin.create_acls(rights(Operation.ALTER_CONFIGS))
        follow(node, raised)
        caplog.clear()
        assert counts(node, tmp_path, application_id="app-2") == 2
        assert "configs" not in caplog.text

        builder, seen = StreamsBuilder(), []
        builder.stream("in").foreach(lambda key, _: seen.append(key))
        cluster = AclResourceType.CLUSTER, "kafka-cluster", "User:ANONYMOUS"
        without_create = [
            AclBinding(*cluster, each) for each in (Operation.CLUSTER_ACTION, Operation.ALTER)
        ]
        admin.create_acls([*rights(Operation.ALL, user="other", prefix="copy-"), *without_create])
        for _ in range(2):
            drain(
                node, builder, application_id="copy", state_dir=tmp_path, auto_offset_reset="latest"
            )
            click(node)
        assert seen == [b"k"]

        admin.create_acls(may_create := rights(Operation.CREATE, prefix="made-"))
        for topic, partitions in {"made-n-changelog": 1, "made-streams-manifest": 2}.items():
            admin.create_topics([NewTopic(topic, partitions, 1, {"cleanup.policy": "compact"})])
        admin.create_acls([replace(may_create[0], permission=Permission.DENY)])
        for total, topic in enumerate(["n-changelog", "n-changelog", "streams-manifest"], 5):
            admin.create_acls(rights(Operation.READ, Operation.WRITE, prefix=f"made-{topic}"))
            caplog.clear()
            click(node)
            assert counts(node, tmp_path, application_id="made") == total
            assert ("allow Read and Write on it" in caplog.text) == (topic == "n-changelog")


def test_the_advice_for_a_start_that_fails_leads_to_the_right_count(tmp_path):
    with Broker(NODE | {"auto.create.topics.enable": "false"}) as node:
        node.create_topic("in")
        click(node)
        with pytest.raises(StreamsError, match="Output topic 'out'") as raised:
            counts(node, tmp_path)
        follow(node, raised)
        with Consumer(bootstrap_servers=node.bootstrap_servers, group_id="app") as consumer:
            consumer.subscribe(["out"])
            eventually(lambda: consumer.get_many(timeout_ms=100) or consumer.assignment())
            with pytest.raises(StreamsError, match="Stop them"):
                counts(node, tmp_path)
        with (
            socket.create_server(("127.0.0.1", 0)) as taken,
            pytest.raises(StreamsError, match=r"another http\.listener"),
        ):
            counts(node, tmp_path, http_listener=taken.getsockname()[1])
        assert counts(node, tmp_path, http_listener=0) == 1

        (metadata := tmp_path / "app/0/metadata.json").write_text("{")
        with pytest.raises(StreamsError, match="to a writable place"):
            counts(node, metadata)
        with pytest.raises(StreamsError, match=re.escape(f"delete {metadata.parent} to restore")):
            counts(node, tmp_path)
        shutil.rmtree(metadata.parent)
        click(node)
        assert counts(node, tmp_path) == 2
