"""Backups in SeaweedFS's S3."""

import random

import pytest

from barnabas.host.object_stores import open_object_store
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.backup.store_contract import check_contract
from tests.backup.support import backup, read
from tests.interop.connectors.seaweedfs import KEY, SECRET, seaweedfs

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]


def test_an_s3_bucket_meets_the_object_store_contract_and_holds_a_backup(
    tmp_path, seed, monkeypatch
):
    draw = random.Random(seed)
    with seaweedfs(tmp_path) as (endpoint, files), Broker() as broker:
        options = {"endpoint": endpoint, "access_key_id": KEY, "secret_access_key": SECRET}
        check_contract(open_object_store("s3://lake/contract", options), large=9 << 20)
        where = ["s3://lake/prod", *(f"--store-option={n}={v}" for n, v in options.items())]
        broker.create_topic("t")
        for records in (28, 1):  # the first run takes two segments, one of them in parts
            with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
                for _ in range(records):
                    producer.send("t", draw.randbytes(600_000))
            backup("create", *where, "-b", broker.bootstrap_servers, "--keep", 1)
        with monkeypatch.context() as patch:
            patch.setenv("AWS_ENDPOINT_URL", endpoint)
            backup("verify", *(word for word in where if "endpoint" not in word))
        backup("restore", *where, "--data", tmp_path / "restored")
        with Broker(directory=tmp_path / "restored") as node:
            assert read(node.bootstrap_servers, "t") == read(broker.bootstrap_servers, "t")
        refused = backup("list", *where, "--store-option=secret_access_key=wrong-secret", code=1)
        assert "wrong-secret" not in refused.err
        files.rm(lost := files.find("lake/prod/segments")[0])
        assert lost.removeprefix("lake/prod/") in backup("verify", *where, code=6).out
