"""Archives two backups, and the node that they were taken from: backup_data COMMIT

`contents.json` has the records that were acknowledged before each backup. The transaction "late" is
open during the first backup and commits before the second. "open" is open during the second.
"""

import json
import sys

from barnabas import admin as api
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import TIME_MS, barnabas, client_of, offsets, send
from tests.stored.cluster_data import SECURED
from tests.support.waiting import eventually

CONFIG = {**NEVER_EXPIRE, **SECURED}
ORDERS = [("orders", n) for n in range(3)]
PAYMENTS = [("payments", n) for n in range(2)]
ACL = api.AclBinding(api.AclResourceType.TOPIC, "orders", "User:alice", api.Operation.WRITE)


def _fill(client, admin, payer, location):
    records, contents = [], {}

    def begin(name, offset):
        eventually(lambda: offsets(client, PAYMENTS) == offsets(client, PAYMENTS, committed=True))
        payer.begin_transaction()
        records.extend(send(payer, PAYMENTS, name))
        payer.send_offsets_to_transaction({ORDERS[0]: offset}, "transactional")

    def back_up(number):
        for turn, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
            with Producer(**client, compression_type=codec) as producer:
                records.extend(send(producer, ORDERS, f"größe {number} " * 9, TIME_MS + turn))
        position = api.OffsetAndMetadata(4 * number, f"é {number}")
        admin.alter_consumer_group_offsets("readers", dict.fromkeys(ORDERS, position))
        barnabas("backup", "create", location, "-b", client["bootstrap_servers"])
        contents[number] = sorted(records)

    payer.init_transactions()
    begin("committed", 1)
    payer.commit_transaction()
    begin("aborted", 2)
    payer.abort_transaction()
    begin("late", 3)
    back_up(1)
    payer.commit_transaction()
    admin.delete_records({ORDERS[2]: 2})
    records[:] = [row for row in records if row[:2] != ORDERS[2] or row.offset >= 2]
    begin("open", 4)
    back_up(2)
    payer.abort_transaction()
    return contents


def write(commit):
    with (
        new_archive(f"backup-{commit}") as directory,
        Broker(CONFIG, directory=directory / "node") as node,
        Admin(**client_of(node)) as admin,
        Producer(**client_of(node), transactional_id="payer") as payer,
    ):
        node.create_topic("orders", 3, configs={"max.message.bytes": 500_000})
        node.create_topic("payments", 2)
        admin.create_acls([ACL])
        quota = api.QuotaAlteration({"user": "alice"}, {"producer_byte_rate": 5e6})
        admin.alter_client_quotas([quota])
        contents = _fill(client_of(node), admin, payer, directory / "backups")
        (directory / "contents.json").write_text(json.dumps(contents))


if __name__ == "__main__":
    write(*sys.argv[1:])
