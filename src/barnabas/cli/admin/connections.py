"""`barnabas cluster connections`."""

import click
import msgspec

from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_cluster
from barnabas.cli.log.dirs import size_text
from barnabas.client.admin.activity import list_connections
from barnabas.client.admin.errors import AdminError
from barnabas.operations.exits import Exit, Failure
from barnabas.wire.addresses import format_address

_COLUMNS = ["BROKER", "LISTENER", "FROM", "USER", "CLIENT", "AGE", "IN", "OUT", "SLOWED BY"]


@click.command(epilog=examples("barnabas cluster connections --client billing"))
@click.option("--client", "clients", multiple=True, help="Only this client id. Repeatable.")
@bootstrap_option
@output_option
def connections(clients: tuple[str, ...], bootstrap: str, output: str) -> None:
    """List the brokers' connections with their user, client id and traffic, the busiest first.

    IN and OUT are the bytes that the broker has received and sent since the connection opened.
    SLOWED BY names a quota that delays it. The command needs Describe on the cluster. Apache Kafka
    does not report its connections.
    """
    try:
        found = with_cluster(bootstrap, lambda each: list_connections(each, [*clients] or None))
    except AdminError as error:
        if not error.results:
            raise
        note(f"warning: these brokers are left out: {error}")
        found = error.results
    if not any(found.values()):
        text = "The brokers do not report their connections. Only Barnabas does."
        raise Failure(text, Exit.FAILED)
    for broker, each in sorted(found.items()):
        if each is None or each.omitted:
            which = f"{each.omitted:,} of its quietest" if each else "its"
            note(f"warning: broker {broker} does not list {which} connections")
    listed = [row for each in found.values() if each for row in each.listed]
    listed.sort(key=lambda row: -row.bytes_in - row.bytes_out)
    if output != "table":
        emit(msgspec.to_builtins(listed), output)
        return
    rows = [
        (
            *(c.broker, c.listener, format_address(c.host, c.port), c.user, c.client),
            *(f"{c.age_ms // 1000} s", size_text(c.bytes_in), size_text(c.bytes_out), c.quota),
        )
        for c in listed
    ]
    table(_COLUMNS, rows, right=["BROKER", "AGE", "IN", "OUT"])
