"""`barnabas connect`: run a worker, and manage connectors over its REST API."""

import json
import os
from collections.abc import Callable
from functools import cache, wraps
from typing import Any

import click

from barnabas.cli.common.options import (
    Command,
    bootstrap_option,
    examples,
    given_settings,
    output_option,
    parse_pairs,
)
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.connect.rest import DEFAULT_URL, Rest, rest_beside
from barnabas.operations.connector_health import condition, trouble
from barnabas.operations.exits import Exit, Failure


@click.group(
    "connect",
    epilog=examples(
        "barnabas connect run source.properties sink.yaml",
        "barnabas connect start --config worker.properties",
        "barnabas connect create sink.json",
        "barnabas connect status",
    ),
)
def command() -> None:
    """Move data between Kafka and files or databases, using only configuration.

    `run` and `start` run a worker. The other commands use Kafka Connect's REST API, so they also
    work with Java workers.
    """


def _worker_options(command: Command) -> Command:
    options = (
        click.option(
            "--set",
            "overrides",
            multiple=True,
            metavar="NAME=VALUE",
            help="A worker setting, which overrides the file.",
        ),
        click.option("--log-format", type=click.Choice(["human", "json"]), default="human"),
        click.option(
            "--log-level",
            type=click.Choice(["debug", "info", "warning", "error"], case_sensitive=False),
            default="info",
        ),
    )
    for option in options:
        command = option(command)
    return bootstrap_option(command, has_own_settings=True)


def _worker_settings(documents: list[dict[str, Any]], overrides: tuple[str, ...]) -> dict[str, str]:
    from barnabas.connect.config_files import flatten
    from barnabas.security.layers import merged
    from barnabas.security.target import ADDRESS, Layer, Rank

    own = Layer(Rank.OWN, ADDRESS, merged(*map(flatten, documents)))
    last = Layer(Rank.SET, "--set", parse_pairs(overrides, "--set"))
    return given_settings().target(own, last).settings


@command.command(
    epilog=examples(
        "barnabas connect run source.properties",
        "barnabas connect run pipeline.yaml --until-idle 5",
        "barnabas connect run connect-standalone.properties source.properties sink.json",
    )
)
@click.argument("files", nargs=-1, required=True, metavar="CONNECTOR_FILE...")
@click.option("-c", "--config", metavar="FILE", help="The worker's settings.")
@click.option(
    "--until-idle",
    type=click.FloatRange(0),
    metavar="SECONDS",
    help="End once no task has had a record for this long.",
)
@click.option("--no-rest", is_flag=True, help="Do not serve the REST API.")
@click.option("--keep-going", is_flag=True, help="If a connector is not valid, run the others.")
@_worker_options
def run(files: tuple[str, ...], config: str | None, **options: Any) -> None:
    """Run connectors in one standalone worker, until Ctrl-C.

    Files can be .properties, JSON or YAML, or the barnabas.yaml of `barnabas dev`. As with Kafka's connect-standalone.sh, the first file
    may hold the worker's settings. Source offsets are kept in ./connect.offsets
    (offset.storage.file.filename).

    A MirrorMaker 2 file (clusters=A,B) must be the only file. It runs as it does with
    connect-mirror-maker.sh.
    """
    from barnabas.cli.connect.files import WorkerPlan, connectors_in, is_connector, read_documents
    from barnabas.cli.connect.mirror_file import is_mirror_file, plans_of
    from barnabas.cli.connect.worker import Options, serve
    from barnabas.connect.config_files import flatten

    paths, own = list(files), [config] if config else []
    read = cache(read_documents)  # cached, because a pipe can't be read twice
    logging = options["log_format"], options["log_level"]
    how = Options(False, *logging, not options["no_rest"], options["until_idle"])
    how = how._replace(keep_going=options["keep_going"])
    if is_mirror_file(mirror := flatten(read(paths[0])[0])):
        if own or paths[1:]:
            raise Failure(f"{paths[0]} is MirrorMaker's file; give no other with it.", Exit.USAGE)
        mirror |= parse_pairs(options["overrides"], "--set")
        serve(plans_of(paths[0], mirror), paths, how._replace(rest=False))
        return
    if not own and len(paths) > 1 and not is_connector(read(paths[0])[0]):
        own = [paths.pop(0)]
    documents = [read(path)[0] for path in own]
    settings = _worker_settings(documents, options["overrides"])
    connectors = [each for path in paths for each in connectors_in(path, read(path))]
    serve([WorkerPlan(settings, connectors)], own, how)


@command.command(
    epilog=examples(
        "barnabas connect start --config connect-distributed.properties",
        "barnabas connect start --set listeners=http://localhost:8084",
    )
)
@click.option("-c", "--config", metavar="FILE", help="The worker's settings.")
@_worker_options
def start(config: str | None, **options: Any) -> None:
    """Start a distributed worker. Workers with the same group.id share the connectors.

    Without a file the group is connect-cluster, and its topics are connect-configs, connect-offsets
    and connect-status.
    """
    from barnabas.cli.connect.files import WorkerPlan, read_documents
    from barnabas.cli.connect.worker import Options, serve

    own = [config] if config else []
    documents = [read_documents(path)[0] for path in own]
    settings = _worker_settings(documents, options["overrides"])
    if config is None and "group.id" not in settings:
        topics = {"config": "configs", "offset": "offsets", "status": "status"}
        defaults = {f"{store}.storage.topic": f"connect-{name}" for store, name in topics.items()}
        settings = {"group.id": "connect-cluster", **defaults, **settings}
    serve(
        [WorkerPlan(settings, [])], own, Options(True, options["log_format"], options["log_level"])
    )


def _with_rest(command: Callable[..., None]) -> Callable[..., None]:
    """Add --url, --user and --ca-file, and pass the command a `Rest` that is built from them."""

    @click.option(
        "--url",
        envvar="BARNABAS_CONNECT_URL",
        default=DEFAULT_URL,
        show_default=True,
        show_envvar=True,
        help="Where a worker's REST API is.",
    )
    @click.option(
        "--user",
        envvar="BARNABAS_CONNECT_USER",
        show_envvar=True,
        metavar="USER[:PASSWORD]",
        help="The login, if the worker has one.",
    )
    @click.option("--ca-file", metavar="FILE", help="Certificates to trust for https.")
    @wraps(command)
    def wrapper(url: str, user: str | None, ca_file: str | None, **arguments: Any) -> None:
        source, beside = click.get_current_context().get_parameter_source("url"), None
        if source is click.core.ParameterSource.DEFAULT:
            beside = rest_beside(os.environ.get("BARNABAS_COMMAND_CONFIG"), user, ca_file)
        command(beside or Rest(url, user, ca_file), **arguments)

    return wrapper


def _statuses(rest: Rest) -> list[dict[str, Any]]:
    found = rest("GET", "connectors", query="expand=status")
    return [found[name]["status"] for name in sorted(found)]


def _state(status: dict[str, Any], part: dict[str, Any]) -> str:
    """Return Kafka's state of a connector or one of its tasks, with the trouble that it hides."""
    hidden = condition(part) != part["state"] and "waiting" if "id" in part else trouble(status)
    return f"{part['state']} ({hidden})" if hidden else str(part["state"])


@command.command("list", epilog=examples("barnabas connect list"))
@output_option
@_with_rest
def list_(rest: Rest, output: str) -> None:
    """List the connectors, and how many of their tasks are running."""
    found = _statuses(rest)
    if output != "table":
        emit(found, output)
        return
    rows = []
    for each in found:
        running = sum(condition(task) == "RUNNING" for task in each["tasks"])
        tasks = f"{running}/{len(each['tasks'])}"
        rows.append((each["name"], each["type"], _state(each, each["connector"]), tasks))
    table(("NAME", "TYPE", "STATE", "TASKS"), rows)


@command.command(
    epilog=examples("barnabas connect status", "barnabas connect status orders -o json")
)
@click.argument("name", required=False)
@output_option
@_with_rest
def status(rest: Rest, name: str | None, output: str) -> None:
    """Show each task's state and worker, and the error if it has failed or is restarting."""
    found = _statuses(rest) if name is None else [rest("GET", "connectors", name, "status")]
    if output != "table":
        emit(found if name is None else found[0], output)
        return
    parts = [(each, part) for each in found for part in (each["connector"], *each["tasks"])]
    rows = [
        (owner["name"], part.get("id", "-"), _state(owner, part), part["worker_id"])
        for owner, part in parts
    ]
    table(("CONNECTOR", "TASK", "STATE", "WORKER"), rows)
    for owner, part in parts:
        if part.get("trace"):
            note(owner["name"] + (f", task {part['id']}:" if "id" in part else ":"))
            for line in part["trace"].splitlines()[: None if name else 2]:
                note(f"  {line}")


@command.command(
    epilog=examples("barnabas connect create sink.json", "barnabas connect create --update *.yaml")
)
@click.argument("files", nargs=-1, required=True, metavar="CONNECTOR_FILE...")
@click.option("--update", is_flag=True, help="Replace the config of a connector that exists.")
@_with_rest
def create(rest: Rest, files: tuple[str, ...], update: bool) -> None:
    """Create the connectors that are defined in .properties, JSON or YAML files."""
    from barnabas.cli.connect.files import connectors_in

    connectors = [each for path in files for each in connectors_in(path)]
    existing = rest("GET", "connectors")
    for _, config, initial, _ in connectors:
        name = config["name"]
        if name not in existing:
            body = {"name": name, "config": config} | (
                {"initial_state": initial} if initial else {}
            )
            rest("POST", "connectors", body=body)
        elif update:
            rest("PUT", "connectors", name, "config", body=config)
        else:
            raise Failure(f"Connector {name} exists.", hint="Use --update to replace its config.")
        note(f"{'Updated' if name in existing else 'Created'} connector {name}.")


def _simple(verb: str, done: str, text: str) -> None:
    """Register a subcommand that applies `verb` to each named connector. `text` is its help."""

    @command.command(verb, help=text, epilog=examples(f"barnabas connect {verb} orders"))
    @click.argument("names", nargs=-1, required=True, metavar="NAME...")
    @_with_rest
    def act(rest: Rest, names: tuple[str, ...]) -> None:
        for name in names:
            if verb == "delete":
                rest("DELETE", "connectors", name)
            else:
                rest("PUT", "connectors", name, verb)
            note(f"{done} connector {name}.")


_simple("pause", "Paused", "Pause connectors. Their tasks are kept, but do no work.")
_simple("resume", "Resumed", "Resume paused or stopped connectors.")
_simple("stop", "Stopped", "Stop connectors and end their tasks, so that offsets can be changed.")
_simple("delete", "Deleted", "Delete connectors. Their offsets are kept.")


@command.command(
    epilog=examples("barnabas connect restart orders", "barnabas connect restart orders --task 0")
)
@click.argument("name")
@click.option("--task", type=click.IntRange(0), help="Restart only this task.")
@click.option("--only-failed", is_flag=True, help="Restart only what has failed.")
@_with_rest
def restart(rest: Rest, name: str, task: int | None, only_failed: bool) -> None:
    """Restart a connector and its tasks."""
    if task is None:
        query = f"includeTasks=true&onlyFailed={str(only_failed).lower()}"
        rest("POST", "connectors", name, "restart", query=query)
    else:
        rest("POST", "connectors", name, "tasks", task, "restart")
    note(f"Restarting {name if task is None else f'task {task} of {name}'}.")


@command.command(
    epilog=examples(
        "barnabas connect offsets orders -o json > offsets.json",
        "barnabas connect offsets orders --alter offsets.json",
        "barnabas connect offsets orders --reset",
    )
)
@click.argument("name")
@click.option("--alter", metavar="FILE", help="Set the offsets in this JSON file.")
@click.option("--reset", is_flag=True, help="Forget all offsets: the connector starts over.")
@output_option
@_with_rest
def offsets(rest: Rest, name: str, alter: str | None, reset: bool, output: str) -> None:
    """Show a connector's offsets, or change the offsets of a stopped connector."""
    from barnabas.operations.properties_file import read_text

    if alter and reset:
        raise Failure("Give --alter or --reset, not both.", Exit.USAGE)
    if alter or reset:
        try:
            body = json.loads(read_text(alter)) if alter else None
        except ValueError as error:
            raise Failure(f"{alter} is not JSON: {error}.", Exit.USAGE) from None
        note(
            rest("PATCH" if alter else "DELETE", "connectors", name, "offsets", body=body)[
                "message"
            ]
        )
        return
    found = rest("GET", "connectors", name, "offsets")
    if output != "table":
        emit(found, output)
        return
    rows = [[json.dumps(each[key]) for key in ("partition", "offset")] for each in found["offsets"]]
    table(("PARTITION", "OFFSET"), rows)


@command.command(
    epilog=examples("barnabas connect plugins --local", "barnabas connect plugins FileStreamSource")
)
@click.argument("name", required=False)
@click.option(
    "--local", is_flag=True, help="Show this installation's plugins instead of a worker's."
)
@output_option
@_with_rest
def plugins(rest: Rest, name: str | None, local: bool, output: str) -> None:
    """List connectors, converters, transforms and predicates, or one plugin's settings."""
    try:
        if local:
            found = _local_plugins(name)
        elif name is None:
            found = rest("GET", "connector-plugins", query="connectorsOnly=false")
        else:
            found = rest("GET", "connector-plugins", name, "config")
    except Failure as failure:
        if failure.code != Exit.CANNOT_CONNECT:
            raise
        note("No worker answers; these are the plugins of this installation.")
        found = _local_plugins(name)
    if output != "table":
        emit(found, output)
    elif name is None:
        shown = (each for each in found if each["type"] != "header_converter")
        table(("TYPE", "CLASS"), [(each["type"], each["class"]) for each in shown])
    else:
        rows = [
            (e["name"], "(required)" if e["required"] else e["default_value"], e["documentation"])
            for e in found
        ]
        table(("SETTING", "DEFAULT", "MEANING"), rows)


def _local_plugins(name: str | None) -> list[dict[str, Any]]:
    from barnabas.connect.errors import ConnectError
    from barnabas.connect.plugins import Plugins
    from barnabas.connect.rest.plugins import listing, plugin_settings

    try:
        return listing(Plugins(), False) if name is None else plugin_settings(Plugins(), name, None)
    except ConnectError as error:
        raise Failure(str(error), Exit.NOT_FOUND) from None
