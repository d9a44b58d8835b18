"""`barnabas log`."""

import json
import mmap
import os
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import cast

import click

from barnabas.cli.common.options import examples
from barnabas.cli.common.output import note
from barnabas.cli.common.progress import ProgressBar
from barnabas.cli.log.dirs import dirs
from barnabas.cli.log.dump.files import UnknownFile, dump_file
from barnabas.cli.log.dump.items import Damage, Item
from barnabas.cli.log.info import info
from barnabas.cli.log.journal_tail import Journals, JournalTail, tail_of
from barnabas.host.clock import monotonic_ms
from barnabas.host.files.disk import exists
from barnabas.launch.preflight.journals import journal_refusal
from barnabas.operations.escaping import printable, printable_json
from barnabas.operations.exits import Exit, Failure
from barnabas.server.log.names import UNRESTORED


@click.group("log")
def command() -> None:
    """Show where data is stored, and inspect the files there. Nothing is changed."""


command.add_command(dirs)
command.add_command(info)


@command.command(
    epilog=examples(
        "barnabas log dump data/orders-0/00000000000000000000.log",
        "barnabas log dump --records -o json data/orders-0/*.log | jq .value",
        "barnabas log dump data/__cluster_metadata-0/00000000000000000000.log",
        "barnabas log dump --verify data/",
        "barnabas log dump data/recovery-point-offset-checkpoint",
    )
)
@click.argument("paths", nargs=-1, required=True, type=click.Path(exists=True), metavar="FILE...")
@click.option(
    "--records/--no-records",
    default=None,
    help="Show the records in each batch. Default: only for the metadata log and its snapshots.",
)
@click.option(
    "--verify",
    is_flag=True,
    help="Check each file in full, and print only the result: the first bad byte, if there is one.",
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json", "yaml"]),
    default="table",
    show_default=True,
    help="table: a line per item. json: an object per line.",
)
def dump(paths: tuple[str, ...], records: bool | None, verify: bool, output: str) -> None:
    """Print the contents of files in a log directory.

    The command reads segments (batches and records), offset, time and transaction indexes, producer
    snapshots, checkpoints, metadata logs and snapshots, meta.properties and quorum-state. If FILE
    is a directory, all files in it are read.

    It is safe while the node runs. A segment's output includes the batches that are still in the
    node's journal.

    --verify checks batch lengths, CRCs, offsets, epochs and every record, and compares indexes with
    their segment. The exit code is 6 if a file is damaged.
    """
    damaged = False
    journals = Journals()
    for path in _files(paths):
        if path not in paths and not _exists(path):
            continue  # a running node has removed the file since it was listed
        if verify and path not in paths and path.endswith(UNRESTORED):
            note(f"{path}: not checked. The node has set it aside, and does not need it.")
            continue
        try:
            good = (
                _verify(path, output, journals)
                if verify
                else _print(path, records, output, journals)
            )
        except UnknownFile:
            if path in paths:
                raise Failure(
                    f"{path}: no file of a data directory has such a name.", Exit.USAGE
                ) from None
            continue
        damaged = damaged or not good
    for text in filter(None, map(journal_refusal, paths if verify else ())):
        raise Failure(text, Exit.DAMAGED)
    if damaged:
        raise Failure("At least one file is damaged.", Exit.DAMAGED)


def _unreadable(error: OSError) -> Failure:
    return Failure(f"Cannot read {error.filename}: {error.strerror}.", Exit.NOT_FOUND)


def _exists(path: str) -> bool:
    try:
        return exists(path)
    except OSError as error:
        raise _unreadable(error) from None


def _files(paths: Iterable[str]) -> Iterator[str]:
    def cannot_list(error: OSError) -> None:
        # Ignore a folder that a running node has just removed, and lost+found, which only root can
        # read.
        if not isinstance(error, FileNotFoundError) and not error.filename.endswith("lost+found"):
            raise _unreadable(error)

    for path in paths:
        if os.path.isdir(path):
            yield from sorted(
                os.path.join(folder, name)
                for folder, _, names in os.walk(path, onerror=cannot_list)
                for name in names
            )
        else:
            yield path


def _open(path: str) -> memoryview:
    """Map a file into memory, so that only the parts that are used are read."""
    try:
        with open(path, "rb") as file:
            if os.fstat(file.fileno()).st_size == 0:
                return memoryview(b"")
            return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
    except OSError as error:
        raise Failure(f"Cannot read {path}: {error.strerror}.", Exit.NOT_FOUND) from None


def _items(path: str, records: bool | None, verify: bool, journals: Journals) -> Iterator[Item]:
    directory, name = os.path.split(os.path.abspath(path))

    def beside(other: str) -> memoryview | None:
        place = os.path.join(directory, other)
        return _open(place) if _exists(place) else None

    def items(view: memoryview) -> Iterator[Item]:
        return dump_file(
            os.path.basename(directory), name, view, beside, records=records, verify=verify
        )

    entries = journals.entries(Path(path))
    view = _open(path)
    if (tail := tail_of(view, entries)) is None:
        return items(view)
    note(f"{path}: from byte {tail.position} on, its batches are read from the node's journal.")
    return chain(items(view[: tail.position]), _shifted(items(memoryview(tail.data)), tail))


def _shifted(items: Iterator[Item], tail: JournalTail) -> Iterator[Item]:
    """Convert the items' positions from positions in `tail` to positions in the segment.

    `tail` is the end of the segment, with the batches that are still only in the node's journal.
    """
    try:
        for item in items:
            yield item | {"position": cast("int", item["position"]) + tail.position}
    except Damage as damage:
        raise Damage(damage.position + tail.position, damage.reason) from None


def _print(path: str, records: bool | None, output: str, journals: Journals) -> bool:
    items = _items(path, records, False, journals)
    if output == "table":
        click.echo(click.style(path, bold=True))
    try:
        for item in items:
            line = _line(path, item, output)
            click.echo(printable(line, "\n") if output == "table" else printable_json(line))
    except Damage as damage:
        note(f"{path}: {damage}")
        return False
    return True


def _line(path: str, item: Item, output: str) -> str:
    if output == "json":
        return json.dumps({"path": path} | item, ensure_ascii=False)
    if output == "yaml":
        import yaml  # slow to import, and rarely needed

        text: str = yaml.safe_dump({"path": path} | item, sort_keys=False, allow_unicode=True)
        return "---\n" + text.rstrip("\n")
    rest = " ".join(
        f"{name}={_shown(value)}"
        for name, value in item.items()
        if name not in ("kind", "position")
    )
    indent = "  " if item["kind"] in ("record", "control", "metadata") else ""
    return f"{item['position']:>12}  {indent}{item['kind']}  {rest}"


def _shown(value: object) -> str:
    if isinstance(value, str) and value and value.isprintable() and " " not in value:
        return value
    return json.dumps(value, ensure_ascii=False)


def _verify(path: str, output: str, journals: Journals) -> bool:
    count = at = 0
    damage: Damage | None = None
    title = f"checking {os.path.basename(path)}"
    # The bar is removed at the end of the block, before the result is printed.
    with ProgressBar(
        title, os.path.getsize(path), monotonic_ms, as_bytes=True, hidden=False
    ) as bar:
        try:
            for item in _items(path, False, True, journals):
                count += 1
                position = cast("int", item["position"])
                bar.advance(position - at)
                at = position
        except Damage as found:
            damage = found
    if output == "table":
        told = f"{count} items, all good" if damage is None else f"first bad byte at {damage}"
        click.echo(f"{path}: {told}")
        return damage is None
    result: Item = {"path": path, "good": damage is None, "items": count}
    if damage is not None:
        result |= {"bad_position": damage.position, "reason": damage.reason}
    click.echo(json.dumps(result) if output == "json" else f"---\n{json.dumps(result)}")
    return damage is None
