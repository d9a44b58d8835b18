"""Archives a node with two queues of one group: queues_data COMMIT

Each queue has a dead letter topic of its own. There are no jobs, because they would expire.
"""

import sys

from barnabas.testing import Broker
from tests.stored.archives import new_archive
from tests.stored.clients import barnabas
from tests.stored.share_data import CONFIG

QUEUES = ["mails", "photos"]


def write(commit):
    with (
        new_archive(f"queues-{commit}") as directory,
        Broker(CONFIG, directory=directory / "node") as node,
    ):
        for topic in QUEUES:
            barnabas("queues", "create", topic, "-g", "workers", "-b", node.bootstrap_servers)


if __name__ == "__main__":
    write(*sys.argv[1:])
