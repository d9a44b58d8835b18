"""Checks a node's configuration for unknown names, unsupported settings and risky values. Pure."""

import errno
import os
from collections.abc import Iterator, Mapping

from barnabas.operations.doctor.findings import Finding, error, note, ok, warning
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.endpoints import Endpoint
from barnabas.server.config.listener_security import unused
from barnabas.wire.addresses import is_loopback

AREA = "configuration"
LISTENERS = "listeners"
_SHORT_LIVED = ("/tmp", "/var/tmp", "/dev/shm", "/run")


def judge_file(properties: Mapping[str, str]) -> Iterator[Finding]:
    """Report the errors and warnings that a node would give about these properties at startup."""
    report = support.check(properties)
    if not report.errors:
        report.warnings.extend(unused(BrokerConfig.from_properties(properties)))
    for text in report.errors:
        yield error(AREA, text, "Change or remove it: a node does not start with it.")
    for text in report.warnings:
        yield warning(AREA, text, "Correct or remove it.")
    if not report.errors and not report.warnings:
        yield ok(AREA, f"{len(properties)} configs, all known and usable")


def judge_values(config: BrokerConfig) -> Iterator[Finding]:
    """Report config values that a node accepts, but that are risky and may be unintended."""
    if config.ack_mode == "page-cache":
        yield note(
            AREA,
            "barnabas.ack.mode=page-cache: a power cut can lose acknowledged events, as with Kafka.",
        )
    else:
        yield ok(AREA, "acknowledged events survive a power cut (barnabas.ack.mode=synced)")
    if config.get_bool("unclean.leader.election.enable"):
        yield warning(
            AREA,
            "unclean.leader.election.enable=true: a replica that lacks events may become leader.",
            "Set it to false unless losing events is better than waiting.",
        )
    if config.get_bool("auto.create.topics.enable"):
        yield note(
            AREA,
            "auto.create.topics.enable=true: a typo in a client creates a topic. It is usually "
            "false in production.",
        )
    for path in config.log_dirs:
        if any(path == place or path.startswith(f"{place}/") for place in _SHORT_LIVED):
            yield warning(
                "disk",
                f"{path} is in a temporary directory, where files may be deleted at a reboot or "
                "by age.",
                "Put log.dirs on a volume of its own.",
            )
    retention = config.log_retention_ms
    if retention < 0 and config.get_int("log.retention.bytes") < 0:
        yield warning(
            AREA,
            "log.retention.ms and log.retention.bytes are unlimited: disks fill until they are full.",
            "Set one of them, or watch the disks.",
        )


def judge_listeners(config: BrokerConfig) -> Iterator[Finding]:
    """Check each listener's advertised address, and whether the metrics are exposed."""
    told = {endpoint.name: endpoint for endpoint in config.advertised_broker_listeners}
    for listener in config.broker_listeners:
        advertised = told.get(listener.name)
        open_ = listener.everywhere or not is_loopback(listener.host)
        yield from _judge_advertised(listener, advertised, open_=open_)
    metrics = config.metrics_listener
    is_open = not config.get_str("barnabas.metrics.auth.file")
    if metrics is not None and is_open and (not metrics[0] or not is_loopback(metrics[0])):
        yield note(LISTENERS, "metrics are readable for everybody who reaches their port")


def judge_opening(listener: Endpoint, problem: str, *, running: bool) -> Finding:
    """Report whether a listener can be opened. `problem` is the reason why not, or empty.

    `running` means that a node is using the data directory. An address that is in use then most
    likely belongs to that node, so it is only a note.
    """
    if not problem:
        return ok(LISTENERS, f"{listener} can be opened")
    if running and problem == os.strerror(errno.EADDRINUSE):
        return note(
            LISTENERS,
            f"{listener} is in use, as it has to be while the node of this data directory listens "
            "there; --bootstrap-server checks that node",
        )
    return error(
        LISTENERS,
        f"{listener} cannot be opened: {problem}.",
        "If a node runs there, check it with --bootstrap-server. Otherwise choose an address of "
        "this machine and a free port.",
    )


def _judge_advertised(
    listener: Endpoint, advertised: Endpoint | None, *, open_: bool
) -> Iterator[Finding]:
    """Check the address that a listener advertises. `open_` means that it is not on loopback."""
    if advertised is None:
        yield error(
            LISTENERS,
            f"{listener}: it is not in advertised.listeners, so its clients get no broker address.",
            f"Add {listener.name}://HOST:{listener.port} to advertised.listeners.",
        )
    elif advertised.everywhere:
        yield ok(LISTENERS, f"{listener}: clients are told the address that they have reached")
    elif open_ and is_loopback(advertised.host):
        yield warning(
            LISTENERS,
            f"{listener}: clients everywhere are told {advertised.host}:{advertised.port}, which is "
            "their own machine.",
            "Advertise a name that clients can resolve (--advertise HOST:PORT).",
        )
    else:
        yield ok(LISTENERS, f"{listener}: clients are told {advertised.host}:{advertised.port}")
