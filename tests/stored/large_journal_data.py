"""Archives a killed node with a journal file above 16 MiB: large_journal_data COMMIT

The node has acknowledged the `TEXTS` in each partition. `contents.json` has `synced`, as in
`journal_data.py`. A file grows that large only if it fills within a second, so the script tries
until one has.
"""

import json
import shutil
import sys

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from tests.stored.archives import new_archive
from tests.stored.clients import send
from tests.stored.journal_data import killed_node, synced_sizes

BLOBS = [("blobs", n) for n in range(24)]
TEXTS = ["first", *(letter * 50_000 for letter in "abcdefgh")]


def _fill(client, blobs, texts):
    settings = {"linger_ms": 1000, "batch_size": 1 << 17, "compression_type": "none"}
    with Admin(**client) as admin, Producer(**client, **settings) as producer:
        admin.create_topics([NewTopic("blobs", len(blobs))])
        for text in texts:
            send(producer, blobs, text)


def write_journal(name, blobs, texts, least_bytes):
    with new_archive(name) as directory:
        data = directory / "node"
        for _ in range(10):
            with killed_node(data) as client:
                _fill(client, blobs, texts)
            if any(path.stat().st_size > least_bytes for path in data.glob("barnabas*.journal")):
                break
            shutil.rmtree(data)
        else:
            raise AssertionError("the machine is too slow or too busy")
        (directory / "contents.json").write_text(json.dumps({"synced": synced_sizes(data)}))


if __name__ == "__main__":
    write_journal(f"large-journal-{sys.argv[1]}", BLOBS, TEXTS, 18 << 20)
