"""Archives an application that `barnabas apply` has deployed, and its cluster: deployment_data COMMIT

`node` has the logins and their ACLs, the topic `_webhooks`, and Connect's topics with the connector.
`shop` has `barnabas.yaml`, and the programs' passwords in `barnabas-logins/`. None of these secrets
has ever protected anything.
"""

import sys
from contextlib import contextmanager

from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, distributed
from tests.stored.archives import new_archive
from tests.stored.reopening import WITH_LOGINS
from tests.support.clusters import barnabas

SECRET = "the sender's secret"
FILE = """
name: shop
topics: {orders: , pushes: }
programs:
  api: {writes: orders}
  report: {reads: [orders, pushes], group: report}
webhooks:
  github: {topic: pushes, secret: {file: secret.txt}, key: {field: repository}}
connectors:
  out: {connector.class: FileStreamSink, topics: orders}
"""


@contextmanager
def cluster(directory):
    """Run the node and a Connect worker. Yields the administrator's settings and the worker."""
    with Broker(
        WITH_LOGINS | {"super.users": "User:node;User:ANONYMOUS"}, directory=directory / "node"
    ) as node:
        admin = {
            "bootstrap.servers": node.bootstrap_servers,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "node",
            "sasl.password": "secret",
        }
        with LocalWorker(node.bootstrap_servers, admin | distributed("connect-cluster")) as worker:
            yield admin, worker


def apply(directory, admin, worker):
    """Deploy the application, and return the plan."""
    options = [f"--connect-url={worker.url}", *(f"-X{k}={v}" for k, v in admin.items())]
    return barnabas("apply", directory / "shop/barnabas.yaml", *options).stdout


def write(commit):
    with new_archive(f"deployment-{commit}") as directory, cluster(directory) as services:
        (directory / "shop").mkdir()
        (directory / "shop/barnabas.yaml").write_text(FILE)
        (directory / "shop/secret.txt").write_text(SECRET)
        apply(directory, *services)
        assert apply(directory, *services) == "Nothing to change.\n"


if __name__ == "__main__":
    write(*sys.argv[1:])
