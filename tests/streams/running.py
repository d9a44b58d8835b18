"""Reads the topics and the HTTP API of a running application."""

from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from barnabas.sync import Consumer
from tests.support.waiting import eventually


def read(node, topic, partitions, enough):
    """The last value of each key, once that is `enough`."""
    found = {}
    with Consumer(
        bootstrap_servers=node.bootstrap_servers,
        isolation_level="read_committed",
        auto_offset_reset="earliest",
    ) as consumer:
        consumer.assign([(topic, n) for n in range(partitions)])

        def more():
            found.update((event.key, event.value) for event in consumer.get_many(timeout_ms=100))
            return enough(found)

        eventually(more)
    return found


def get(url, **headers):
    try:
        with build_opener(ProxyHandler({})).open(
            Request(url, headers=headers), timeout=60
        ) as answer:
            return answer.status, answer.read().decode(), answer.url
    except HTTPError as error:
        with error:
            return error.code, error.read().decode(), error.url
