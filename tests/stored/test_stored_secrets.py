"""The secrets in a backup of c7c208be bring back the CA, the admin and the users."""

import json

from barnabas.client.properties_file import load_properties
from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import barnabas, client_of, read, rows
from tests.stored.reopening import WITH_LOGINS, login
from tests.stored.secrets_data import ORDERS


def test_a_restore_has_the_same_authority_and_passwords(tmp_path):
    unpack("secrets-c7c208be", tmp_path)
    stored, new = json.loads((tmp_path / "contents.json").read_text()), tmp_path / "new"
    key = ("--secrets-key-file", tmp_path / "backup.key")
    barnabas("backup", "restore", tmp_path / "backups", *key, "--data", new)
    for name in ("ca.pem", "ca.key"):
        assert (new / name).read_text() == (tmp_path / "expected" / name).read_text()
    assert load_properties(str(new / "security.properties"))["admin.password"] == stored["password"]
    # These nodes have no TLS, so that the test outlives the stored certificate.
    with Broker(NEVER_EXPIRE, directory=new) as node:
        assert read(client_of(node), ORDERS) == rows(stored["records"])
    with Broker(WITH_LOGINS, directory=new) as node, Admin(**login(node, "alice")) as alice:
        assert len(alice.describe_cluster().brokers) == 1
