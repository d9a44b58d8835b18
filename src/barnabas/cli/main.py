"""The `barnabas` command: lists the subcommands, runs one, and turns errors into exit codes."""

import os
import sys
from typing import NoReturn

import click

from barnabas import __version__
from barnabas.cli.common.lazy import Interrupted, LazyGroup, PipeClosed
from barnabas.cli.common.options import examples
from barnabas.operations.exits import MEANINGS, Exit

_COMMANDS = {
    "start": ("barnabas.cli.node.start", "Start a node."),
    "dev": ("barnabas.cli.dev", "Run a node and your whole application, from barnabas.yaml."),
    "format": ("barnabas.cli.node.format", "Format a node's directories before its start."),
    "topics": (
        "barnabas.cli.admin.topics",
        "Create, list, describe, alter, purge, delete topics.",
    ),
    "produce": ("barnabas.cli.records.produce", "Send lines or JSON from stdin to a topic."),
    "consume": ("barnabas.cli.records.consume", "Print a topic's records."),
    "history": ("barnabas.cli.records.history", "Print the events of one key of an event store."),
    "groups": ("barnabas.cli.admin.groups", "Consumer groups: members, lag, offsets."),
    "queues": ("barnabas.cli.admin.queues", "Create job queues, and list their failed jobs."),
    "dlq": ("barnabas.cli.records.dlq", "List, show and resend dead-letter records."),
    "transactions": (
        "barnabas.cli.admin.transactions",
        "List, describe and abort transactions; find hanging ones.",
    ),
    "configs": ("barnabas.cli.admin.configs", "Describe and alter configs."),
    "acls": ("barnabas.cli.admin.acls", "Manage access control lists (ACLs)."),
    "users": ("barnabas.cli.admin.users", "Add and remove users that log in with SCRAM."),
    "quotas": ("barnabas.cli.admin.quotas", "Manage client quotas."),
    "apply": ("barnabas.cli.apply.command", "Make topics, queues, users and ACLs match a file."),
    "export": ("barnabas.cli.apply.export", "Print topics, users, ACLs and quotas as such a file."),
    "cluster": (
        "barnabas.cli.cluster.command",
        "Start a local cluster; describe, rebalance or resize one.",
    ),
    "streams": ("barnabas.cli.streams.command", "Run, describe and reset stream applications."),
    "connect": ("barnabas.cli.connect.command", "Move data between Kafka and files or databases."),
    "sql": ("barnabas.cli.sql", "Query topics with SQL."),
    "console": ("barnabas.cli.console", "Serve a web page to watch and manage a cluster."),
    "gateway": ("barnabas.cli.gateway", "Take records by HTTP, and stream topics to browsers."),
    "schemas": ("barnabas.cli.schemas.command", "Register, check, compare and move schemas."),
    "registry": ("barnabas.cli.registry", "Run a schema registry."),
    "backup": ("barnabas.cli.backup.command", "Back up a cluster, and restore it."),
    "adopt": ("barnabas.cli.node.adopt", "Take over a copied node, a store or stray records."),
    "recover-metadata": (
        "barnabas.cli.node.recover_metadata",
        "Let brokers start from restored metadata.",
    ),
    "zookeeper": ("barnabas.cli.node.zookeeper", "Import a cluster that ran on ZooKeeper."),
    "bench": ("barnabas.cli.bench.command", "Measure throughput and latency."),
    "doctor": ("barnabas.cli.doctor.command", "Find what is wrong or risky, with the fix."),
    "container": (
        "barnabas.cli.node.container",
        "The container image's entry point and health check.",
    ),
    "health": ("barnabas.cli.node.health", "Ask a node whether it is alive and ready."),
    "log": ("barnabas.cli.log.command", "Inspect log directories and their files."),
    "random-uuid": ("barnabas.cli.node.random_uuid", "Print a random id."),
    "scripts": (
        "barnabas.cli.scripts.command",
        "Install kafka-topics.sh and Kafka's other scripts.",
    ),
    "compile": ("barnabas.cli.compile", "Compile this installation, for full speed."),
    "completion": ("barnabas.cli.completion", "Print a completion script for a shell."),
    "version": ("barnabas.cli.version", "Print the version."),
}
_FIRST_SCREEN = f"""\
Barnabas {__version__}: Apache Kafka's event streaming platform in Python.

  barnabas start                        start a node on localhost:9092, data in ./data
  barnabas topics create orders         make a topic
  echo hello | barnabas produce orders  send a record
  barnabas consume orders               read it back
  barnabas dev                          run the whole application of barnabas.yaml

`barnabas --help` lists all commands, `barnabas COMMAND --help` has examples."""
_EXIT_CODES = "\b\nExit codes:\n" + "\n".join(
    f"  {code.value:>3}  {text}" for code, text in MEANINGS.items()
)


def _print_version(ctx: click.Context, _option: click.Parameter, asked: bool) -> None:
    if asked and not ctx.resilient_parsing:
        from barnabas.launch.compiling.form import describe, why_plain

        click.echo(f"barnabas, version {__version__}\nkernels: {describe(why_plain())}")
        ctx.exit()


@click.group(
    cls=LazyGroup,
    lazy=_COMMANDS,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog=examples(
        "barnabas start --data ./data",
        "barnabas topics create flights --partitions 6",
        "barnabas consume flights --from -1h --format json",
    )
    + "\n\n"
    + _EXIT_CODES,
)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_print_version,
    help="Show the version and exit.",
)
@click.pass_context
def cli(ctx: click.Context) -> None:
    """Barnabas: Apache Kafka's event streaming platform in Python.

    Every command that talks to a cluster takes -b/--bootstrap HOST:PORT, or BARNABAS_BOOTSTRAP.
    Without either, it uses the address and login in the file that BARNABAS_CLIENT_CONFIG names.
    """
    if ctx.invoked_subcommand is None:
        click.echo(_FIRST_SCREEN)


def main() -> NoReturn:
    """Run the command line and exit with a code of `Exit`."""
    if sys.platform == "win32" or "BARNABAS_LIFELINE" in os.environ:
        _prepare_process()
    code = run(sys.argv[1:])
    try:
        sys.stdout.flush()
    except OSError as error:
        from barnabas.host.system.stdio import is_closed_pipe

        code = Exit.BROKEN_PIPE if is_closed_pipe(error) else _failed(error)
    if code != Exit.OK:
        # The interpreter flushes stdout again at exit. Point it at the null device, so that this
        # flush cannot fail.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    sys.exit(code)


def _prepare_process() -> None:
    """Switch the standard streams to UTF-8 on Windows, and watch the parent of a child process.

    This is called only when needed, because `--help` is quicker without importing the package
    `host`.
    """
    from barnabas.host.subprocesses.parents import watch_lifeline
    from barnabas.host.system.stdio import use_utf8

    use_utf8()
    watch_lifeline()


def run(arguments: list[str]) -> int:
    """Run one command and return the exit code; errors are printed to stderr."""
    try:
        result = cli.main(arguments, prog_name="barnabas", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except click.Abort, Interrupted, KeyboardInterrupt:
        return Exit.INTERRUPTED
    except PipeClosed:
        return Exit.BROKEN_PIPE
    except Exception as error:
        return _failed(error)
    return result if isinstance(result, int) else Exit.OK


def _failed(error: Exception) -> int:
    """Print the error and return its exit code. An unexpected error is a bug, and is raised again."""
    from barnabas.operations.explain import explain

    failure = explain(error)
    if failure is None:
        raise error
    click.echo(f"{click.style('error:', fg='red')} {failure.message}", err=True)
    if failure.hint is not None:
        click.echo(failure.hint, err=True)
    return failure.code
