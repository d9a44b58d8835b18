"""A tiered topic from its first record to its deletion, with real clients and a real store."""

import random

from barnabas.admin import OffsetSpec
from barnabas.ports import ObjectStore
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.backup.support import SMALL, backup, barnabas, read
from tests.support.waiting import eventually

ON = {"remote.log.storage.system.enable": True, "remote.log.manager.task.interval.ms": 50}
KEPT = ("topics", "brokers", "seen")


def check_journey(settings: dict, store: ObjectStore, folder, *, segment_bytes: int) -> None:
    """Transactions of three records, every third aborted, until there are three segments."""
    draw, name = random.Random(1), ("t", 0)
    values = [draw.randbytes(segment_bytes // 8) for _ in range(27)]
    configs = {"remote.storage.enable": "true", "internal.segment.bytes": segment_bytes}
    with Broker({**SMALL, **ON, **settings, "message.max.bytes": 4 << 20}) as broker:
        address = broker.bootstrap_servers
        broker.create_topic("t", configs=configs)
        options = {"transactional_id": "x", "max_request_size": 4 << 20}
        with Producer(bootstrap_servers=address, **options) as producer:
            producer.init_transactions()
            for number in range(9):
                producer.begin_transaction()
                for value in values[3 * number : 3 * number + 3]:
                    producer.send("t", value)
                producer.flush()
                producer.abort_transaction() if number % 3 == 1 else producer.commit_transaction()
        committed = [value for n, value in enumerate(values) if n // 3 % 3 != 1]
        eventually(lambda: len(read(address, "t")[0]) == len(committed))
        before = read(address, "t")
        assert [record[3] for record in before[0]] == committed
        barnabas("topics", "alter", "t", "--set", "local.retention.ms=1", "-b", address)
        with Admin(bootstrap_servers=address) as admin:
            eventually(
                lambda: admin.list_offsets({name: OffsetSpec.EARLIEST_LOCAL})[name].offset == 36
            )
            (replica,) = admin.describe_log_dirs(topics={"t": [0]})[1][0].replicas
            assert replica.remote_size > sum(map(len, values))
        broker.restart()
        assert read(address, "t") == before
        barnabas("cluster", "verify", "-b", address)
        backup("create", folder / "backups", "-b", address)
        broker.delete_topic("t")
        eventually(lambda: all(each.key.split("/")[1] in KEPT for each in store.list()))
    backup("restore", folder / "backups", "--data", folder / "restored")
    with Broker(SMALL, directory=folder / "restored") as node:
        assert read(node.bootstrap_servers, "t") == before
