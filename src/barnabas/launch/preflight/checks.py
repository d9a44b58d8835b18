"""Checks this machine, and what a node would do here with its properties."""

import os
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from shlex import quote

from barnabas import __version__
from barnabas.host.files.disk import open_disk
from barnabas.host.system import preflight
from barnabas.launch.compiling.form import describe, why_plain
from barnabas.launch.preflight import configuration, machine
from barnabas.launch.preflight.journals import journal_refusal
from barnabas.operations.doctor.findings import Finding, error, warning
from barnabas.operations.doctor.security import AREA, judge_certificate, judge_exposure
from barnabas.records.kernels import COMPILED
from barnabas.security.errors import SecurityConfigError
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.listener_security import authenticates
from barnabas.server.config.values import ConfigError
from barnabas.server.security.listener_security import certificate_ends, tls_context
from barnabas.server.storage.ownership import read_owned
from barnabas.wire.addresses import is_loopback
from barnabas.wording import IF_MOVED, PAUSED


def check_before_start(properties: dict[str, str]) -> Iterator[Finding]:
    """Yield all findings about a node with these properties."""
    yield from configuration.judge_file(properties)
    try:
        config = BrokerConfig.from_properties(properties)
    except ConfigError:
        # `judge_file` has already reported the error.
        config = None
    if config is not None:
        disks = [preflight.look_at_disk(os.path.abspath(path)) for path in config.log_dirs]
        yield from configuration.judge_values(config)
        yield from configuration.judge_listeners(config)
        for text in filter(None, (journal_refusal(disk.directory) for disk in disks)):
            fault, _, advice = text.partition(". Run ")
            yield error("disk", f"{fault}.", f"Run {advice}")
        yield from _judge_copy(os.path.abspath(config.metadata_log_dir))
        running = any(disk.in_use for disk in disks)
        for listener in config.listeners:
            host = None if listener.everywhere else listener.host
            problem = preflight.cannot_listen(host, listener.port)
            yield configuration.judge_opening(listener, problem, running=running)
        for told in config.advertised_broker_listeners:
            if told.host and not told.everywhere and not preflight.resolves(told.host):
                yield error(
                    "listeners",
                    f"Clients are told {told.host}, which has no address here.",
                    "Advertise a name that the clients' machines can resolve.",
                )
    clock = preflight.look_at_clock()
    if config is not None:
        yield from judge_security(config, clock.wall_ms)
        yield from machine.judge_disks(disks, clock.wall_ms)
    yield from machine.judge_clock(clock)
    yield from machine.judge_limits(preflight.look_at_limits())
    yield from machine.judge_versions(__version__, sys.version_info[:3], _uvloop())
    yield machine.judge_kernels(COMPILED, describe(why_plain()))


def _judge_copy(directory: str) -> Iterator[Finding]:
    """Warn if the metadata directory is a copy of a node's directory."""
    # An OSError is ignored here, because `judge_disks` reports an unusable directory.
    with suppress(OSError), closing(open_disk()) as disk:
        if read_owned(disk, directory).copy_id:
            text = f"{directory} is a copy of a node's directory, so {PAUSED}."
            yield warning("copy", text, IF_MOVED.format(quote(directory)))


def _uvloop() -> str:
    try:
        import uvloop
    except ImportError:
        return ""
    return str(getattr(uvloop, "__version__", "of an unknown version"))


def judge_security(config: BrokerConfig, now_ms: int) -> Iterator[Finding]:
    """Check the listeners of a node before it starts. This reads the node's key stores."""
    for listener in config.listeners:
        if listener.everywhere or not is_loopback(listener.host):
            yield from judge_exposure(
                str(listener),
                listener.protocol,
                authenticates(config, listener.name),
                bool(config.get_str("authorizer.class.name")),
            )
        if listener.protocol.endswith("SSL"):
            try:
                tls_context(config, listener.name)
                ends = certificate_ends(config, listener.name)
            except SecurityConfigError as failure:
                yield error(AREA, f"{listener}: {failure}", "A node does not start with it.")
            else:
                for subject, end_ms in ends:
                    yield judge_certificate(str(listener), subject, end_ms - now_ms)
