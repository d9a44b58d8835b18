"""What TLS, SASL and ACLs cost, beside Apache Kafka with the same settings: `python -m benchmarks.security`."""

from __future__ import annotations

import statistics
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from barnabas.admin import AclBinding, AclResourceType, Operation, PatternType
from barnabas.sync import Admin
from benchmarks import frames, loaders
from benchmarks.report import machine, number
from benchmarks.targets import PAGE_CACHE, Target, make_node
from tests.interop.kafka import HOST
from tests.interop.security.secured import PASSWORD, make_stores, secure

EVENTS = 300_000
REQUESTS = 40_000
ACLS = 10_000
ROUNDS = 7
KINDS = ("kafka", "barnabas")
#: The anonymous user of the open listener is decided by ACLs, as any other would be.
SETTINGS = {
    "connections.max.reauth.ms": 0,
    "super.users": "User:admin",
    "allow.everyone.if.no.acl.found": "true",
}


def over_tls(target: Target, folder: Path) -> tuple[float, float]:
    """Events of 1 KB per second, produced and consumed by librdkafka over SASL_SSL."""
    topic, address = target.topic(1, PAGE_CACHE), f"{HOST}:{target.node.sasl_port}"
    login = (
        "security.protocol=SASL_SSL",
        "sasl.mechanism=PLAIN",
        "sasl.username=admin",
        f"sasl.password={PASSWORD}",
        f"ssl.ca.location={folder / 'ca.pem'}",
        "ssl.endpoint.identification.algorithm=none",
    )
    produced = loaders.rdkafka(login, "produce", address, topic.name, 1, EVENTS, 1000, -1)
    consumed = loaders.rdkafka(login, "consume", address, topic.name, 1, EVENTS)
    target.drop(topic)
    return produced.rate, consumed.rate


def single_events(target: Target) -> float:
    """Single-event requests per second, five in flight."""
    topic = target.topic(1, PAGE_CACHE)
    load = loaders.wire_produce(
        target.node, [frames.produce_frame(topic, 0, 1, 100)], 1, 5, REQUESTS
    )
    target.drop(topic)
    return load.rate


def add_acls(target: Target) -> None:
    """Entries of other users, half of them prefixes, and one that allows the loader."""
    patterns = (PatternType.LITERAL, PatternType.PREFIXED)
    acls = [
        AclBinding(
            AclResourceType.TOPIC,
            f"t{n}",
            f"User:u{n % 100}",
            Operation.WRITE,
            pattern_type=patterns[n % 2],
        )
        for n in range(ACLS - 1)
    ]
    with Admin(bootstrap_servers=target.node.address) as admin:
        admin.create_acls([AclBinding(AclResourceType.TOPIC, "*", "User:ANONYMOUS", Operation.ALL)])
        admin.create_acls(acls)


def medians(
    measure: Callable[[Target], Sequence[float]], targets: Sequence[Target]
) -> list[list[float]]:
    """For each target, the median of each figure. Targets take turns, and the first round warms up."""
    rounds = [[measure(target) for target in targets] for _ in range(ROUNDS + 1)][1:]
    return [
        [statistics.median(figure) for figure in zip(*node, strict=True)]
        for node in zip(*rounds, strict=True)
    ]


def print_row(title: str, kafka: float, ours: float) -> None:
    """One figure of both."""
    print(f"{title:<42} Kafka {number(kafka):>9}  Barnabas {number(ours):>9}  {ours / kafka:.2f}×")


def main() -> None:
    """Print the medians of alternating rounds."""
    loaders.build()
    print(machine())
    with tempfile.TemporaryDirectory(prefix="barnabas-bench-") as name, ExitStack() as stack:
        folder = Path(name)
        make_stores(folder)
        secured = [
            Target(stack.enter_context(secure(make_node(kind, folder), folder, SETTINGS)))
            for kind in KINDS
        ]
        for target in secured:
            add_acls(target)
        kafka, ours = medians(lambda target: over_tls(target, folder), secured)
        for index, verb in enumerate(("produce", "consume")):
            print_row(f"{verb} 1 KB over SASL_SSL, events/s", kafka[index], ours[index])
        (folder / "open").mkdir()
        unsecured = [
            Target(stack.enter_context(make_node(kind, folder / "open"))) for kind in KINDS
        ]
        rates = [rate for (rate,) in medians(lambda t: (single_events(t),), unsecured + secured)]
        print_row("single-event requests/s, no authorizer", *rates[:2])
        print_row(f"single-event requests/s, {ACLS:,} ACLs", *rates[2:])


if __name__ == "__main__":
    main()
