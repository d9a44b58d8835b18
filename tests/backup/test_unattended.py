"""Backups that nobody watches: outages, unsuitable stores, failing topics, early losses, damage."""

import errno
import json
import os
import random
import re
import shlex
import shutil

import pytest
from msgspec.structs import replace

from barnabas.admin import AclBinding, AclResourceType, Operation, Permission
from barnabas.backup import create, partition_copy, source
from barnabas.cli.backup import location
from barnabas.host.clock import wall_ms
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker, Cluster
from barnabas.wire.lineage import LINEAGE_TOPIC
from tests.backup.memory_store import MemoryObjectStore
from tests.backup.support import (
    ACLS,
    SMALL,
    backup,
    barnabas,
    committed,
    config,
    on,
    read,
    repository_at,
    send,
)

DAY_MS = 86_400_000


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    settings = {
        "super.users": "",
        "allow.everyone.if.no.acl.found": True,
        "log.initial.task.delay.ms": 10**9,
    }
    with Broker(SMALL | ACLS | settings) as node:
        node.create_topic("t")
        node.create_topic("other")
        yield node


@pytest.fixture
def bucket(monkeypatch):
    store = MemoryObjectStore()
    monkeypatch.setattr(location, "open_object_store", lambda *_, **__: store)
    return store


@pytest.fixture
def tiny(monkeypatch):
    """Each batch is an object."""
    monkeypatch.setattr(partition_copy, "SEGMENT_BYTES", 1)
    monkeypatch.setattr(source.PartitionReader.fetch, "__defaults__", (1,))


@pytest.mark.slow
def test_backups_succeed_without_deletes_on_a_store_that_often_fails(node, bucket, seed):
    draw = random.Random(seed)

    def unreliable(method, _key):
        assert method != "delete"
        if draw.random() < 0.08:
            raise OSError(errno.EIO, "SlowDown")

    bucket.before = bucket.after = unreliable
    for n in range(partition_copy.MERGE_AT + 1):
        send(node.bootstrap_servers, "t", [b"%d" % n])
        on(node, "backup create b")
    on(node, "backup restore b --topic t --as back")
    assert read(node.bootstrap_servers, "back") == read(node.bootstrap_servers, "t")


@pytest.mark.slow
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("options", ["", "--full"])
def test_a_run_resumes_after_a_long_outage(node, bucket, monkeypatch, options):
    def away(_method, _key):
        if sum(key.endswith(".log") for key in bucket.objects) >= 8:
            raise OSError(errno.EIO, "SlowDown")

    monkeypatch.setattr(create, "PROGRESS_BYTES", 1)
    send(node.bootstrap_servers, "t", [os.urandom(400_000) for _ in range(10)])
    bucket.before = away
    assert "SlowDown" in on(node, f"backup create b --store-wait 0 {options}", code=1).err
    first, bucket.before = set(bucket.objects), lambda *_: None
    on(node, f"backup create b --keep 1 {options}")
    assert sum(key.endswith(".log") for key in first & bucket.objects.keys()) >= 5
    assert not list(bucket.list("progress"))
    on(node, "backup restore b --topic t --as back")
    assert read(node.bootstrap_servers, "back") == read(node.bootstrap_servers, "t")


@pytest.mark.parametrize(
    ("key", "words"),
    [
        ("barnabas-backups.id", "its own folder"),
        ("meta.properties", "data directory"),
        ("x", "conditional"),
    ],
)
def test_a_foreign_or_unsuitable_store_gets_no_record(node, bucket, key, words):
    send(node.bootstrap_servers, "t", [b"a"])
    bucket.put(key, [b"another"])
    bucket.create = lambda key, data: bucket.put(key, [data])
    assert words in on(node, "backup create b", code=1).err
    assert not list(bucket.list("segments"))


def test_a_bucket_that_demands_checksums_names_the_option(node, bucket):
    def locked(method, _key):
        if method == "create":
            raise OSError(errno.EINVAL, "Content-MD5 OR x-amz-checksum- HTTP header is required")

    bucket.before = locked
    assert "checksum_algorithm=SHA256" in on(node, "backup create b", code=1).err


def test_a_backup_does_not_depend_on_archived_objects(node, bucket):
    send(node.bootstrap_servers, "t", [b"a"])
    on(node, "backup create b")
    archived = {each.key for each in bucket.list("segments")}

    def glacier(method, key):
        if method in ("put", "create"):
            archived.discard(key)
        elif method == "get" and key in archived:
            raise OSError(errno.EACCES, "The store answered 403 Forbidden: InvalidObjectState")

    bucket.before = glacier
    assert "lifecycle rule" in on(node, "backup create b").err
    barnabas("backup", "verify", "b")
    assert "lifecycle rule" not in on(node, "backup create b").err


@pytest.mark.slow
@pytest.mark.parametrize("denied", [Operation.READ, Operation.DESCRIBE_CONFIGS, Operation.ALL])
def test_a_topic_that_fails_keeps_its_last_copy_and_stops_no_other(node, denied):
    address, topic = node.bootstrap_servers, (AclResourceType.TOPIC, "t", "User:*")
    with Admin(bootstrap_servers=address) as admin:
        send(address, "t", [b"old"])
        admin.alter_consumer_group_offsets("g", {("t", 0): 1})
        on(node, "backup create b --keep 1")
        send(address, "t", [b"new"])
        admin.create_acls(
            [AclBinding(*topic, Operation.ALL), AclBinding(*topic, denied, Permission.DENY)]
        )
    for value in (b"a", b"b"):
        send(address, "other", [value])
        assert "--exclude" in on(node, "backup create b --keep 1", code=1).err
    listed = json.loads(backup("list", "b", "-o", "json").out)["backups"]
    assert [(each["backup"], list(each["failures"])) for each in listed] == [(1, []), (3, ["t"])]
    assert "partial" in backup("restore", "b", "--data", "data").err
    with Broker(SMALL, directory="data") as new:
        assert [len(read(new.bootstrap_servers, name)[0]) for name in ("t", "other")] == [1, 2]
        assert committed(new.bootstrap_servers, "g") == {("t", 0): (1, "")}
    on(node, "backup create b --exclude t")


def test_a_transaction_that_no_coordinator_lists_stops_only_its_topic(node, monkeypatch):
    async def nobody(_source):
        return {}

    monkeypatch.setattr(create, "ATTEMPTS", 2)
    monkeypatch.setattr(source.PartitionReader, "committing", nobody)
    with Producer(bootstrap_servers=node.bootstrap_servers, transactional_id="a") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("t", b"a")
        producer.flush()
        assert "may hang" in on(node, "backup create b", code=1).err
        producer.abort_transaction()
    assert [topic.name for topic in repository_at("b").find().topics] == ["other"]


def test_a_user_who_may_not_record_a_restore_can_still_end_its_pause(node):
    with Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        admin.create_acls(
            [AclBinding(AclResourceType.TOPIC, LINEAGE_TOPIC, "User:ann", Operation.ALL)]
        )
        on(node, "backup create b")
        said = on(node, "backup restore b --topic t --as back")
        assert "not recorded" in said.err
        barnabas(*shlex.split(said.out)[1:])
        assert config(admin, "back", "retention.ms") == str(7 * DAY_MS)


@pytest.mark.slow
def test_partitions_without_a_leader_stop_no_other_topic(tmp_path):
    with Cluster(
        3, SMALL | {"offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": 1}
    ) as cluster:
        cluster.create_topic("lone", 3, replication_factor=1)
        cluster.create_topic("t")
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            for group in "abc":
                admin.alter_consumer_group_offsets(group, {("t", 0): 0})
        on(cluster, f"backup create {tmp_path}")
        cluster.stop(3)
        send(cluster.bootstrap_servers, "t", [b"a"])
        on(
            cluster,
            f"backup create {tmp_path} -X default.api.timeout.ms=7000 -X request.timeout.ms=7000",
            code=1,
        )
    manifest = repository_at(tmp_path).find(2)
    assert set(manifest.failures) == {"lone", "__consumer_offsets"}
    assert manifest.topics[1].partitions[0].end == 1
    assert sorted(each.group for each in manifest.offsets) == list("abc")


@pytest.mark.slow
@pytest.mark.parametrize(
    "accident", ["topics purge t", "topics delete t", "topics alter t --set retention.ms=365"]
)
def test_the_last_backup_of_prematurely_deleted_records_is_kept_and_reported(node, accident):
    send(node.bootstrap_servers, "t", [b"a"])
    on(node, "backup create b --keep 1")
    on(node, f"{accident} --yes")
    advice = re.search(r"--backup \d", on(node, "backup create b --keep 1").err)[0]
    on(node, "topics purge t --yes", code=None)
    assert "--keep-lost 0" in on(node, "backup create b --keep 1").err
    assert advice in backup("restore", "b", "--data", "data", "--dry-run").err
    on(node, f"backup restore b --topic t --as back {advice}")
    assert len(read(node.bootstrap_servers, "back")[0]) == 1
    assert "a last copy" in on(node, "backup create b --keep 1 --keep-lost 0").err
    assert repository_at("b").numbers() == [4]


def test_records_deleted_after_their_retention_do_not_keep_an_old_backup(node):
    send(node.bootstrap_servers, "t", [b"old"], timestamp_ms=wall_ms() - 8 * DAY_MS)
    send(node.bootstrap_servers, "t", [b"young"])
    on(node, "backup create b --keep 1")
    with Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        admin.delete_records({("t", 0): 1})
    assert "warning" not in on(node, "backup create b --keep 1").err
    assert repository_at("b").numbers() == [2]


def test_a_backup_expires_only_if_its_date_its_stored_time_and_the_count_allow(node):
    on(node, "backup create b")
    repository = repository_at("b")
    for number, (dated, stored) in enumerate([(9, 9), (9, 1), (1, 9), (9, 9), (9, 9)], 2):
        repository.commit(
            replace(repository.find(), number=number, time_ms=wall_ms() - dated * DAY_MS)
        )
        os.utime(f"b/backups/{number:010d}.json", (0, (wall_ms() - stored * DAY_MS) / 1000))
    on(node, "backup create b --keep 2 --keep-for 7d")
    assert repository.numbers() == [1, 3, 4, 6, 7]


@pytest.mark.slow
def test_a_damaged_object_that_is_due_for_merging_is_copied_again(node, bucket):
    for _ in range(partition_copy.MERGE_AT):
        for each in bucket.list("segments"):
            bucket.objects[each.key] = bytes(each.size)
        send(node.bootstrap_servers, "t", [b"a"])
        on(node, "backup create b")
    backup("verify", "b")


@pytest.mark.slow
@pytest.mark.usefixtures("tiny")
@pytest.mark.seeds([1], release=2)
def test_a_restore_past_damage_loses_only_what_it_reports(node, bucket, seed):
    """No aborted record appears, and no transaction hangs, whichever markers are lost."""
    draw, address = random.Random(seed), node.bootstrap_servers
    with (
        Producer(bootstrap_servers=address, transactional_id="a") as one,
        Producer(bootstrap_servers=address, transactional_id="b") as two,
    ):
        one.init_transactions()
        two.init_transactions()
        for n in range(8):
            for producer in (one, two):
                producer.begin_transaction()
                producer.send("t", b"%d" % n)
                producer.flush()
            for producer in (one, two):
                draw.choice([producer.commit_transaction, producer.abort_transaction])()
            send(address, "t", [b"plain"])
    (before,) = read(address, "t")
    on(node, "backup create b")
    keys = [each.key for each in bucket.list("segments")]
    for key in (*draw.sample(keys, 4), keys[seed % 2 - 1]):
        bucket.delete(key)
    assert "--skip-damaged" in backup("restore", "b", "--data", "data", code=6).err
    said = backup("restore", "b", "--data", "data", "--skip-damaged").err
    gaps = re.findall(r"gap at offsets (\d+) to (\d+)(?:.* from offset (\d+))?", said)
    lost = {n for first, last, start in gaps for n in range(int(start or first), int(last) + 1)}
    on(node, "backup restore b --topic t --as back --skip-damaged")
    with (
        Broker(SMALL, directory="data") as new,
        Admin(bootstrap_servers=new.bootstrap_servers) as admin,
    ):
        (after,) = read(new.bootstrap_servers, "t")
        assert admin.list_offsets({("t", 0): -1})["t", 0].offset == len(keys)
    assert {record for record in before if record[0] not in lost} <= set(after) <= set(before)
    assert read(address, "back") == [after]


def test_an_unmounted_drive_is_refused_and_an_emptied_one_is_not(node, tmp_path, monkeypatch):
    mounted = {tmp_path.resolve() / "drive"}
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(os.path, "ismount", mounted.__contains__)
    for away in ("first", "second"):
        on(node, "backup create drive/b")
        os.rename("drive", away)
    mounted.clear()
    refusal = on(node, "backup create drive/b", code=1).err
    assert not os.path.exists("drive")
    os.unlink(re.search("`rm (.*)`", refusal)[1])
    on(node, "backup create drive/b")


def test_backups_continue_after_a_drive_has_emptied_some_files(node):
    for _ in range(2):
        on(node, "backup create b")
    for name in ("barnabas-backups.id", "backups/0000000002.json"):
        os.truncate(f"b/{name}", 0)
    said = on(node, "backup create b --keep 2", code=6).err
    os.unlink(re.search(r"you delete (\S+json)", said)[1])
    on(node, "backup create b --keep 2")
    assert repository_at("b").numbers() == [3, 4]


def test_an_exclusion_is_refused_only_if_it_cannot_work(node):
    for pattern in ("t,other", "^t$", "t|other"):
        assert "Repeat" in on(node, f"backup create b --exclude {pattern}", code=2).err
    on(node, "backup create b --exclude [!t]* --exclude later")
    assert [each.name for each in repository_at("b").find().topics] == ["t"]
    backup("restore", "b", "--data", "data", "--exclude", "__consumer_offsets")


def test_a_folder_that_a_file_manager_has_opened_counts_as_empty(node, tmp_path):
    on(node, "backup create b")
    os.mkdir("data")
    (tmp_path / "data/.DS_Store").touch()
    backup("restore", "b", "--data", "data")
    with Broker(SMALL, directory="data") as new:
        assert read(new.bootstrap_servers, "t") == [[]]


@pytest.mark.slow
def test_a_copy_uses_its_originals_location_only_after_adoption(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, original in [("first", None), ("second", "first"), ("third", "second")]:
        if original:
            shutil.copytree(original, name)
        with Broker(SMALL, directory=name) as node:
            on(node, f"backup create of-{name}")
            node.restart()
            on(node, f"backup create of-{name}")
            if original:
                refusal = on(node, f"backup create of-{original} --keep 1", code=1).err
                assert repository_at(f"of-{original}").numbers() == [1, 2]
    barnabas(*re.search("`barnabas (.*) DIR`", refusal)[1].split(), "third")
    with Broker(SMALL, directory="third") as node:
        on(node, "backup create of-second --keep 1")
