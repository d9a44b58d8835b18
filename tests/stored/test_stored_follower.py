"""A compacted follower knows from the `barnabas.in-sync` of 270050b5 how long it has been behind."""

import json

import pytest

from barnabas.server.replicas.outdated import MISSED_DELETES
from barnabas.testing import Cluster
from tests.stored.archives import NEVER_EXPIRE, set_age, unpack
from tests.stored.clients import client_of, read, rows
from tests.stored.follower_data import PRICES, send
from tests.support.waiting import eventually


@pytest.mark.slow
@pytest.mark.parametrize(("days", "is_copied"), [(0.5, False), (2, True)])
def test_its_log_is_copied_again_only_after_delete_retention_ms(
    days, is_copied, tmp_path, monkeypatch, caplog
):
    unpack("follower-270050b5", tmp_path)
    stored = rows(json.loads((tmp_path / "contents.json").read_text())["records"])
    set_age(tmp_path, days, monkeypatch)
    config = NEVER_EXPIRE | {"log.cleaner.enable": False}
    with Cluster(2, config, directory=tmp_path, controllers=1) as cluster:
        cluster.wait_until_in_sync()
        assert (MISSED_DELETES in caplog.text) == is_copied
        cluster.stop(1)
        eventually(lambda: cluster.leader("prices") == 2)
        send(client := client_of(cluster.node(2)), ["sugar"], hour=4)
        *old, new = read(client, PRICES)
        assert (old, new.key) == (stored, "sugar")
