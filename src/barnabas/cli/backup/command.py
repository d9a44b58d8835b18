"""`barnabas backup`: create, list and verify."""

import os
import re
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path

import click

from barnabas.backup.create import FULL_STORE, Created, Options, create_backup
from barnabas.backup.manifest import SCHEMAS, Loss, Manifest, time_text
from barnabas.backup.metrics import BackupRuns
from barnabas.backup.repository import Repository
from barnabas.backup.retention import Policy, prune
from barnabas.cli.backup.contents import failure_lines
from barnabas.cli.backup.finish import finish
from barnabas.cli.backup.location import (
    DAMAGE_HINT,
    choice_options,
    choose,
    key_option,
    location_options,
    open_repository,
    plain_errors,
    span,
    wait_until_cancelled,
)
from barnabas.cli.backup.mounts import check_mounted
from barnabas.cli.backup.restore import restore
from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.progress import ProgressBar
from barnabas.cli.common.session import with_cluster
from barnabas.cli.log.dirs import size_text
from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.units import size_bytes
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.metrics import serve
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.records.batch import MAX_INT32
from barnabas.records.stored_segment import DamagedObject
from barnabas.wire.addresses import host_port
from barnabas.wording import counted

_CLOCK_SKEW_MS = 60_000


def _bytes(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    if not (size := size_bytes(text)):
        raise click.BadParameter("write it as in 500kB, 50MB or 1GB.")
    return size


@click.group(
    "backup",
    epilog=examples(
        "barnabas backup create /backups/prod -b localhost:9092",
        "barnabas backup list /backups/prod",
        "barnabas backup restore /backups/prod --data ./data",
    ),
)
def command() -> None:
    """Back up a running cluster, Barnabas or Apache Kafka, and restore it.

    LOCATION is a folder, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix. Buckets
    need the extra `cloud`, and take their credentials from environment variables such as
    AWS_ACCESS_KEY_ID.
    """


command.add_command(restore)
command.add_command(finish)


def _patterns(
    _context: click.Context, _option: click.Parameter, patterns: tuple[str, ...]
) -> tuple[str, ...]:
    for each in patterns:
        if not re.fullmatch(r"([\w.*?-]|\[[^]]+])+", each):
            raise click.BadParameter(
                f"no topic can match {each!r}. Repeat the option for each name or shell pattern, "
                "such as 'logs-*'."
            )
    return patterns


def _listener(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> tuple[str, int] | None:
    if text is None:
        return None
    found = host_port(text if ":" in text else f"127.0.0.1:{text}")
    if found is None or found[1] > 65_535:
        raise click.BadParameter("write it as in 9405, :9405 or 10.0.0.7:9405.")
    return found


@command.command(
    epilog=examples(
        "barnabas backup create /backups/prod",
        "barnabas backup create s3://backups/prod --every 5m --keep 288 --throttle 50MB",
        "barnabas backup create /backups/orders --topic 'orders*'",
    )
)
@location_options
@click.option("--topic", "topics", multiple=True, help="Only this topic or pattern. Repeatable.")
@click.option(
    "--exclude",
    multiple=True,
    callback=_patterns,
    help="Leave out this topic or pattern. Repeatable.",
)
@key_option(
    "Also back up the logins, the CA, webhooks and Connect's configs, encrypted with the key in "
    "this file. The logins need a super user."
)
@click.option("--without-logins", is_flag=True, help="With a key, leave out the logins and the CA.")
@click.option(
    "--schemas-topic",
    default=SCHEMAS,
    show_default=True,
    help="The schema registry's topic. It is backed up even if --topic does not match it.",
)
@click.option(
    "--every",
    metavar="SPAN",
    callback=span("30s, 5m, 1h or 1d"),
    help="Keep running, and start a backup at this interval, such as 30s, 5m or 1h. A restart "
    "keeps the schedule.",
)
@click.option("--keep", type=click.IntRange(1), help="Delete all but this many latest backups.")
@click.option(
    "--keep-for",
    metavar="SPAN",
    callback=span("12h or 30d"),
    help="Delete backups older than this, such as 30d. With --keep, a backup stays if either "
    "option keeps it.",
)
@click.option(
    "--keep-lost",
    metavar="SPAN",
    default="7d",
    show_default=True,
    callback=span("0, 12h or 30d", zero=True),
    help="If records disappear early, as when a topic is deleted or purged, keep the last "
    "backup that has them for at least this long.",
)
@click.option(
    "--throttle",
    metavar="BYTES",
    callback=_bytes,
    help="Read at most this many bytes a second, such as 50MB.",
)
@click.option("--full", is_flag=True, help="Copy everything again, and reuse nothing.")
@click.option(
    "--metrics-file",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the metrics here after each backup, for Prometheus' textfile collector.",
)
@click.option(
    "--metrics-listener",
    metavar="[HOST:]PORT",
    callback=_listener,
    help="Serve /metrics at this address. PORT alone listens on loopback, and :PORT on every "
    "address.",
)
@bootstrap_option
def create(
    location: str,
    store_options: tuple[str, ...],
    store_wait: int,
    topics: tuple[str, ...],
    exclude: tuple[str, ...],
    secrets_key: bytes | None,
    without_logins: bool,
    schemas_topic: str,
    every: int | None,
    keep: int | None,
    keep_for: int | None,
    keep_lost: int,
    throttle: int | None,
    full: bool,
    metrics_file: Path | None,
    metrics_listener: tuple[str, int] | None,
    bootstrap: str,
) -> None:
    """Take a backup. A later run copies only what is new.

    A backup holds the records, group offsets, configs, ACLs, quotas and schemas as of one point in
    time. Each transaction is included either completely or not at all.

    If a topic cannot be read, the backup is partial and the exit code is 1. With --every, the
    command keeps running after a failure, unless its first run fails without storing a backup.
    """
    repository = open_repository(location, store_options, store_wait)
    policy = Policy(keep, keep_for, keep_lost)
    options = Options(
        topics,
        throttle,
        full,
        schemas_topic=schemas_topic,
        will_prune=policy.prunes,
        exclude=exclude,
        secrets_key=secrets_key,
        without_logins=without_logins,
    )
    schedule = _Schedule(repository, options, policy, metrics_file)
    settings = client_settings(bootstrap, "admin", {"client.id": "barnabas-backup"})
    # Do not limit the size of responses. A backup must be able to read any batch that a broker has
    # accepted.
    config = replace(admin_settings(settings, {}).client, max_response_bytes=MAX_INT32)
    with _serving(schedule.runs, metrics_listener), plain_errors():
        with_cluster(bootstrap, lambda to: schedule.run(to, every), config=config)


class _Schedule:
    """Takes the backups of one `backup create` command, once or at intervals.

    An omission (something that a backup lacks) is printed when it first appears, and not again for
    each run.
    """

    def __init__(
        self, repository: Repository, options: Options, policy: Policy, metrics_file: Path | None
    ) -> None:
        self._repository, self._options, self._policy = repository, options, policy
        self._metrics_file = metrics_file
        self._reported: set[str] = set()
        self.runs = BackupRuns()

    async def run(self, cluster: Cluster, every_ms: int | None) -> None:
        wait_until_cancelled(self._repository)
        resumed = every_ms is not None and await self._wait_until_due(cluster, every_ms)
        while True:
            began = monotonic_ms()
            try:
                with plain_errors():
                    await self._once(cluster)
            except Failure as failure:
                if every_ms is None or not (resumed or self._repository.last_committed):
                    raise
                for line in f"error: {failure.message}\n{failure.hint or ''}".strip().splitlines():
                    note(line)
                note("Trying again at the next interval.")
                self.runs.failed += 1
                if self.runs.completed:
                    with suppress(OSError):  # the next successful backup reports an unwritable file
                        _write_metrics(self._metrics_file, self.runs)
            if every_ms is None:
                return
            await cluster.ports.clock.sleep(max(began + every_ms - monotonic_ms(), 0))

    async def _wait_until_due(self, cluster: Cluster, every_ms: int) -> bool:
        """Wait until the next backup is due, going by the time of the last stored one.

        Without this wait, each restart of the command would take an extra backup, and `--keep`
        would delete an older one to make up for it.

        Returns False without waiting if a backup is due now. A backup also counts as due if the
        stored ones cannot be read, because the attempt to take it then reports the problem.
        """
        await cluster.retrying(cluster.refresh)
        found = await cluster.ports.executor.run(self._last_backups)
        if not found or found[0].cluster_id != cluster.metadata.cluster_id:
            return False
        last, age_ms = found[0], wall_ms() - found[0].time_ms
        if not found[-1].failures:
            self.runs.resume(found[-1])
        # A backup that is dated in the future has a wrong date, so do not wait for it.
        if not -_CLOCK_SKEW_MS < age_ms < every_ms:
            return False
        _write_metrics(self._metrics_file, self.runs)
        wait_ms = every_ms - max(age_ms, 0)
        note(
            f"Backup {last.number} is of {time_text(last.time_ms)}, so the next one is due at "
            f"{time_text(wall_ms() + wait_ms)}."
        )
        await cluster.ports.clock.sleep(wait_ms)
        return True

    def _last_backups(self) -> list[Manifest]:
        """The manifest of the last backup and, if that is partial, of the last complete one.

        Manifests that cannot be read are left out.
        """
        found: list[Manifest] = []
        with suppress(DamagedObject, FileNotFoundError):
            found += map(self._repository.manifest, self._repository.numbers()[-1:])
            if found and found[0].failures and found[0].last_complete:
                found.append(self._repository.manifest(found[0].last_complete))
        return found

    async def _once(self, cluster: Cluster) -> None:
        if "://" not in (url := self._repository.store.url):
            await cluster.ports.executor.run(lambda: check_mounted(url))
        warnings: list[str] = []
        began = monotonic_ms()
        with ProgressBar("Copying", None, monotonic_ms, as_bytes=True, hidden=False) as bar:
            options = self._options._replace(progress=bar.advance, warn=warnings.append)
            manifest, copied = await self._create_or_free_space(cluster, options)
        groups = {each.group for each in manifest.offsets} | {s.group for s in manifest.shares}
        click.echo(
            f"Backup {manifest.number} of {time_text(manifest.time_ms)}: "
            f"{counted(len(manifest.topics), 'topic')}, the offsets of "
            f"{counted(len(groups), 'group')}, {size_text(manifest.size)}, "
            f"of which {size_text(copied)} were read now."
        )
        for warning in warnings:
            note(f"warning: {warning}")
        for omission in manifest.omissions:
            if omission not in self._reported:
                note(omission)
        self._reported = set(manifest.omissions)
        if not manifest.failures:
            self.runs.add(manifest, copied, monotonic_ms() - began)
            _write_metrics(self._metrics_file, self.runs)
        await cluster.ports.executor.run(self._prune)
        if manifest.failures:
            raise Failure(
                "\n".join(failure_lines(manifest)),
                hint="Everything else is stored. Remove the cause, or leave a topic out with --exclude.",
            )

    def _prune(self) -> None:
        try:
            for line in prune(self._repository, self._policy):
                note(line)
        except PermissionError as error:
            error.add_note(
                "--keep and --keep-for need the right to delete. The backups are intact."
            )
            raise

    async def _create_or_free_space(self, cluster: Cluster, options: Options) -> Created:
        """Take a backup. If the store is full, delete old backups so that the next attempt may fit."""
        try:
            return await create_backup(cluster, self._repository, options)
        except OSError as error:
            if error.errno in FULL_STORE:
                await cluster.ports.executor.run(self._prune)
                error.add_note(
                    f"{self._repository.store.url} is full. Add space, or lower --keep, --keep-for or --keep-lost."
                )
            raise


def _serving(runs: BackupRuns, address: tuple[str, int] | None) -> AbstractContextManager[object]:
    if address is None:
        return nullcontext()
    try:
        server = serve(runs, host=address[0], port=address[1])
    except OSError as error:
        hint = "Choose another --metrics-listener."
        raise Failure(sentence(error), Exit.CANNOT_START, hint) from None
    note(f"Metrics are at {server.url}")
    return server


def _write_metrics(path: Path | None, runs: BackupRuns) -> None:
    if path is not None:
        temporary = path.with_name(f".{path.name}.{os.getpid()}")
        temporary.write_text(runs.metrics())
        temporary.replace(path)


@command.command("list", epilog=examples("barnabas backup list /backups/prod -o json"))
@location_options
@output_option
def list_(location: str, store_options: tuple[str, ...], store_wait: int, output: str) -> None:
    """List the backups, oldest first.

    JSON and YAML output also show each backup's topics, and what the backup lacks.
    """
    repository = open_repository(location, store_options, store_wait)
    rows: list[dict[str, object]] = []
    cells: list[tuple[object, ...]] = []
    damaged: list[str] = []
    losses: tuple[Loss, ...] = ()
    with plain_errors():
        for number in repository.numbers():
            try:
                with suppress(FileNotFoundError):  # the backup was deleted after it was listed
                    each = repository.manifest(number)
                    rows.append(_summary(each))
                    size = size_text(each.size)
                    cells.append(
                        (
                            number,
                            time_text(each.time_ms),
                            len(each.topics),
                            size,
                            "partial" if each.failures else "complete",
                        )
                    )
                    losses = each.losses
            except DamagedObject as error:
                damaged.append(f"{error}.")
    if output != "table":
        emit({"backups": rows}, output)
    elif cells:
        table(
            ["BACKUP", "TIME", "TOPICS", "SIZE", "STATE"], cells, right=["BACKUP", "TOPICS", "SIZE"]
        )
    for loss in losses:
        if any(row["backup"] == loss.backup for row in rows):
            note(str(loss))
    if damaged:
        raise Failure("\n".join(damaged), Exit.DAMAGED, DAMAGE_HINT)
    if not rows:
        raise Failure(f"There is no backup in {repository.store.url}.", Exit.NOT_FOUND)


def _summary(manifest: Manifest) -> dict[str, object]:
    return {
        "backup": manifest.number,
        "time": time_text(manifest.time_ms),
        "age_seconds": (wall_ms() - manifest.time_ms) // 1000,
        "cluster_id": manifest.cluster_id,
        "bytes": manifest.size,
        "topics": [topic.name for topic in manifest.topics],
        "groups": sorted({offset.group for offset in manifest.offsets}),
        "share_groups": sorted({each.group for each in manifest.shares}),
        "secrets": bool(manifest.secrets or manifest.sealed_topics),
        "partial": bool(manifest.failures),
        "failures": manifest.failures,
        "omissions": list(manifest.omissions),
    }


@command.command(epilog=examples("barnabas backup verify s3://backups/prod --at -1d"))
@location_options
@choice_options
@click.option(
    "--quick", is_flag=True, help="Check only that each object exists and has the right size."
)
def verify(
    location: str,
    store_options: tuple[str, ...],
    store_wait: int,
    number: int | None,
    at: str | None,
    quick: bool,
) -> None:
    """Read a backup and check its checksums.

    The exit code is 6 if an object is missing or damaged.
    """
    repository = open_repository(location, store_options, store_wait)
    problems = 0
    with plain_errors():
        manifest = choose(repository, number, at, wall_ms())
        with ProgressBar(
            "Reading", manifest.size, monotonic_ms, as_bytes=True, hidden=False
        ) as bar:
            inventory, progress = repository.inventory(), None if quick else bar.advance
            for problem in repository.problems(manifest.entries(), inventory, progress):
                click.echo(printable(problem))
                problems += 1
        if problems:
            repository.check_kept(manifest.number)
    if problems:
        raise Failure(
            f"Backup {manifest.number} has {counted(problems, 'missing or damaged object')}.",
            Exit.DAMAGED,
            DAMAGE_HINT,
        )
    for line in failure_lines(manifest):
        note(f"warning: {line}")
    verdict = "has all its objects" if quick else "is whole"
    click.echo(f"Backup {manifest.number} {verdict}: {size_text(manifest.size)}.")
