"""`barnabas adopt`: makes a cluster accept a copied node, an object store or stray records.

A node that finds itself in a copied directory does not join the original's cluster or write to the
original's object store, because it could damage them (`server/storage/ownership.py`). `adopt node`
and `adopt store` allow it to. They edit the file `barnabas.place`, which the node reads at its next
start.

Stray records are in segment files that belong to no topic. `adopt records` produces them to a
topic.
"""

import re
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import click

from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_cluster
from barnabas.cli.node.stray_records import MAX_RECORD_BYTES, StrayRecords
from barnabas.client.admin.api import Admin
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.producer.sender import Sender
from barnabas.host.files.disk import open_disk
from barnabas.launch.brokers.layout import extra_folders
from barnabas.launch.local_cluster import existing_nodes
from barnabas.operations.addresses import parse_address
from barnabas.operations.exits import Exit, Failure
from barnabas.server.log import names
from barnabas.server.storage.ownership import MovedVoter, OwnershipRecord, read_owned, write_owned
from barnabas.wording import counted

_FOLDER = re.compile(r"(?:(.+)-)?(\d+)(?:\.[0-9a-f]{32}-(?:stray|delete))?")
_IN_FLIGHT = 1_000

_data_option = click.option(
    "--data",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    required=True,
    help="The node's metadata directory, as named in its error or warning, or the --data of "
    "`cluster up`.",
)


@click.group("adopt")
def command() -> None:
    """Take over a copied node, an object store, or records that were set aside."""


@command.command(
    "node",
    epilog=examples(
        "barnabas adopt node --data /mnt/new/data",
        "barnabas adopt node --data ./data --voters 1@test1:9093,2@test2:9093,3@test3:9093",
    ),
)
@_data_option
@click.option(
    "--voters",
    metavar="ID@HOST:PORT,...",
    help="Don't replace the original. Form a separate cluster with the copied voters of a "
    "dynamic quorum, at these new addresses.",
)
def node(data: Path, voters: str | None) -> None:
    """Let a copy of a node's directory take the place of the original node.

    The copy replaces the original in its cluster, in tiered storage and in backups. Stop the
    original first, and do not start it again.
    """
    if voters is None:
        _change(data, OwnershipRecord.adopted)
        return
    moved = []
    for each in voters.split(","):
        if not (found := re.fullmatch(r"(\d{1,9})@(.+:\d+)", each.strip())):
            raise Failure(f"--voters: {each!r} is not ID@HOST:PORT.", Exit.USAGE)
        moved.append(MovedVoter(int(found[1]), *parse_address(found[2])))
    _change(data, lambda owned: owned._replace(voters=tuple(moved)))


@command.command("store", epilog=examples("barnabas adopt store --data ./data"))
@_data_option
def store(data: Path) -> None:
    """Let a node write to and delete from the store at barnabas.remote.url.

    Use it when an empty store replaces a lost one. Use it for a copied node if the original node is
    gone, or if the store was copied too. If the node's disks were rolled back to older contents,
    the command lets the node resume deleting from the store.
    """
    _change(data, lambda owned: owned._replace(borrowed=False, takes_store=True))


def _change(data: Path, change: Callable[[OwnershipRecord], OwnershipRecord]) -> None:
    """Apply `change` to the `barnabas.place` file of one node, or of each node of `cluster up`."""
    nodes = existing_nodes(data.absolute(), {})
    with closing(open_disk()) as disk:
        for path in [each.config.metadata_log_dir for each in nodes] or [str(data.absolute())]:
            if not disk.exists(f"{path}/{names.META_PROPERTIES}"):
                raise Failure(f"{path} is not the data directory of a node.", Exit.USAGE)
            for each in (path, *map(str, extra_folders([path]))):
                write_owned(disk, each, change(read_owned(disk, each)))
            click.echo(f"Adopted, from the next start of the node in {path} on.")


@command.command(
    "records",
    epilog=examples(
        "barnabas adopt records data/orders-0.*-stray",
        "barnabas adopt records old/orders-3 --topic rescued --partition 0 --append",
    ),
)
@click.argument("paths", nargs=-1, required=True, type=click.Path(exists=True, path_type=Path))
@click.option(
    "--topic", help="The topic to send to, which must exist. Default: the one in the folder's name."
)
@click.option(
    "--partition",
    type=click.IntRange(0),
    help="The partition to send to. Default: the one in the folder's name.",
)
@click.option("--append", is_flag=True, help="Send the records even if the partition is not empty.")
@bootstrap_option
def records(
    paths: tuple[Path, ...], topic: str | None, partition: int | None, append: bool, bootstrap: str
) -> None:
    """Send the committed records of a partition's folder, or of some of its .log files, to a topic.

    Keys, values, headers, timestamps and the order are preserved. The records get new offsets. The
    files are not changed, so delete them afterwards.
    """
    files = [f.absolute() for p in paths for f in (p.glob("*.log") if p.is_dir() else [p])]
    if len({each.parent for each in files}) != 1:
        raise Failure("Name one partition's folder with .log files, or files in it.", Exit.USAGE)
    folder = files[0].parent
    if folder.name.startswith(names.METADATA_DIR):
        raise Failure(f"{folder} is a metadata log.", Exit.USAGE, "`barnabas log dump` shows it.")
    if named := _FOLDER.fullmatch(folder.name):
        topic, partition = topic or named[1], int(named[2]) if partition is None else partition
    if topic is None or partition is None:
        raise Failure(
            "The folder's name has no topic and partition: give --topic and --partition.",
            Exit.USAGE,
        )
    with closing(open_disk()) as disk:
        stray = StrayRecords(disk, files)
        sent = with_cluster(bootstrap, lambda c: _send(c, stray, topic, partition, append))
    click.echo(f"Sent {counted(sent, 'record')} to {topic}-{partition}.")
    if stray.uncommitted:
        note(f"Left out {counted(stray.uncommitted, 'aborted or open transaction')}.")
    if (folder / names.TIER_STATE).exists():
        note(
            "Its older records may be in tiered storage. "
            "`barnabas doctor -b HOST:PORT` names their folder."
        )


async def _send(cluster: Cluster, stray: StrayRecords, topic: str, index: int, append: bool) -> int:
    admin, name = Admin.over(cluster), (topic, index)
    start = (await admin.list_offsets({name: OffsetSpec.EARLIEST}))[name].offset
    if start < (await admin.list_offsets({name: OffsetSpec.LATEST}))[name].offset and not append:
        hint = (
            "Choose an empty topic with --topic, or add these after them with --append. In a "
            "compacted topic, they then replace the present values of their keys."
        )
        raise Failure(f"{topic}-{index} has records already.", Exit.USAGE, hint)
    config = ProducerConfig(max_request_size=MAX_RECORD_BYTES, buffer_memory=2 * MAX_RECORD_BYTES)
    sent, pending = 0, []
    async with Sender(cluster, config) as sender:
        for each in stray:
            stamp = each.timestamp if each.timestamp >= 0 else None
            delivery = await sender.send(
                topic,
                each.value,
                key=each.key,
                partition=index,
                timestamp_ms=stamp,
                headers=each.headers,
            )
            pending.append(delivery)
            if len(pending) == _IN_FLIGHT:
                sent += len([await delivery for delivery in pending])
                pending.clear()
        return sent + len([await delivery for delivery in pending])
