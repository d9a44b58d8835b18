"""One script through all calls of `sync.Admin`, for any node with the id 1: what it finds is plain, and
free of what differs from run to run. One test checks it, and another compares two nodes."""

from collections.abc import Callable, Mapping
from dataclasses import asdict, replace
from typing import Any

from barnabas import sync
from barnabas.admin import (
    ANY_NAME,
    HIGH_WATERMARK,
    AdminError,
    AlterOp,
    ConfigChange,
    ConfigEntry,
    ConfigResource,
    ElectionType,
    FeatureUpdate,
    KafkaError,
    NewPartitions,
    NewTopic,
    OffsetAndMetadata,
    OffsetSpec,
    QuotaAlteration,
    Replica,
    ResourceType,
    TopicDescription,
    UpgradeType,
)
from barnabas.client.errors import ClientError
from tests.support.waiting import eventually

Found = dict[str, Any]
TOPIC = ConfigResource(ResourceType.TOPIC, "tour")
GROUP = "tour-group"
T = 1_700_000_000_000


def failed(call: Callable[[], object]) -> Mapping[Any, str]:
    """Why a call failed: the codes by item, or the code."""
    try:
        call()
    except AdminError as error:
        return {item: code(cause) for item, cause in error.failures.items()}
    except KafkaError as error:
        return {"": error.code.name}
    raise AssertionError("it did not fail")


def code(error: KafkaError | ClientError) -> str:
    """The name of an error."""
    return error.code.name if isinstance(error, KafkaError) else type(error).__name__


def described(topic: TopicDescription) -> TopicDescription:
    """Without its id."""
    assert len(topic.id) == 16
    return replace(topic, id=b"")


def entry(found: ConfigEntry) -> tuple[object, ...]:
    """All but the documentation, whose words are each node's own."""
    places = [(s.name, s.value, s.source.name) for s in found.synonyms]
    return (found.value, found.source.name, found.type.name, found.read_only, places)


def topics(admin: sync.Admin) -> Found:
    """Topics, partitions and their places."""
    new = [
        NewTopic("tour", 3, 1, {"retention.ms": "3600000"}),
        NewTopic("placed", assignments={0: [1], 1: [1]}),
        NewTopic("many", 30),
    ]
    dry = admin.create_topics(new, validate_only=True)
    created = admin.create_topics(new)
    eventually(lambda: {"tour", "placed", "many"} <= admin.list_topics().keys())
    ids = {name: each.id for name, each in created.items()}
    names = ("tour", "placed")
    found: Found = {
        "dry": {n: (t.partitions, t.replication_factor) for n, t in dry.items()},
        "created": {
            name: (each.partitions, each.replication_factor, (each.configs or {})["retention.ms"])
            for name, each in created.items()
        },
        "not created": failed(
            lambda: admin.create_topics(
                [NewTopic("tour"), NewTopic("bad name!", 1), NewTopic("wide", 1, 9)]
            )
        ),
        "listed": {n: t.internal for n, t in admin.list_topics().items() if n in ids},
        "by name": {n: described(t) for n, t in admin.describe_topics(names).items()},
        "with operations": admin.describe_topics(["tour"], include_authorized_operations=True)[
            "tour"
        ].operations,
        "paged": described(admin.describe_topics(["many"], partition_size_limit=7)["many"]),
        "by id": described(admin.describe_topics([ids["tour"]])[ids["tour"]]),
        "unknown": failed(lambda: admin.describe_topics(["nobody"])),
        "unknown id": failed(lambda: admin.describe_topics([bytes(15) + b"\x63"])),
    }
    admin.create_partitions({"tour": 4, "placed": NewPartitions(3, [[1]])})
    eventually(lambda: len(admin.describe_topics(["placed"])["placed"].partitions) == 3)
    found["more"] = [len(t.partitions) for t in admin.describe_topics(names).values()]
    found["fewer"] = failed(lambda: admin.create_partitions({"tour": 2, "nobody": 2}))
    found["elected"] = failed(lambda: admin.elect_leaders(ElectionType.PREFERRED, [("tour", 0)]))
    found["all elected"] = admin.elect_leaders(ElectionType.PREFERRED)
    found["moved"] = failed(
        lambda: admin.alter_partition_reassignments({("tour", 0): [9], ("tour", 1): None})
    )
    admin.alter_partition_reassignments({("tour", 2): [1]})
    found["moving"] = admin.list_partition_reassignments()
    admin.delete_topics(["placed", ids["many"]])
    found["deleted"] = failed(lambda: admin.delete_topics(["nobody", ids["many"]]))["nobody"]
    return found


def configs(admin: sync.Admin) -> Found:
    """Configs of topics, brokers and groups."""
    broker, group = (
        ConfigResource(ResourceType.BROKER, "1"),
        ConfigResource(ResourceType.GROUP, GROUP),
    )
    admin.incremental_alter_configs(
        {
            TOPIC: [
                ConfigChange("cleanup.policy", AlterOp.APPEND, "compact"),
                ConfigChange("retention.ms", AlterOp.DELETE),
            ],
            group: [ConfigChange("consumer.session.timeout.ms", AlterOp.SET, "50000")],
        }
    )
    eventually(lambda: bool(admin.list_config_resources([ResourceType.GROUP])))
    names = ["cleanup.policy", "retention.ms", "segment.bytes"]
    return {
        "topic": {
            name: entry(each)
            for name, each in admin.describe_configs(
                [TOPIC], names, include_synonyms=True, include_documentation=True
            )[TOPIC].items()
        },
        "broker": entry(
            admin.describe_configs([broker], ["num.partitions"])[broker]["num.partitions"]
        ),
        "listed": admin.list_config_resources([ResourceType.GROUP]),
        "refused": failed(
            lambda: admin.incremental_alter_configs(
                {
                    TOPIC: [ConfigChange("retention.ms", AlterOp.SET, "soon")],
                    ConfigResource(ResourceType.TOPIC, "nobody"): [
                        ConfigChange("retention.ms", AlterOp.SET, "1")
                    ],
                }
            )
        ),
        "unknown": failed(
            lambda: admin.describe_configs(
                [
                    ConfigResource(ResourceType.TOPIC, "nobody"),
                    ConfigResource(ResourceType.BROKER, "7"),
                ]
            )
        ),
    }


def records(admin: sync.Admin, address: str) -> Found:
    """Offsets, records to delete, what is stored."""
    with sync.Producer(bootstrap_servers=address) as producer:
        for n in range(10):
            producer.send("tour", b"%d" % n, partition=0, timestamp_ms=T + 1000 * (n % 7))
    zero, one = ("tour", 0), ("tour", 1)
    places = {spec.name: admin.list_offsets({zero: spec})[zero] for spec in OffsetSpec}
    places["time"] = admin.list_offsets({zero: T + 2500}, read_committed=True)[zero]
    producers = admin.describe_producers([zero, one])
    found: Found = {
        "places": places,
        "empty": admin.list_offsets({one: OffsetSpec.MAX_TIMESTAMP})[one],
        "no offsets": failed(
            lambda: admin.list_offsets({("tour", 99): OffsetSpec.LATEST, zero: -1})
        ),
        "producers": {
            name: [
                (p.epoch, p.last_sequence, p.coordinator_epoch, p.transaction_start) for p in some
            ]
            for name, some in producers.items()
        },
        "purged": admin.delete_records({zero: 4, one: HIGH_WATERMARK}),
        "not purged": failed(lambda: admin.delete_records({zero: 99})),
    }
    (directory,) = admin.describe_log_dirs(topics={"tour": [0, 1]})[1]
    found["stored"] = sorted((r.topic, r.partition, r.size > 0, r.lag) for r in directory.replicas)
    found["directory"] = (directory.error.name, directory.cordoned, directory.total > 0)
    where = admin.describe_replica_log_dirs([Replica("tour", 0, 1), Replica("nobody", 0, 1)])
    found["where"] = [
        (each.current == directory.path, each.current_lag, each.future) for each in where.values()
    ]
    found["no broker"] = failed(lambda: admin.describe_log_dirs([7]))
    return found


def group_of(admin: sync.Admin, address: str, protocol: str) -> Found:
    """A group of one protocol: with its only member, and without."""
    name = f"{GROUP}-{protocol}"
    settings = {"bootstrap.servers": address, "group.id": name}
    with sync.Consumer(
        "tour",
        settings,
        group_protocol=protocol,
        group_instance_id="static",
        auto_offset_reset="earliest",
    ) as consumer:
        while not consumer.get_many(timeout_ms=1000):
            pass
        consumer.commit({("tour", 0): OffsetAndMetadata(5, "half")})
        group = admin.describe_consumer_groups([name], include_authorized_operations=True)[name]
        (member,) = group.members
        found: Found = {
            "group": replace(group, members=(), epoch=None, assignment_epoch=None),
            "epochs": (group.epoch == group.assignment_epoch, group.epoch is None),
            "member": replace(member, member_id="", epoch=None, host=""),
            "busy": [
                failed(lambda: admin.delete_consumer_groups([name, "nobody"])),
                failed(lambda: admin.alter_consumer_group_offsets(name, {("tour", 0): 1})),
                failed(lambda: admin.delete_consumer_group_offsets(name, [("tour", 0)])),
            ],
            "gone": failed(lambda: admin.remove_members_from_consumer_group(name, ["nobody"])),
        }
    admin.remove_members_from_consumer_group(name)
    offsets = {("tour", 1): OffsetAndMetadata(7), ("tour", 2): OffsetAndMetadata(8, "x")}
    admin.alter_consumer_group_offsets(name, offsets)
    admin.delete_consumer_group_offsets(name, [("tour", 2)])
    some = {name: [("tour", 0), ("tour", 1), ("tour", 2)], "nobody": None}
    found["committed"] = admin.list_consumer_group_offsets(some, require_stable=True)
    found["state"] = admin.describe_consumer_groups([name])[name].state
    return found


def groups(admin: sync.Admin, address: str) -> Found:
    """Groups of both protocols, members and offsets."""
    found: Found = {each: group_of(admin, address, each) for each in ("classic", "consumer")}
    listed = admin.list_groups(states=["Empty"], protocol_types=["consumer"])
    found["listed"] = {n: asdict(g) for n, g in listed.items() if n.startswith(GROUP)}
    found["classic only"] = [n for n in admin.list_groups(types=["classic"]) if n.startswith(GROUP)]
    found["unknown"] = failed(lambda: admin.describe_consumer_groups(["nobody"]))
    found["not classic"] = failed(lambda: admin.describe_classic_groups([f"{GROUP}-consumer"]))
    admin.delete_consumer_groups([f"{GROUP}-classic", f"{GROUP}-consumer"])
    found["left"] = [n for n in admin.list_groups() if n.startswith(GROUP)]
    return found


def transactions(admin: sync.Admin, address: str) -> Found:
    """Transactions, their fencing, and one that is ended by a marker."""
    producer = sync.Producer(bootstrap_servers=address, transactional_id="tour-tx")
    producer.init_transactions()
    producer.begin_transaction()
    producer.send("tour", b"open", partition=3).result(timeout=30)
    place = ("tour", 3)
    open_one = admin.describe_transactions(["tour-tx"])["tour-tx"]
    (active,) = admin.describe_producers([place])[place]
    found: Found = {
        "open": (open_one.state, open_one.timeout_ms, open_one.start_ms > 0, open_one.partitions),
        "listed": [t.state for t in admin.list_transactions(producer_ids=[active.id])],
        "filtered": admin.list_transactions(states=["Dead"], pattern="tour.*", longer_than_ms=0),
        "starts": active.transaction_start,
        "held back": [
            admin.list_offsets({place: OffsetSpec.LATEST}, read_committed=each)[place].offset
            for each in (False, True)
        ],
    }
    fenced = admin.fence_producers(["tour-tx"])["tour-tx"]
    found["fenced"] = (fenced.producer_id == active.id, fenced.producer_epoch > active.epoch)
    found["unknown"] = failed(lambda: admin.describe_transactions(["nobody"]))
    admin.force_terminate_transaction("tour-tx")
    found["old marker"] = failed(lambda: admin.abort_transaction(place, active.id, -1, -1))
    found["fenced producer"] = failed(lambda: producer.close(flush=False))
    return found


def cluster(admin: sync.Admin) -> Found:
    """The cluster, its features and quotas."""
    whole = admin.describe_cluster(include_authorized_operations=True, include_fenced_brokers=True)
    quorum = admin.describe_metadata_quorum()
    features = admin.describe_features(node=1)
    user = {"user": "ann", "client-id": None}
    admin.alter_client_quotas([QuotaAlteration(user, {"producer_byte_rate": 1e6})])
    eventually(lambda: bool(admin.describe_client_quotas()))
    found: Found = {
        "brokers": [(b.id, b.host, b.rack, b.fenced) for b in whole.brokers],
        "controller": whole.controller,
        "operations": whole.operations,
        "quorum": (quorum.leader, [(r.id, r.role) for r in quorum.replicas]),
        "features": {
            name: (each.low, each.high, each.level)
            for name, each in features.features.items()
            if name != "kraft.version"  # depends on how the directory was formatted
        },
        "epoch": features.epoch > 0,
        "quotas": admin.describe_client_quotas({"user": "ann", "client-id": ANY_NAME}),
        "strict": admin.describe_client_quotas({"user": ANY_NAME}, strict=True),
        "bad quota": failed(
            lambda: admin.alter_client_quotas([QuotaAlteration({"user": "b"}, {"speed": 1.0})])
        ),
        "feature": failed(
            lambda: admin.update_features(
                {"group.version": FeatureUpdate(99), "no.such": FeatureUpdate(1)}
            )
        ),
        "unregistered": failed(lambda: admin.unregister_broker(77)),
        "users": admin.describe_user_scram_credentials(),
        "no user": failed(lambda: admin.describe_user_scram_credentials(["ann"])),
    }
    admin.update_features(
        {"group.version": FeatureUpdate(0, UpgradeType.UNSAFE_DOWNGRADE)}, validate_only=True
    )
    admin.alter_client_quotas([QuotaAlteration(user, {"producer_byte_rate": None})])
    eventually(lambda: not admin.describe_client_quotas())
    found["no quotas"] = admin.describe_client_quotas()
    return found


def tour(address: str) -> Found:
    """All of it, in an order in which one part needs what another has made."""
    with sync.Admin(bootstrap_servers=address, default_api_timeout_ms=20_000) as admin:
        return {
            "cluster": cluster(admin),
            "topics": topics(admin),
            "records": records(admin, address),
            "groups": groups(admin, address),
            "transactions": transactions(admin, address),
            "configs": configs(admin),
        }
