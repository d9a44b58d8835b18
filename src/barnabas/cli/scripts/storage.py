"""The script `kafka-storage`.

It uses the code of `barnabas format`, `barnabas log info` and `barnabas random-uuid`.
"""

import os
from argparse import Namespace
from collections.abc import Mapping

from barnabas.cli.log.info import inspect_directories
from barnabas.cli.node.format import check_and_format
from barnabas.cli.scripts.flags import Parser
from barnabas.cli.scripts.output import say, warn
from barnabas.host.random_ import HostRandom
from barnabas.launch.running import in_image
from barnabas.server.metadata.features import METADATA_VERSION
from barnabas.server.metadata.releases import release_name
from barnabas.server.storage.directories import new_id
from barnabas.server.storage.formatting import Formatted
from barnabas.wire import uuids


def main(arguments: list[str]) -> int:
    """Run the script."""
    parser = Parser("kafka-storage", description="Format a node's directories, or show them.")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("random-uuid")
    commands.add_parser("info").add_argument("--config", "-c", required=True)
    command = commands.add_parser("format")
    command.add_argument("--config", "-c", required=True)
    command.add_argument("--cluster-id", "-t", required=True)
    command.add_argument("--release-version", "-r")
    command.add_argument("--initial-controllers", "-I")
    command.add_argument("--feature", "-f", action="append", default=[])
    command.add_argument("--add-scram", "-S", action="append", default=[])
    command.add_argument("--ignore-formatted", "-g", action="store_true")
    command.add_argument("--standalone", "-s", action="store_true")
    command.add_argument("--no-initial-controllers", "-N", action="store_true")
    given = parser.parse_args(arguments)
    if given.command == "random-uuid":
        say(uuids.to_text(new_id(HostRandom().bytes)))
        return 0
    return _info(given.config) if given.command == "info" else _format(given)


def _format(given: Namespace) -> int:
    results: list[Formatted] = []
    _, levels = check_and_format(
        given.config,
        None,
        _cluster_id(given),
        ignore_formatted=given.ignore_formatted,
        release=given.release_version,
        features=tuple(given.feature),
        alone=given.standalone,
        initial_controllers=given.initial_controllers,
        joining=given.no_initial_controllers,
        scram=tuple(given.add_scram),
        on_formatted=results.append,
    )
    if given.add_scram and any(each.metadata and each.before for each in results):
        warn("WARN --add-scram has no effect on a directory that is formatted already.")
    new = [each for each in results if not each.before]
    say(_bootstrap_line(levels) if new else "All of the log directories are already formatted.")
    voter = given.standalone or given.initial_controllers
    release = release_name(levels[METADATA_VERSION])
    for each in new:
        kind = ("dynamic metadata voter" if voter else "metadata") if each.metadata else "data"
        say(f"Formatting {kind} directory {each.path} with metadata.version {release}.")
    return 0


def _cluster_id(given: Namespace) -> str:
    """Return the cluster id to format with.

    In the container image, with --ignore-formatted, an id that is already stored wins over
    --cluster-id. Services written for older Kafka images pass a new random id at each start, which
    those images ignored.
    """
    if in_image() and given.ignore_formatted:
        found, problems = inspect_directories(given.config, None)
        stored = {meta and meta.cluster_id for _, meta, _ in found}
        kept = stored.pop() if len(stored) == 1 and not problems else None
        if kept and kept != given.cluster_id:
            warn(f"WARN The directories keep their cluster id {kept}; --cluster-id is ignored.")
            return kept
    return str(given.cluster_id)


def _bootstrap_line(levels: Mapping[str, int]) -> str:
    """Return the "Bootstrap metadata" line that Java prints.

    Java includes the records of --add-scram. They hold secrets, so they are left out here.
    """
    names = sorted(levels.keys() - {METADATA_VERSION, "kraft.version"})
    records = ", ".join(
        f"ApiMessageAndVersion(FeatureLevelRecord(name='{name}', featureLevel={levels[name]}) "
        "at version 0)"
        for name in (METADATA_VERSION, *names)
        if levels[name]
    )
    return (
        f"Bootstrap metadata: BootstrapMetadata(records=[{records}], "
        f"metadataVersionLevel={levels[METADATA_VERSION]}, source=format command)"
    )


def _info(config: str) -> int:
    found, problems = inspect_directories(config, None)
    _section("Found log directory", [path for path, _, _ in found if os.path.isdir(path)])
    meta = next((meta for _, meta, _ in found if meta is not None), None)
    if meta is not None:
        directory = (
            f"directory.id={uuids.to_text(meta.directory_id)}, " if meta.directory_id else ""
        )
        fields = f"cluster.id={meta.cluster_id}, {directory}node.id={meta.node_id}, version=1"
        say(f"Found metadata: {{{fields}}}\n")
    _section("Found problem", [f"{p}." if p.endswith("formatted") else p for p in problems])
    return 1 if problems else 0


def _section(title: str, lines: list[str]) -> None:
    if len(lines) > 1:
        title = f"{title[:-1]}ies" if title.endswith("y") else f"{title}s"
    if lines:
        say(f"{title}:\n" + "".join(f"  {line}\n" for line in lines))
