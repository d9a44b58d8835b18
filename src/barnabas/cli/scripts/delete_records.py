"""The script `kafka-delete-records`. As in Java, a partition's error leaves the exit code at 0."""

from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Flags
from barnabas.cli.scripts.json_files import PartitionEntry, read_partitions
from barnabas.cli.scripts.output import error_text, say
from barnabas.client.admin.errors import AdminError, item_text


class _Entry(PartitionEntry):
    offset: int


def main(arguments: list[str]) -> int:
    """Run the script."""
    known = f"{CONNECTION} offset-json-file=FILE"
    flags = Flags("Delete the records before an offset.", known, arguments)
    where, entries = target(flags), read_partitions(flags, "offset-json-file", _Entry)
    offsets, failures = {name: each.offset for name, each in entries.items()}, {}
    say("Executing records delete operation")
    try:
        starts = with_admin(where, lambda admin: admin.delete_records(offsets))
    except AdminError as error:
        starts, failures = error.results, error.failures
    say("Records delete operation completed:")
    for name in offsets:
        if name in failures:
            say(f"partition: {item_text(name)}\terror: {error_text(failures[name])}")
        else:
            say(f"partition: {item_text(name)}\tlow_watermark: {starts[name]}")
    return 0
