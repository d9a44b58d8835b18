"""Archives a node that has set records aside in two ways: strays_data COMMIT

The folder of `purged` was put back after a purge, so its segments were set aside. That of `moved`
came from another cluster, so all of it was. Both topics have had a record since.
"""

import shutil
import sys

from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import barnabas, client_of, send

TOPICS = ("purged", "moved")
SET_ASIDE, SERVED = ["one", "two", "three"], ["later"]


def fill(node, texts):
    with Producer(**client_of(node)) as producer:
        for text in texts:
            send(producer, [(topic, 0) for topic in TOPICS], text)


def write(commit):
    with new_archive(f"strays-{commit}") as directory:
        data, other = directory / "nodes", directory / "other"
        for each in (other, data):
            with Broker(NEVER_EXPIRE, directory=each) as node:
                for topic in TOPICS:
                    node.create_topic(topic)
                fill(node, SET_ASIDE)
        shutil.copytree(data / "purged-0", other / "copy")
        with Broker(NEVER_EXPIRE, directory=data) as node:
            barnabas("topics", "purge", "purged", "--yes", "-b", node.bootstrap_servers)
        for source, topic in ((other / "copy", "purged"), (other / "moved-0", "moved")):
            shutil.rmtree(data / f"{topic}-0")
            source.rename(data / f"{topic}-0")
        shutil.rmtree(other)
        with Broker(NEVER_EXPIRE, directory=data) as node:
            fill(node, SERVED)
        assert len(list(data.glob("*-stray"))) == len(TOPICS)


if __name__ == "__main__":
    write(*sys.argv[1:])
