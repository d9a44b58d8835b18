"""The workload of the fault tests, and its verdict.

Idempotent producers of each client write to a source topic. Transactional read-process-write loops
of each client, all in one consumer group, copy it to a sink. A reader follows what is committed
there. In the end both topics are read once more from the start.
"""

import itertools
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, TopicPartition

from barnabas.admin import NewTopic
from barnabas.testing.checkers import check_events, check_transformed
from barnabas.testing.checkers.events import (
    Acked,
    Assigned,
    Consumed,
    Ended,
    Isolation,
    Lost,
    Produced,
)
from tests.interop import outside
from tests.interop.clients.member import now
from tests.interop.kafka import java_command
from tests.interop.members import HEARTBEAT_MS, Member, keep_history
from tests.interop.programs import NAMED, SMALL_HEAP
from tests.interop.replication.load import WITH_KAFKA
from tests.support.topics import create_topics
from tests.support.waiting import PATIENCE_S, attempts

SOURCE, SINK, GROUP = "source", "sink", "loops"
PARTITIONS = 6
SESSION_MS = 6_000
HANG_SECONDS = 25.0
"""Longer than any time-out that the loop gives a call."""
READER = {
    "group.id": "unused",
    "isolation.level": "read_committed",
    "auto.offset.reset": "error",
    "enable.auto.commit": False,
    "fetch.wait.max.ms": 50,
    "socket.timeout.ms": 5_000,
    "reconnect.backoff.max.ms": 1_000,
    "topic.metadata.refresh.interval.ms": 3_000,
    "log_level": 2,
}


class Pipeline:
    def __init__(self, cluster, clients, topic_configs):
        self.node = cluster  # as `Member` calls it
        self.events = []
        self._clients = clients
        self._topic_configs = topic_configs
        self._loads = []
        self._loops = dict.fromkeys(clients)
        self._lock = threading.Lock()
        self._numbers = itertools.count(1)
        self._outputs = 0
        self._last = {}
        self._over = threading.Event()
        self._reader = threading.Thread(target=self._follow_sink, daemon=True)

    def __enter__(self):
        topics = [NewTopic(name, PARTITIONS, 3, self._topic_configs) for name in (SOURCE, SINK)]
        create_topics(self.node.address, topics)
        self.node.in_sync([SOURCE, SINK])
        self._reader.start()
        self._loads = [Member(self, f"load-{name}", self._load(name)) for name in self._clients]
        return self

    def __exit__(self, kind, error, trace):
        self._over.set()
        self._reader.join()
        for member in (*self._loads, *filter(None, self._loops.values())):
            member.close()
        if isinstance(error, Exception):
            keep_history(error, "cluster-faults", self.events)

    def note(self, event):
        with self._lock:
            self.events.append(event)
            self._last[event.client] = event

    def _load(self, client):
        arguments = [self.node.address, f"load-{client}", SOURCE, str(PARTITIONS)]
        arguments += [WITH_KAFKA] * any(node.name == "kafka" for node in self.node.nodes)
        if client != "java":
            return [sys.executable, "-m", "tests.interop.replication.load", client, *arguments]
        command = java_command("Load", *arguments, options=SMALL_HEAP)
        command[command.index("-cp") + 1] += f":{outside.JAVA_LOAD.need()}"
        return command

    def keep_running(self):
        """Start the loops that do not run: one may end when its transaction has timed out."""
        self.node.check_running()
        for load in self._loads:
            assert not load.process.poll(), load.said()
        for client, loop in self._loops.items():
            if loop is not None and client == "confluent" and self._hangs(loop):
                print(f"  {loop.name} hangs in a transaction, and is killed", flush=True)
                loop.kill()
            if loop is not None and loop.process.poll() is None:
                continue
            if loop is not None:
                self._bury(loop)
            name = f"{client}-{next(self._numbers)}"
            settings = {
                "client": name,
                "group": GROUP,
                "topic": SOURCE,
                "sink": SINK,
                "transactional": f"loop-{client}",
                "assignor": "range",
                "instance": None,
                "session_ms": SESSION_MS,
                "heartbeat_ms": HEARTBEAT_MS,
                "isolation": "read_committed",
                "protocol": "classic",
            }
            self._loops[client] = Member(self, name, NAMED[client].loop(self.node, settings))

    def _hangs(self, loop):
        """librdkafka 2.16 may wait for ever in send_offsets_to_transaction, with no request
        outstanding, after the group's coordinator has moved."""
        last = self._last.get(loop.name)
        return isinstance(last, Produced | Acked) and now() - last.at > HANG_SECONDS * 1e6

    def _bury(self, loop):
        """It may have been put out of its group long before it noticed."""
        print(f"  {loop.said().splitlines()[-1][:200]} (it ended)", flush=True)
        loop.close()
        given = {
            place
            for event in list(self.events)
            if isinstance(event, Assigned) and event.client == loop.name
            for place in event.partitions
        }
        self.note(Lost(loop.name, now(), GROUP, tuple(sorted(given))))

    def run_for(self, seconds):
        began = time.monotonic()
        self._wait("time to pass", lambda: time.monotonic() - began >= seconds)

    def every_client_works(self):
        """Wait until each client has had a record acknowledged and a transaction committed."""
        first = len(self.events)

        def done():
            recent = self.events[first:]
            acked = {e.client for e in recent if isinstance(e, Acked) and e.topic == SOURCE}
            ended = {e.client.split("-")[0] for e in recent if isinstance(e, Ended) and e.commit}
            return len(acked) == len(ended) == len(self._clients)

        self._wait("every client to make progress", done)

    def progress(self):
        """Wait until a record that is sent from now on has been acknowledged in each partition."""
        first = len(self.events)

        def done():
            recent = self.events[first:]
            sent = {e.value for e in recent if isinstance(e, Produced) and e.topic == SOURCE}
            acked = {e.partition for e in recent if isinstance(e, Acked) and e.value in sent}
            return len(acked) == PARTITIONS

        self._wait("writes to every partition", done)

    def _wait(self, what, holds):
        def state():
            said = "\n".join(loop.said() for loop in self._loops.values() if loop is not None)
            return f"{what}\n{said}\n{self.node.log_tail()}"

        for _ in attempts(state, pause=0.1):
            if holds():
                return
            self.keep_running()

    def finish(self):
        """End the load, wait for every output, and check the history."""
        for load in self._loads:
            load.go()
        self._wait("the producers", lambda: all(x.process.poll() == 0 for x in self._loads))
        for load in self._loads:
            load.leave()
        sent = sum(isinstance(e, Produced) and e.topic == SOURCE for e in list(self.events))
        self._wait(f"{sent} outputs", lambda: self._outputs >= sent)
        for loop in self._loops.values():
            loop.go()
        for loop in self._loops.values():
            if loop.process.wait(PATIENCE_S):
                self._bury(loop)
            loop.close()
        self._over.set()
        self._reader.join()
        inputs, outputs = self._read_all(SOURCE), self._read_all(SINK)
        outputs = [[value.split("|")[0] for value in each] for each in outputs]
        found = check_transformed(inputs, outputs, str, lambda value: value.split(":")[0])
        found += check_events(self.events)
        assert not found, "\n".join(map(str, found[:20]))
        assert sum(map(len, inputs)) == sent
        commits = sum(isinstance(e, Ended) and e.commit for e in self.events)
        return f"{sent} records, {commits} transactions"

    def _consumer(self, topic, **more):
        consumer = Consumer({**READER, "bootstrap.servers": self.node.address, **more})
        consumer.assign([TopicPartition(topic, each, 0) for each in range(PARTITIONS)])
        return consumer

    def _consumed(self, reader, message):
        value = message.value().decode()
        place = message.topic(), message.partition()
        records = ((message.offset(), value),)
        self.note(Consumed(reader, now(), *place, records, None, Isolation.COMMITTED))
        return value

    def _follow_sink(self):
        consumer = self._consumer(SINK)
        while not self._over.is_set():
            for message in consumer.consume(500, 0.1):
                if message.error() is None:
                    self._consumed("reader", message)
                    self._outputs += 1
        consumer.close()

    def _read_all(self, topic):
        consumer = self._consumer(topic, **{"enable.partition.eof": True})
        values, ended = [[] for _ in range(PARTITIONS)], set()
        for _ in attempts(f"the end of {topic}", pause=0):
            if len(ended) == PARTITIONS:
                break
            for message in consumer.consume(5_000, 0.1):
                if message.error() is None:
                    values[message.partition()].append(self._consumed("last-reader", message))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
        consumer.close()
        return values
