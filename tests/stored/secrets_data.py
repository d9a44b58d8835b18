"""Archives a backup of a node that ran with `--secure`, with its secrets: secrets_data COMMIT

`backup.key` opens it. `expected` has the node's files that a restore must bring back, and
`contents.json` the acknowledged `records` and the admin's `password`. None of these secrets has ever
protected anything.
"""

import json
import shutil
import sys

from barnabas.admin import NewTopic
from barnabas.client.properties_file import load_properties
from barnabas.sync import Admin, Producer
from tests.stored.archives import new_archive
from tests.stored.clients import barnabas, send
from tests.support.node import Node

ORDERS = [("orders", 0)]


def write(commit):
    with new_archive(f"secrets-{commit}") as directory:
        data, key = directory / "node", directory / "backup.key"
        key.write_text("the key of a test archive, which protects nothing\n")
        node = Node(data, "--secure")
        try:
            login = data / "admin.properties"
            client = load_properties(str(login)) | {"bootstrap.servers": node.address}
            with Admin(client) as admin, Producer(client) as producer:
                admin.create_topics([NewTopic("orders", 1, 1, {"retention.ms": "-1"})])
                admin.alter_user_scram_credentials({"alice": "alice-secret"})
                records = send(producer, ORDERS, "secured")
            where = ("-b", node.address, "--command-config", login)
            barnabas("backup", "create", directory / "backups", "--secrets-key-file", key, *where)
        finally:
            node.stop()
        password = load_properties(str(data / "security.properties"))["admin.password"]
        (directory / "contents.json").write_text(
            json.dumps({"records": records, "password": password})
        )
        (directory / "expected").mkdir()
        for name in ("ca.pem", "ca.key"):
            shutil.copy(data / name, directory / "expected")
        shutil.rmtree(data)
        node.log.unlink()


if __name__ == "__main__":
    write(*sys.argv[1:])
