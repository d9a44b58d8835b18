"""A topology with state needs transactions, or a setting that accepts the risk."""

import pytest

from barnabas.admin import AclBinding, AclResourceType, Operation, PatternType
from barnabas.serialization import Long, String
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.streams import KafkaStreams, StreamsBuilder, StreamsError
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.server.security.secured import client, node


@pytest.fixture(scope="module")
def broker():
    settings = node(
        "SASL_SSL",
        authorizer_class_name=STANDARD_AUTHORIZER,
        super_users="User:admin",
        offsets_topic_num_partitions=1,
        transaction_state_log_num_partitions=1,
        transaction_max_timeout_ms=60_000,
    )
    kinds = AclResourceType.TOPIC, AclResourceType.GROUP
    acls = [AclBinding(kind, "*", "User:alice", Operation.ALL) for kind in kinds]
    ids = AclResourceType.TRANSACTIONAL_ID, "allowed-", "User:alice", Operation.WRITE
    with Broker(settings) as broker:
        with Admin(client(broker)) as admin:
            admin.create_acls([*acls, AclBinding(*ids, pattern_type=PatternType.PREFIXED)])
        broker.create_topic("cities")
        with Producer(client(broker)) as producer:
            for name, city in [(b"ann", b"Oslo"), (b"bob", b"Oslo"), (b"ann", b"Rome")]:
                producer.send("cities", city, key=name)
        yield broker


def run(broker, tmp_path, name, **settings):
    builder, counts = StreamsBuilder(), {}
    cities = builder.table("cities", key=String(), value=String())
    updates = cities.group_by(lambda _, city: (city, city)).count().to_stream()
    updates.peek(counts.__setitem__).to("counts", key=String(), value=Long())
    settings |= {"source_idle_ms": 0, "commit_interval_ms": 50, "statestore_cache_max_bytes": 0}
    config = client(broker, "alice", application_id=name, state_dir=tmp_path, **settings)
    with KafkaStreams(builder.build(), config, stop_when_drained=True) as streams:
        streams.wait(60)
    return counts


@pytest.mark.parametrize(
    ("name", "settings", "remedy"),
    [
        ("allowed", {}, None),
        ("refused", {}, "Allow Write on the transactional ids with prefix refused-"),
        ("allowed-acks", {"acks": 1}, "needs acks=all"),
        ("allowed-dirty", {"isolation_level": "read_uncommitted"}, "read_committed"),
        ("allowed-short", {"transaction_timeout_ms": 50}, "must be above"),
        ("allowed-slow", {"session_timeout_ms": 90_000}, "transaction.max.timeout.ms to 90050"),
    ],
)
@pytest.mark.slow
def test_state_runs_with_transactions_or_the_start_names_both_remedies(
    broker, tmp_path, name, settings, remedy
):
    if remedy is not None:
        with pytest.raises(StreamsError, match=f"{remedy}.*processing.guarantee=at_least_once"):
            run(broker, tmp_path, name, **settings)
        settings = settings | {"processing_guarantee": "at_least_once"}
    assert run(broker, tmp_path, name, **settings) == {"Oslo": 1, "Rome": 1}
    with Admin(client(broker)) as admin:
        used = f"{name}-" in str(admin.list_transactions())
    assert used == (name == "allowed")


def test_exactly_once_fails_without_the_right_to_use_transactions(broker, tmp_path):
    with pytest.raises(StreamsError, match="TRANSACTIONAL_ID_AUTHORIZATION_FAILED"):
        run(broker, tmp_path, "exact", processing_guarantee="exactly_once_v2")
