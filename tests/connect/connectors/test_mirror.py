"""MirrorMaker 2's connectors between two clusters of ours."""

from functools import partial

import pytest

from barnabas.connect import ConfigError
from barnabas.connect.connectors.mirror_formats import Copy, OffsetSyncs, ReplicationPolicy
from barnabas.connect.testing import SourceHarness
from barnabas.testing import Broker
from tests.connect.connectors.mirroring import check_mirroring


@pytest.mark.slow
def test_topics_and_group_offsets_are_copied(tmp_path):
    settings = {"group.initial.rebalance.delay.ms": 0}
    with Broker(settings) as source, Broker(settings) as target:
        check_mirroring(source.bootstrap_servers, target.bootstrap_servers, tmp_path)


def test_translation_never_skips_and_follows_a_rewind():
    syncs, name = OffsetSyncs(), ("t", 0)
    for upstream in range(1000, 100_000, 100):
        syncs.add(name, upstream, upstream - 500)
    translate = partial(syncs.translate, name, copy=Copy("id", 10**6))
    assert translate(1000) is None
    assert translate(99_901) == 99_401
    assert all(500 < translate(at) <= at - 500 for at in range(1001, 100_000, 37))
    syncs.add(name, 1000, 200_000)
    assert translate(99_901) == 200_001


def test_offset_syncs_of_another_target_topic_id_are_not_used():
    syncs, name = OffsetSyncs(), ("t", 0)
    syncs.add(name, 9, 9)
    syncs.add(name, 99, 99, "old")
    copies = Copy("old", 100), Copy("new", 100), Copy("new", 9)
    assert [syncs.translate(name, 100, each) for each in copies] == [100, 10, None]


def test_the_replication_policy_names_remote_and_internal_topics():
    default, identity = ReplicationPolicy("A", "B"), ReplicationPolicy("A", "B", identity=True)
    assert [default.remote("t"), identity.remote("t")] == ["A.t", "t"]
    assert identity.remote("heartbeats") == "A.heartbeats"
    assert [default.is_cycle(name) for name in ("C.B.t", "t.B", "B")] == [True, False, False]
    assert default.offset_syncs("source") == "mm2-offset-syncs.B.internal"
    assert default.is_internal("C.checkpoints.internal")


def test_wrong_client_settings_and_files_are_refused(tmp_path):
    config = {"source.cluster.bootstrap.servers": "127.0.0.1:1"}
    worker = {"connector.allowed.paths": tmp_path / "allowed"}
    for key, value, text in [
        ("source.cluster.securty.protocol", "SSL", "security.protocol"),
        ("source.cluster.ssl.truststore.location", tmp_path / "ca.pem", "outside the allowed"),
        ("topics", "(", "regular expression"),
    ]:
        with pytest.raises(ConfigError, match=text):
            SourceHarness("MirrorSource", config | {key: value}, worker=worker)
