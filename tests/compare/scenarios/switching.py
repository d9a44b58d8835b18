"""Clients on a slow path, while an address or a partition moves to another place.

The path is held shut rather than delayed, so a client that gives it up does so in every run.
"""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from threading import Event, Thread

from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from tests.compare.processes import SMALL
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

PATIENT = {
    "request_timeout_ms": PATIENCE_S * 1000,
    "socket_connection_setup_timeout_ms": PATIENCE_S * 1000,
    "socket_connection_setup_timeout_max_ms": PATIENCE_S * 1000,
}
"""With these settings, no time-out of a client expires while a path is held."""
PRODUCING = PATIENT | {"delivery_timeout_ms": 2 * PATIENCE_S * 1000}


class Tunnel:
    """A TCP forward to the port `target`, like a load balancer. `sent` has all that clients sent.

    Once a connection has carried the bytes `held`, its responses wait until `released` is set. With
    `b""`, a new connection does not even reach the broker until then. Once it has carried the bytes
    `slow`, each request takes 25 ms to arrive.
    """

    def __init__(self, target, held=None, slow=None):
        self._slow = slow
        self.target, self.held, self.released, self.sent = target, held, Event(), []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        Thread(target=self._accept, daemon=True).start()

    def has_carried(self, data):
        return any(data in each for each in self.sent)

    def _accept(self):
        while True:
            Thread(target=self._serve, args=self._listener.accept()[:1], daemon=True).start()

    def _serve(self, client):
        self.sent.append(sent := bytearray())
        held = self.held

        def wait_if_held(_response=None):
            if held is not None and held in sent:
                self.released.wait()

        def note(request):
            sent.extend(request)
            if self._slow is not None and self._slow in sent:
                time.sleep(0.025)

        wait_if_held()
        with (
            client,
            suppress(OSError),
            socket.create_connection(("127.0.0.1", self.target)) as broker,
        ):
            Thread(target=_copy, args=[client, broker, note], daemon=True).start()
            _copy(broker, client, wait_if_held)


def _copy(source, sink, before_sending):
    with suppress(OSError):
        while data := source.recv(1 << 16):
            before_sending(data)
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def hold_until(have_given_up):
    """Wait until all clients have given up, or have shown ten seconds of patience.

    An impatient client acts within two. The pauses are counted, so a stall uses up only one.
    """
    for _ in range(1000):
        if have_given_up():
            return
        time.sleep(0.01)


def behind_a_tunnel(stack, configs, held=None):
    """Start a broker that advertises a tunnel to itself, and return both."""
    tunnel = Tunnel(free_port(), held)
    configs = SMALL | configs | {"advertised.listeners": f"PLAINTEXT://{tunnel.address}"}
    return stack.enter_context(Broker(configs, port=tunnel.target)), tunnel


def values(topic, **client):
    with Consumer(**client) as consumer:
        consumer.assign({(topic, 0): 0})
        return [each.value.decode() for each in consumer.events(until_end=True)]


def with_users(*users):
    logins = " ".join(f'user_{each}="{each}-secret"' for each in users)
    return {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "listener.name.plaintext.plain.sasl.jaas.config": (
            f'PlainLoginModule required username="app" password="app-secret" {logins};'
        ),
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
    }


def login(address, user="app"):
    return PATIENT | {
        "bootstrap_servers": address,
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "PLAIN",
        "sasl_username": user,
        "sasl_password": f"{user}-secret",
    }


def write(topic, value, client):
    with Producer(**client | PRODUCING) as producer:
        producer.send(topic, value.encode()).result()


def cluster_id(client):
    with Admin(**client) as admin:
        return admin.describe_cluster().cluster_id


def moved_address(seen, chance):
    """An address now leads slowly to another cluster, and a client of the former one is open."""
    with ExitStack() as stack:
        former, advertised = behind_a_tunnel(stack, with_users("app"))
        present = stack.enter_context(Broker(SMALL | with_users("app", "newcomer")))
        brokers = {"former": former, "present": present}
        for name, broker in brokers.items():
            broker.create_topic("names")
            broker.create_topic("orders")
            write("names", name, login(broker.bootstrap_servers))
        names = {broker.cluster_id: name for name, broker in brokers.items()}
        uses = {
            "producer": ("app", partial(write, "orders", "order")),
            "consumer": ("app", lambda client: values("names", **client)),
            "admin": ("app", lambda client: names[cluster_id(client)]),
            "login": ("newcomer", lambda client: names[cluster_id(client)]),
        }
        pool, tunnels, calls = stack.enter_context(ThreadPoolExecutor(len(uses))), [], {}
        for name, (user, use) in uses.items():
            tunnels.append(tunnel := Tunnel(former.port))
            earlier = chance.choice([Producer, Consumer])(**login(tunnel.address))
            stack.enter_context(earlier).partitions_for("names")
            tunnel.target, tunnel.held = present.port, b""
            stack.callback(tunnel.released.set)
            calls[name] = pool.submit(use, login(tunnel.address, user))
        has_strayed = partial(advertised.has_carried, b"newcomer-secret")
        hold_until(lambda: has_strayed() and all(calls[n].done() for n in uses if n != "login"))
        for tunnel in tunnels:
            tunnel.released.set()
        found = {name: call.result() for name, call in calls.items()}
        orders = {n: values("orders", **login(b.bootstrap_servers)) for n, b in brokers.items()}
        seen.checked("producer/writes to", orders, right={"former": [], "present": ["order"]})
        seen.checked("consumer/reads from", found["consumer"], right=["present"])
        seen.checked("admin/describes", found["admin"], right="present")
        seen.checked("login/is accepted by", found["login"], right="present")
        seen.checked("login/is sent to the former cluster", has_strayed(), right=False)


PRODUCERS = {
    "default": {},
    "no idempotence": {"enable_idempotence": False},
    "acks=1": {"acks": 1},
    "acks=1, no retries": {"acks": 1, "retries": 0},
}


def moved_leader(seen, _chance):
    """A broker has stored a record, and loses the partition while its response is on the way."""
    with ExitStack() as stack:
        broker, tunnel = behind_a_tunnel(stack, {}, held=b"payment")
        client = {"bootstrap_servers": tunnel.address}
        topics, sent = {name: f"topic{n}" for n, name in enumerate(PRODUCERS)}, {}
        for name, topic in topics.items():
            broker.create_topic(topic)
            # The first move adds a second node, and the next returns to the one behind the tunnel.
            broker.faults.move_leader(topic)
            broker.faults.move_leader(topic)
            producer = stack.enter_context(Producer(**client, **PRODUCING, **PRODUCERS[name]))
            stack.callback(tunnel.released.set)
            producer.send(topic, b"order").result()
            sent[name] = producer.send(topic, b"payment")
        for topic in topics.values():
            eventually(partial(_has_two_records, topic, client))
        for topic in topics.values():
            broker.faults.move_leader(topic)
        hold_until(lambda: all(each.done() for each in sent.values()))
        tunnel.released.set()
        for name, topic in topics.items():
            seen.checked(f"{name}/delivered", sent[name].exception() is None, right=True)
            seen.checked(f"{name}/stored", values(topic, **client), right=["order", "payment"])


def _has_two_records(topic, client):
    with Consumer(**client) as consumer:
        return consumer.end_offsets((topic, 0))[topic, 0] == 2
