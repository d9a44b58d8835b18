"""What readers with no settings get from a topic that has a history."""

import socket
from contextlib import suppress

from barnabas import ClientError
from barnabas.sync import Consumer, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.compare.processes import SMALL

KAFKAS = {"auto.offset.reset": "latest", "isolation.level": "read_uncommitted"}


def readers(seen, _chance):
    with Broker(SMALL, clock="virtual") as broker:
        client = {"bootstrap.servers": broker.bootstrap_servers, "fetch.max.wait.ms": 20}
        broker.create_topic("t")
        with Producer(bootstrap_servers=broker.bootstrap_servers, transactional_id="x") as producer:
            producer.init_transactions()
            for value in (b"a", b"aborted", b"b"):
                with suppress(KeyError), producer.transaction():
                    producer.send("t", value).result()
                    if value == b"aborted":
                        raise KeyError
            seen.checked("going on after an abort", _going_on(client, producer), right="refused")
        seen.checked("new group", _read(client, "new"), right=["a", "b"])
        seen.result("explicit latest", _read(client | KAFKAS, "latest"))
        explicit = client | KAFKAS | {"auto.offset.reset": "earliest"}
        seen.result("explicit uncommitted", _read(explicit, "uncommitted"))
        with Consumer(client) as consumer:
            consumer.assign([("t", 0)])
            seen.result("no group", _values(consumer.events(until_end=True)))
            consumer.seek_to_beginning()
            seen.checked("aborted", _values(consumer.events(until_end=True)), right=["a", "b"])
        jobs = []
        with ShareConsumer("t", client, group_id="workers") as worker:
            worker.process(jobs.append, until_empty=True)
        seen.checked("new worker", _values(jobs), right=["a", "b"])
        with socket.create_server(("127.0.0.1", 0)) as silent:
            servers = f"127.0.0.1:{silent.getsockname()[1]},{broker.bootstrap_servers}"
            with Producer(bootstrap_servers=servers, max_block_ms=1_000) as producer:
                seen.result("silent first address", producer.partitions_for("t"))


def _values(events):
    return sorted(event.value.decode() for event in events)


def _read(client, group):
    with Consumer("t", client, group_id=group) as consumer:
        return _values(consumer.events(until_end=True))


def _going_on(client, producer):
    settings = {"auto.offset.reset": "earliest", "enable.auto.commit": False}
    with Consumer("t", client | settings, group_id="loop") as consumer:
        with suppress(KeyError), producer.transaction():
            consumer.get_many(1)
            raise KeyError
        offsets = {("t", 0): consumer.get_many(1)[0].offset + 1}
        try:
            with producer.transaction():
                producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
        except ClientError:
            return "refused"
        return "skipped"
