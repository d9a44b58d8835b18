"""Archives a folder of `barnabas cluster init` with `common.properties`: common_data COMMIT

It is the cluster of `init_data.py`. Two common settings have gone to all machines, and `two` has
since got its own value for one of them.
"""

import sys

from tests.stored.archives import new_archive
from tests.stored.clients import barnabas
from tests.stored.init_data import RUNS


def write(commit):
    with new_archive(f"init-{commit}") as directory:
        prod = directory / "prod"
        for words in RUNS:
            barnabas("cluster", "init", prod, *words.split())
        with (prod / "common.properties").open("a") as common:
            common.write("log.retention.hours=720\nmessage.max.bytes=2000000\n")
        barnabas("cluster", "init", prod)
        own = prod / "machines/two/node/server.properties"
        own.write_text(own.read_text().replace("hours=720", "hours=9000"))
        barnabas("cluster", "init", prod)


if __name__ == "__main__":
    write(*sys.argv[1:])
