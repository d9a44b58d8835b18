"""`barnabas start`. It imports as little as possible, to keep startup fast."""

import os
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from barnabas import __version__
from barnabas.cli.common.options import examples, parse_pairs
from barnabas.cli.common.output import relay
from barnabas.cli.node.apply_option import apply_option, spec_to_apply
from barnabas.cli.node.companion_options import companion_options, companions
from barnabas.container import entry
from barnabas.launch import logs
from barnabas.launch.compiling import form
from barnabas.launch.node_config import DEFAULT_DATA, StartOptions, node_properties
from barnabas.launch.node_file import node_file
from barnabas.launch.running import Started
from barnabas.launch.start import Start, log, run_until_stopped
from barnabas.operations.addresses import DEFAULT_PORT
from barnabas.server.config.own import BROKERS
from barnabas.server.datapath import COMPILED, WHY_PLAIN
from barnabas.wire.addresses import format_address

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig

_PROMISES = {
    "synced": "what is acknowledged survives a power cut",
    "page-cache": "what is acknowledged survives a crash of the process (Kafka's default)",
}
_COMPILING: Final = "plain Python for now; compiling in the background, for a few minutes"
#: A key in click's `Context.meta`. If it is set, Kafka's configs come only from the properties
#: file, and not from environment variables.
FILE_ONLY: Final = "barnabas.file_only"


@click.command(
    "start",
    epilog=examples(
        "barnabas start",
        "barnabas start --data /var/lib/barnabas --port 19092",
        "barnabas start --config server.properties",
        "barnabas start --secure --host 0.0.0.0 --advertise broker.example.com:9092",
        "barnabas start --host 0.0.0.0 --advertise broker.example.com:9092",
        "barnabas start --override barnabas.ack.mode=page-cache --override num.partitions=6",
        "barnabas start --brokers auto   # use all cores",
        "barnabas start --metrics-port 9404   # http://localhost:9404/metrics",
        "barnabas start --port 0 --data $(mktemp -d)   # any free port, printed",
    ),
)
@click.option(
    "--config", type=click.Path(exists=True, dir_okay=False), help="The node's server.properties."
)
@click.option(
    "--env",
    "from_env",
    is_flag=True,
    help="Take KAFKA_* and CLUSTER_ID from the environment, as Kafka's container images do.",
)
@click.option(
    "--data",
    type=click.Path(file_okay=False),
    help=f"The data directory. Default: log.dirs of --config, else {DEFAULT_DATA}.",
)
@click.option("--host", help="The address to listen on. Default: localhost only.")
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    help=f"The port for clients. Default: {DEFAULT_PORT}. 0 takes any free port. "
    "Without --config, the controller uses the next port.",
)
@click.option("--advertise", metavar="HOST:PORT", help="The address that clients connect to.")
@click.option(
    "--metrics-port",
    type=click.IntRange(0, 65_535),
    help="Serve /metrics, /livez and /readyz on this port. 0 takes any free port. Default: off.",
)
@click.option(
    "--brokers",
    metavar="N|auto",
    help="Run N brokers, to use N cores. Each has ports 100 above the one before: 9092, 9192 and "
    "so on. auto takes three for every four cores. Default: barnabas.brokers, else 1.",
)
@click.option(
    "--override",
    "overrides",
    multiple=True,
    metavar="KEY=VALUE",
    help="Set a config, overriding --config and the other options. Repeatable.",
)
@click.option(
    "--secure",
    is_flag=True,
    help="Turn on TLS, logins and ACLs. Creates a CA and an admin user in the data directory. "
    "Later starts stay secured without this flag.",
)
@click.option(
    "--log-format",
    type=click.Choice(["human", "json"]),
    default="human",
    help="json writes one object for each line of the log.",
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
    help="The least severe level that is logged.",
)
@click.option(
    "--compile",
    "wants_build",
    is_flag=True,
    help="If Barnabas is not compiled, check every record anyway, and run `barnabas compile` in "
    "the background at low priority.",
)
@apply_option
@companion_options
def command(
    config: str | None,
    from_env: bool,
    data: str | None,
    host: str | None,
    port: int | None,
    advertise: str | None,
    metrics_port: int | None,
    brokers: str | None,
    overrides: tuple[str, ...],
    secure: bool,
    log_format: str,
    log_level: str,
    wants_build: bool,
) -> None:
    """Start a node.

    The node is both a broker and a controller, unless --config says otherwise. A single node
    formats an empty data directory itself. For a cluster, see `barnabas cluster up` and
    `barnabas format`.

    Ctrl-C or SIGTERM stops the node cleanly. The log goes to stderr, and the startup summary to
    stdout.
    """
    logs.set_up(log_format, log_level)
    options = StartOptions(
        data=None if data is None else os.path.abspath(data),
        host=host,
        port=port,
        advertise=advertise,
        metrics_port=metrics_port,
        overrides=({} if brokers is None else {BROKERS: brokers})
        | parse_pairs(overrides, "--override"),
    )
    file = None if config is None else node_file(Path(config))
    reason = form.why_plain() if wants_build else WHY_PLAIN
    compiles = wants_build and reason is not None and not form.obstacle(reason)
    shown = _COMPILING if compiles else form.describe(reason)

    def announce(brokers: list[Started], config: BrokerConfig, admin_file: Path | None) -> None:
        if not from_env:
            # The health check skips this node, because probing its metrics port may need a CA.
            entry.record_if_awaited(entry.NO_NODE)
        click.echo(_screen(brokers, config, admin_file, log_format, shown))

    spec = spec_to_apply()
    beside = companions(relay)._replace(applied=spec)
    start = Start(log_format, log_level, secure, spec, beside, announce)
    if compiles:
        start = start._replace(relay_build=log.info if log_format == "json" else relay)
    if from_env:
        from barnabas.container.start import run_service

        run_service(file, options, start, file_only=FILE_ONLY in click.get_current_context().meta)
    else:
        entry.record_if_awaited(entry.STARTING)
        run_until_stopped(node_properties(file, options, os.path.abspath(DEFAULT_DATA)), start)


def program_name(called: str) -> str:
    """The command that a user should type to run this program, given `sys.argv[0]`.

    It is plain `barnabas` if the program is on the PATH.
    """
    if "UV" in os.environ:  # Other starts are spared the import.
        from barnabas.extras import uv_launcher

        if launcher := uv_launcher():
            return launcher
    place, name = os.path.split(called)
    if (name := name.removesuffix(".exe")) != "barnabas":
        return "python -m barnabas"
    quoted = called if sys.platform == "win32" else shlex.quote(called)
    return name if place in os.get_exec_path() else quoted


def _checks(config: BrokerConfig) -> str:
    if config.checks_every_record:
        return "every produced record"
    return "batch headers only; barnabas.validation=full checks every record"


def _brokers(brokers: list[Started], config: BrokerConfig) -> str:
    """The summary's lines for a node with several brokers: their ids, and the ports to open."""
    text = f"\n  brokers     {', '.join(str(each.id) for each in brokers)}"
    advertised = {each.name: each.port for each in config.advertised_broker_listeners}
    for listener in config.broker_listeners:
        ports = [each.ports[listener.name] for each in brokers]
        text += f"\n  open ports  {listener.name} {', '.join(map(str, ports))}"
        if listener.port and (shift := (advertised.get(listener.name) or ports[0]) - ports[0]):
            text += f", advertised as {', '.join(str(each + shift) for each in ports)}"
    return text


def _screen(
    brokers: list[Started],
    config: BrokerConfig,
    admin_file: Path | None,
    log_format: str,
    shown_form: str,
) -> str:
    """Return the summary to print once the node is ready."""
    from barnabas.host.system.shell import set_variable

    node = brokers[0]
    host, port = node.address
    address = format_address(host, port)
    directories = ", ".join(config.log_dirs)
    near = "localhost" if host in ("::", "0.0.0.0") else host
    if log_format == "json":
        import json

        facts: dict[str, object] = {
            "event": "started",
            "version": __version__,
            "address": address,
            "data": list(config.log_dirs),
            "cluster_id": node.cluster_id,
            "node_id": config.node_id,
            "ack_mode": config.ack_mode,
            "kernels": "compiled" if COMPILED else "plain",
            "validation": "full" if config.checks_every_record else "header",
        }
        if node.monitor_address is not None:
            facts["metrics"] = format_address(*node.monitor_address)
        if admin_file is not None:
            facts["client_config"] = str(admin_file)
        if brokers[1:]:
            facts["brokers"] = [{"id": each.id, "ports": each.ports} for each in brokers]
        return json.dumps(facts)
    at = "" if port == DEFAULT_PORT else f" -b {format_address(near, port)}"
    promise = _PROMISES[config.ack_mode]
    monitor = _brokers(brokers, config) if brokers[1:] else ""
    if node.monitor_address is not None:
        scheme = "https" if config.get_bool("barnabas.metrics.tls") else "http"
        monitor += f"\n  metrics     {scheme}://{format_address(*node.monitor_address)}/metrics"
    program = program_name(sys.argv[0])
    login = ""
    if admin_file is not None:
        at, login = "", f"\n  {set_variable('BARNABAS_COMMAND_CONFIG', admin_file)}"
        monitor += f"\n  security    SASL_SSL, deny by default; clients trust {admin_file.with_name('ca.pem')}"
    elif any(each.protocol != "PLAINTEXT" for each in config.broker_listeners[:1]):
        setting = set_variable("BARNABAS_COMMAND_CONFIG", "client.properties")
        login = f"\n  {setting}   # your TLS and SASL settings"
    if "broker" not in config.process_roles:
        return (
            f"Barnabas {__version__} is controller {config.node_id} of cluster {node.cluster_id}, "
            f"on {address}\n  kernels     {shown_form}{monitor}\n\nCtrl-C stops the node."
        )
    return f"""\
{click.style(f"Barnabas {__version__}", bold=True)} listens on {click.style(address, bold=True)}
  data        {directories}
  cluster id  {node.cluster_id}
  acks        {config.ack_mode}: {promise}
  checks      {_checks(config)}
  kernels     {shown_form}{monitor}

Next:{login}
  {program} topics create demo{at}
  echo hello | {program} produce demo{at}
  {program} consume demo{at}

Ctrl-C stops the node."""
