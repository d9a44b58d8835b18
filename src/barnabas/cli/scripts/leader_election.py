"""The script `kafka-leader-election`."""

from typing import Final

from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Flags
from barnabas.cli.scripts.json_files import PartitionEntry, read_partitions
from barnabas.cli.scripts.output import deprecated, error_text, say
from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.admin.replicas import ElectionType
from barnabas.operations.exits import Failure
from barnabas.wire.errors import ErrorCode

_FLAGS: Final = f"""{CONNECTION} admin.config=FILE election-type=preferred|unclean topic=NAME
    partition=N all-topic-partitions path-to-json-file=FILE"""


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Elect the leaders of partitions.", _FLAGS, arguments)
    kind = (flags.get("election-type") or "").upper()
    if kind not in ElectionType.__members__:
        flags.refuse("--election-type must be preferred or unclean.")
    choices = "topic all-topic-partitions path-to-json-file"
    flags.action(choices, "--topic, --all-topic-partitions, --path-to-json-file")
    flags.exclude("partition", "all-topic-partitions path-to-json-file")
    names, failures = None, {}
    if "topic" in flags:
        flags.require("partition")
        names = [(flags.get("topic") or "", flags.number("partition") or 0)]
    elif "path-to-json-file" in flags:
        names = list(read_partitions(flags, "path-to-json-file", PartitionEntry))
    if "admin.config" in flags:
        deprecated("admin.config", "command-config")
    where = target(flags, "command-config admin.config")
    try:
        elected = with_admin(where, lambda admin: admin.elect_leaders(ElectionType[kind], names))
    except AdminError as error:
        elected, failures = list(error.results), error.failures
    valid = {
        n for n, e in failures.items() if getattr(e, "code", 0) == ErrorCode.ELECTION_NOT_NEEDED
    }
    for text, some in (
        (f"Successfully completed leader election ({kind})", sorted(elected)),
        ("Valid replica already elected", sorted(valid)),
    ):
        if some:
            say(f"{text} for partitions {', '.join(map(item_text, some))}")
    for name in (failed := sorted(failures.keys() - valid)):
        cause = f"{item_text(name)}: {error_text(failures[name])}"
        say(f"Error completing leader election ({kind}) for partition: {cause}")
    if failed:
        raise Failure(f"{len(failed)} replica(s) could not be elected")
    return 0
