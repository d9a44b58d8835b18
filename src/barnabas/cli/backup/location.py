"""Code that the backup commands share: their options, the choice of a backup, and errors."""

import asyncio
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import click

from barnabas.backup.manifest import BackupError, Manifest
from barnabas.backup.repository import Repository
from barnabas.backup.source import ClusterChanged
from barnabas.cli.common.options import Command, parse_pairs
from barnabas.cli.common.output import note
from barnabas.cli.common.positions import option_position
from barnabas.client.units import span_ms
from barnabas.host.object_stores import open_object_store
from barnabas.host.object_stores.waiting import WaitingStore
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.operations.explain import explain
from barnabas.records.errors import CorruptRecord

KEY_BYTES = range(16, 4097)
DAMAGE_HINT = (
    "`barnabas backup restore --skip-damaged` restores the intact records, and reports the gaps. "
    "`barnabas backup verify --backup NUMBER` checks another backup. "
    "`barnabas backup create --full` takes one that shares nothing with the damaged one."
)


def span(
    example: str, *, zero: bool = False
) -> Callable[[click.Context, click.Parameter, str | None], int | None]:
    """Make a click callback that parses a duration such as 5m into ms. `zero` allows 0."""

    def parse(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
        if text is None:
            return None
        ms = 0 if text == "0" else span_ms(text.lower())
        if ms is None or not (ms or zero):
            raise click.BadParameter(f"write it as in {example}.")
        return ms

    return parse


def _key(_context: click.Context, _option: click.Parameter, path: str | None) -> bytes | None:
    if path is None:
        return None
    with plain_errors(), open(path, "rb") as file:
        key = file.read(KEY_BYTES.stop + 2).rstrip(b"\r\n")
    if len(key) not in KEY_BYTES:
        raise click.BadParameter("it needs 16 to 4096 bytes: `barnabas random-uuid > backup.key`.")
    return key


def key_option(text: str) -> Callable[[Command], Command]:
    """A decorator that adds --secrets-key-file. The command gets the key's bytes as `secrets_key`."""
    return click.option(
        "--secrets-key-file", "secrets_key", metavar="FILE", callback=_key, help=text
    )


def location_options(command: Command) -> Command:
    """Add the argument LOCATION, and the options --store-option and --store-wait."""
    command = click.option(
        "--store-wait",
        metavar="SPAN",
        default="15m",
        show_default=True,
        callback=span("0, 30s or 1h", zero=True),
        help="How long to keep retrying while the object store is unavailable.",
    )(command)
    command = click.option(
        "--store-option",
        "store_options",
        multiple=True,
        metavar="NAME=VALUE",
        help="A setting of the object store, such as endpoint or region. Repeatable.",
    )(command)
    return click.argument("location")(command)


def choice_options(command: Command) -> Command:
    """Add --backup and --at, which choose a backup. The command gets --backup as `number`."""
    command = click.option(
        "--at",
        metavar="TIME",
        help="Use the last backup up to this time, such as 2026-01-31T12:00:00Z or -2h.",
    )(command)
    return click.option(
        "--backup",
        "number",
        type=click.IntRange(1),
        help="Use the backup with this number. Default: the last one.",
    )(command)


def open_repository(location: str, store_options: Sequence[str], wait_ms: int) -> Repository:
    """Open the backups at `location`. Raises `Failure`.

    For an object store, operations are retried for up to `wait_ms` during an outage.
    """
    try:
        store = open_object_store(
            location, parse_pairs(store_options, "--store-option"), private=True
        )
    except ValueError as error:
        raise Failure(sentence(error), Exit.USAGE) from None
    if "://" not in store.url:  # a local folder's errors are not temporary, so don't retry
        return Repository(store)
    waiting, ended = WaitingStore(store, wait_ms, note), threading.Event()
    waiting.cancelled = ended.is_set
    click.get_current_context().call_on_close(ended.set)
    return Repository(waiting)


def wait_until_cancelled(repository: Repository) -> None:
    """Make Ctrl-C also stop the threads that are waiting for the store to come back.

    Ctrl-C cancels only the current asyncio task. So the store is given a function with which its
    threads check whether that task is being cancelled.
    """
    if isinstance(repository.store, WaitingStore) and (task := asyncio.current_task()):
        repository.store.cancelled = task.cancelling


def choose(repository: Repository, number: int | None, at: str | None, now_ms: int) -> Manifest:
    """Return the manifest of the backup that --backup or --at names, or else of the latest one.

    Raises `Failure`.
    """
    at_ms = None if at is None else option_position("--at", at).time_ms(now_ms)
    if at is not None and (at_ms is None or number is not None):
        raise Failure(
            "--at takes a time, such as 2026-01-31T12:00:00Z or -2h, and excludes --backup.",
            Exit.USAGE,
        )
    try:
        return repository.find(number, at_ms)
    except BackupError as error:
        raise Failure(str(error), Exit.NOT_FOUND) from None


@contextmanager
def plain_errors() -> Iterator[None]:
    """Turn the errors of a backup or a restore into `Failure`, with their notes as the hint."""
    try:
        yield
    except KeyboardInterrupt as interrupt:
        # Ctrl-C has cancelled the work, which may have added notes for the user to its
        # `CancelledError`. That error is the interrupt's `__context__`.
        for each in getattr(interrupt.__context__, "__notes__", ()):
            note(each)
        raise
    except Exception as error:
        failure = _failure(error)
        if failure is None:
            raise
        notes = [*getattr(error, "__notes__", ()), *filter(None, [failure.hint])]
        raise Failure(failure.message, failure.code, "\n".join(notes) or None) from None


def _failure(error: Exception) -> Failure | None:
    if isinstance(error, BackupError | ClusterChanged):
        return Failure(sentence(error))
    if isinstance(error, CorruptRecord):
        return Failure(sentence(error), Exit.DAMAGED, DAMAGE_HINT)
    if isinstance(error, BlockingIOError):
        return Failure("A process uses these log directories. Stop it first.")
    if isinstance(error, OSError) and not isinstance(error, BrokenPipeError):
        return Failure(
            f"Cannot use {error.filename or 'the storage'}: {sentence(error.strerror or error)}"
        )
    return explain(error)
