"""An idempotent producer: `CLIENT ADDRESS NAME TOPIC PARTITIONS`, until standard input ends.

It sends `NAME-PARTITION:NUMBER` to each partition in turn, and prints the events that
`barnabas.testing.checkers` reads. A send that fails ends it with an error: no fault of the tests
lasts as long as its delivery time-out.

With a last argument `with-kafka`, our producer continues after any send whose outcome is unknown.
Such failures are expected there, because a Kafka broker that was killed recognises only a
producer's last batch as a repeat. librdkafka's producer would end there, and Java's would retry
until its time-out, so those two then have only one request in flight.
"""

import itertools
import json
import os
import select
import sys
import time
from functools import partial

PAUSE_SECONDS = 0.02
WITH_KAFKA = "with-kafka"
SETTINGS = {"enable.idempotence": True, "request.timeout.ms": 5_000, "delivery.timeout.ms": 600_000}


class Load:
    def __init__(self, address, name, topic, partitions, *flags):
        self.with_kafka = WITH_KAFKA in flags
        self.settings = {**SETTINGS, "bootstrap.servers": address}
        self.name, self.topic, self.partitions = name, topic, int(partitions)

    def note(self, event, value, **more):
        about = {"event": event, "client": self.name, "at": time.time_ns() // 1000}
        sys.stdout.write(json.dumps({**about, "topic": self.topic, "value": value, **more}) + "\n")
        sys.stdout.flush()

    def values(self):
        for number in itertools.count():
            if select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
                return
            partition = number % self.partitions
            value = f"{self.name}-{partition}:{number}"
            self.note("produced", value)
            yield partition, value

    def delivered(self, value, error, partition, offset):
        if error is not None:
            print(f"{value}: {error!r}", file=sys.stderr, flush=True)
            os._exit(1)
        if offset is not None and offset >= 0:  # librdkafka may not learn it of a repeated batch
            self.note("acked", value, partition=partition, offset=offset)

    def barnabas(self):
        from barnabas.client.errors import DeliveryFailed
        from barnabas.sync import Producer

        def done(value, partition, delivery):
            error = delivery.exception()
            if isinstance(error, DeliveryFailed) and error.maybe_written and self.with_kafka:
                print(f"{value}: {error!r}", file=sys.stderr, flush=True)
                return
            self.delivered(value, error, partition, None if error else delivery.result().offset)

        with Producer(self.settings) as producer:
            for partition, value in self.values():
                delivery = producer.send(self.topic, value.encode(), partition=partition)
                delivery.add_done_callback(partial(done, value, partition))

    def confluent(self):
        from confluent_kafka import Producer

        def done(error, message):
            self.delivered(message.value().decode(), error, message.partition(), message.offset())

        more = {"socket.timeout.ms": 5_000, "reconnect.backoff.max.ms": 1_000, "log_level": 2}
        more["max.in.flight.requests.per.connection"] = 1 if self.with_kafka else 5
        producer = Producer({**self.settings, **more, "topic.metadata.refresh.interval.ms": 3_000})
        for partition, value in self.values():
            producer.produce(self.topic, value, partition=partition, on_delivery=done)
            producer.poll(0)
        producer.flush()


if __name__ == "__main__":
    getattr(Load(*sys.argv[2:]), sys.argv[1])()
