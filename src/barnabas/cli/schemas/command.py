"""The commands and options of `barnabas schemas`. Export and import are in `transfer.py`."""

import json
import re
import sys
from collections.abc import Sequence
from pathlib import Path

import click
import msgspec
from msgspec.structs import replace

from barnabas.cli.common.options import (
    Command,
    bootstrap_option,
    examples,
    non_empty,
    output_option,
    parse_pairs,
)
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.registry_option import registry_option, using_registry
from barnabas.cli.schemas import transfer
from barnabas.cli.schemas.files import read_input, read_schema
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.registry.compatibility import LEVELS
from barnabas.serialization.registry.admin import (
    Content,
    Link,
    RegistryAdmin,
    difference,
    referenced_subject,
    split_version,
)
from barnabas.serialization.registry.schemas import RegistryError, SchemaNotFound
from barnabas.wording import counted

_VERSION = click.IntRange(1, 2**31 - 1)


def _registry_options(command: Command) -> Command:
    return registry_option(bootstrap_option(command))


def _file_options(command: Command) -> Command:
    command = click.option(
        "-r",
        "--reference",
        "references",
        multiple=True,
        metavar="NAME=SUBJECT[:VERSION]",
        help="A registered schema that this one uses. NAME is the Avro type, the import or the "
        "$ref. Default: the latest version. Repeatable.",
    )(command)
    return click.option(
        "-t",
        "--type",
        "kind",
        type=click.Choice(["avro", "protobuf", "json"], case_sensitive=False),
        help="Default: by the file's suffix (.avsc, .proto) or its content.",
    )(command)


_normalize_option = click.option(
    "--normalize", is_flag=True, help="Ignore the order of properties and the spelling of names."
)


def _content(
    registry: RegistryAdmin, subject: str, file: str, kind: str | None, references: Sequence[str]
) -> Content:
    """Read the schema in `file`, and resolve each --reference to a registered version."""

    def subjects_kind() -> str | None:
        return registry.stored(subject).schema_type if registry.numbers(subject) else None

    content = read_schema(file, kind and kind.upper(), subjects_kind)
    links = {each.name: each for each in content.references}
    for name, target in parse_pairs(references, "--reference").items():
        used, version = split_version(non_empty(target))
        found = registry.stored(referenced_subject(used, subject), version)
        links[name] = Link(name, used, found.version)
    return replace(content, references=tuple(links.values()))


def _refusal(subject: str, file: str, problems: Sequence[str]) -> Failure:
    lines = "".join(f"\n  {printable(each)}" for each in problems)
    return Failure(f"{printable(file)} is not compatible with {printable(subject)}:{lines}")


@click.group(
    "schemas",
    epilog=examples(
        "barnabas schemas register orders-value order.avsc",
        "barnabas schemas check orders-value order.avsc --schema-registry http://registry:8081",
    ),
)
def command() -> None:
    """Manage the subjects of a schema registry: Barnabas's, or any other with Confluent's API.

    The registry's address comes from --schema-registry or the setting schema.registry.url. If
    neither is given, and no other cluster's address is given, it is http://localhost:8081.
    """


@command.command("list", epilog=examples("barnabas schemas list", "barnabas schemas list orders"))
@click.argument("prefix", default="")
@click.option("--deleted", is_flag=True, help="Include soft-deleted subjects.")
@output_option
@_registry_options
def list_(
    prefix: str, deleted: bool, output: str, schema_registry: str | None, bootstrap: str
) -> None:
    """List the subjects that start with PREFIX, with latest version and compatibility level."""
    with using_registry(bootstrap, schema_registry) as registry:
        found = {each.subject: each for each in registry.latest_versions()}
        for name in set(registry.names(deleted=True) if deleted else ()) - found.keys():
            found[name] = replace(registry.stored(name, deleted=True), deleted=True)
        rows = [
            {"subject": name, "version": each.version, "id": each.id, "type": each.schema_type}
            | {"level": registry.level(name)}
            | ({"deleted": each.deleted} if deleted else {})
            for name, each in sorted(found.items())
            if name.startswith(prefix)
        ]
    if output != "table":
        emit(rows, output)
    elif rows:
        table([name.upper() for name in rows[0]], [list(row.values()) for row in rows])
    else:
        note("No subjects. Add one with: barnabas schemas register SUBJECT FILE")


@command.command(
    epilog=examples(
        "barnabas schemas show orders-value",
        "barnabas schemas show orders-value 1 > order.avsc",
        "barnabas schemas show --id 7 -o json",
    )
)
@click.argument("subject", type=non_empty, required=False)
@click.argument("version", default="latest")
@click.option("--id", "schema_id", type=_VERSION, help="Show the schema that has this id.")
@click.option("--deleted", is_flag=True, help="Also look at soft-deleted versions.")
@output_option
@_registry_options
def show(
    subject: str | None,
    version: str,
    schema_id: int | None,
    deleted: bool,
    output: str,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Print the latest schema of SUBJECT, or the given VERSION. Its id is printed to stderr."""
    if (subject is None) == (schema_id is None):
        raise Failure("Give either a subject or --id.", Exit.USAGE)
    facts: dict[str, object] = {"id": schema_id}
    with using_registry(bootstrap, schema_registry) as registry:
        if subject is None:
            found = registry.with_id(schema_id or 0)
        else:
            found = stored = registry.stored(subject, _number(version), deleted=deleted)
            facts = {"subject": stored.subject, "version": stored.version, "id": stored.id}
            facts["versions"] = registry.numbers(subject, deleted=deleted)
            facts["level"] = registry.level(subject)
    if found is None:
        raise Failure(f"No schema has the id {schema_id}.", Exit.NOT_FOUND)
    if output != "table":
        emit(facts | msgspec.json.decode(msgspec.json.encode(found.body())), output)
        return
    note(", ".join([found.schema_type, *(f"{name} {value}" for name, value in facts.items())]))
    for each in found.references:
        note(f"reference {each.name}={each.subject}:{each.version}")
    click.echo(printable(found.text(), "\n\t") if sys.stdout.isatty() else found.text(), color=True)


def _number(version: str) -> int | None:
    if version == "latest":
        return None
    if not re.fullmatch(r"[1-9][0-9]{0,9}", version):
        raise Failure(f"{version!r} is not a version: use a number from 1, or latest.", Exit.USAGE)
    return int(version)


@command.command(
    epilog=examples(
        "barnabas schemas register orders-value order.avsc",
        "barnabas schemas register orders-value order.proto -r money.proto=money:2",
    )
)
@click.argument("subject", type=non_empty)
@click.argument("file")
@_file_options
@_normalize_option
@output_option
@_registry_options
def register(
    subject: str,
    file: str,
    kind: str | None,
    references: tuple[str, ...],
    normalize: bool,
    output: str,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Add the schema in FILE (- is stdin) to SUBJECT, unless it is already registered there.

    The values of the topic `orders` have the subject `orders-value`, and its keys `orders-key`.
    """
    with using_registry(bootstrap, schema_registry) as registry:
        content = _content(registry, subject, file, kind, references)
        before = registry.numbers(subject)
        try:
            schema_id = registry.add(subject, content, normalize=normalize)
        except RegistryError as error:
            if error.status == 409 and (problems := registry.problems(subject, content)):
                raise _refusal(subject, file, problems) from None
            raise
        found = registry.find(subject, content, normalize=normalize) or registry.stored(subject)
    new = found.version not in before
    if output != "table":
        emit({"subject": subject, "version": found.version, "id": schema_id, "new": new}, output)
    else:
        verb = "Registered" if new else "Already registered"
        click.echo(printable(f"{verb}: version {found.version} of {subject}, id {schema_id}."))


@command.command(
    epilog=examples(
        "barnabas schemas check orders-value order.avsc",
        "barnabas schemas check orders-value order.proto --must-exist -o json",
    )
)
@click.argument("subject", type=non_empty)
@click.argument("file")
@_file_options
@_normalize_option
@click.option("--must-exist", is_flag=True, help="Fail for a subject without versions.")
@output_option
@_registry_options
def check(
    subject: str,
    file: str,
    kind: str | None,
    references: tuple[str, ...],
    normalize: bool,
    must_exist: bool,
    output: str,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Check that the schema in FILE is compatible with SUBJECT, without registering it.

    The subject's compatibility level applies. The exit code is 0 if the schema is compatible, 1 if
    it is incompatible, and 2 if it is invalid. It is 3 if the registry is unreachable or the login
    fails, and 5 if the file, a reference or (with --must-exist) the subject does not exist.
    """
    with using_registry(bootstrap, schema_registry) as registry:
        content = _content(registry, subject, file, kind, references)
        exists = bool(registry.numbers(subject))
        if must_exist and not exists:
            raise Failure(f"There is no subject {subject}.", Exit.NOT_FOUND)
        same = registry.find(subject, content, normalize=normalize)
        try:
            problems = [] if same else registry.problems(subject, content)
        except SchemaNotFound:  # some registries return "not found" for a new subject
            if exists:
                raise
            problems = []
        level = registry.level(subject)
    if output != "table":
        facts = {"subject": subject, "compatible": not problems, "problems": problems}
        emit(facts | {"level": level, "exists": exists, "version": same and same.version}, output)
    if problems:
        raise _refusal(subject, file, problems)
    if output == "table":
        verdict = f"compatible with {subject} ({level})"
        if same or not exists:
            verdict = f"valid, and {subject} has no version to compare it with"
            verdict = f"version {same.version} of {subject}" if same else verdict
        click.echo(printable(f"{file} is {verdict}."))


@command.command(
    epilog=examples(
        "barnabas schemas diff orders-value",
        "barnabas schemas diff orders-value 1 3",
        "barnabas schemas diff orders-value --file order.avsc --exit-code",
    )
)
@click.argument("subject", type=non_empty)
@click.argument("old", required=False)
@click.argument("new", required=False)
@click.option("--file", metavar="FILE", help="Compare this file with OLD, or with the latest.")
@_file_options
@click.option("--exit-code", is_flag=True, help="Exit with 1 if they differ.")
@_registry_options
def diff(
    subject: str,
    old: str | None,
    new: str | None,
    file: str | None,
    kind: str | None,
    references: tuple[str, ...],
    exit_code: bool,
    schema_registry: str | None,
    bootstrap: str,
) -> int:
    """Show what changed from version OLD to version NEW.

    By default, NEW is the latest version and OLD is the version before NEW.
    """
    if (file is not None and new is not None) or (file is None and (kind or references)):
        raise Failure("--file takes the place of NEW; --type and --reference need it.", Exit.USAGE)
    with using_registry(bootstrap, schema_registry) as registry:
        last = registry.stored(subject, _number(new or "latest"))
        if old is None and file is None:
            earlier = [each for each in registry.numbers(subject) if each < last.version]
            if not earlier:
                raise Failure(f"{subject} has only version {last.version}.", Exit.NOT_FOUND)
            old = str(earlier[-1])
        first = registry.stored(subject, _number(old or "latest"))
        second: Content = last
        if file is not None:
            second = _content(registry, subject, file, kind, references)
            # If the file's schema is registered, compare the stored text, which has the registry's
            # formatting.
            second = registry.find(subject, second) or second
    lines = difference(first, second)
    if not lines:
        note("No difference.")
        return Exit.OK
    names = f"--- {subject}:{first.version}", f"+++ {file or f'{subject}:{last.version}'}"
    for line in (*names, *lines):
        click.secho(printable(line, "\t"), fg={"-": "red", "+": "green", "@": "cyan"}.get(line[0]))
    return Exit.FAILED if exit_code else Exit.OK


@command.command(
    epilog=examples(
        "barnabas schemas level orders-value --set full",
        "barnabas schemas level --set backward_transitive",
    )
)
@click.argument("subject", type=non_empty, required=False)
@click.option(
    "--set",
    "wanted",
    type=click.Choice([*LEVELS, "DEFAULT"], case_sensitive=False),
    metavar="LEVEL",
    help=f"{', '.join(LEVELS)}, or DEFAULT to follow the registry's level.",
)
@_registry_options
def level(
    subject: str | None, wanted: str | None, schema_registry: str | None, bootstrap: str
) -> None:
    """Print or set the compatibility level of SUBJECT, or the default of all subjects."""
    with using_registry(bootstrap, schema_registry) as registry:
        if wanted is not None:
            registry.set_level(subject or "", None if wanted == "DEFAULT" else wanted)
        click.echo(printable(registry.level(subject or "")))


@command.command(
    epilog=examples(
        "barnabas schemas delete orders-value 3",
        "barnabas schemas delete orders-value --permanent",
    )
)
@click.argument("subject", type=non_empty)
@click.argument("version", required=False)
@click.option(
    "--permanent",
    is_flag=True,
    help="Delete permanently. Records written with the schema become unreadable.",
)
@click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="Don't ask for confirmation. Without a terminal, there is never a prompt.",
)
@_registry_options
def delete(
    subject: str,
    version: str | None,
    permanent: bool,
    yes: bool,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Delete VERSION of SUBJECT, or all its versions.

    Without --permanent this is a soft delete: consumers can still look up the schemas by id.
    """
    with using_registry(bootstrap, schema_registry) as registry:
        wanted = None if version is None else _number(version)
        found = registry.stored(subject, wanted, deleted=permanent and version != "latest")
        number, live = None if version is None else found.version, registry.numbers(subject)
        numbers = [number] if number else registry.numbers(subject, deleted=permanent)
        what = printable(f"{counted(len(numbers), 'version')} of {found.subject}")
        what = printable(f"version {number} of {found.subject}") if number else what
        if not yes and sys.stdin is not None and sys.stdin.isatty():
            loss = " for good? Records written with them become unreadable." if permanent else "?"
            click.confirm(f"Delete {what}{loss}", abort=True, err=True)
        if set(numbers) & set(live):
            registry.delete(subject, number)
        if permanent:
            registry.delete(subject, number, permanent=True)
    click.echo(f"Deleted {what}{' permanently' if permanent else '. Ids still resolve'}.")


@command.command(
    epilog=examples(
        "barnabas schemas export --file schemas.json",
        "barnabas schemas export orders-value > orders.json",
    )
)
@click.argument("subjects", nargs=-1, type=non_empty, metavar="[SUBJECT]...")
@click.option("--file", type=click.Path(dir_okay=False, path_type=Path), help="Default: stdout.")
@_registry_options
def export(
    subjects: tuple[str, ...], file: Path | None, schema_registry: str | None, bootstrap: str
) -> None:
    """Export subjects as JSON, for `barnabas schemas import`.

    Without SUBJECT, all subjects are exported. Otherwise the export has the named subjects and
    those that they refer to.
    """
    with using_registry(bootstrap, schema_registry) as registry:
        found = transfer.export(registry, subjects)
    text = json.dumps(msgspec.to_builtins(found), indent=2)
    if file is None:
        click.echo(text)
    else:
        partial = file.with_name(f"{file.name}.partial")
        try:
            partial.write_text(f"{text}\n", "ascii")
            partial.replace(file)
        except OSError as error:
            raise Failure(f"Cannot write {file}: {error.strerror}.") from None
    names = {each.subject for each in found.versions}
    note(f"Exported {counted(len(found.versions), 'version')} of {counted(len(names), 'subject')}.")


@command.command(
    "import",
    epilog=examples("barnabas schemas import schemas.json --schema-registry http://new:8081"),
)
@click.argument("file")
@click.option("--dry-run", is_flag=True, help="Only look for conflicts.")
@_registry_options
def import_(file: str, dry_run: bool, schema_registry: str | None, bootstrap: str) -> None:
    """Import an export (- is stdin), keeping its ids, versions, references and levels.

    If the registry already uses one of the ids or versions for a different schema, nothing is
    changed. If an import is interrupted, run it again.
    """
    given = transfer.parse_export(file, read_input(file))
    with using_registry(bootstrap, schema_registry) as registry:
        done = transfer.restore(registry, given, dry_run=dry_run)
    verb = "Would import" if dry_run else "Imported"
    click.echo(f"{verb} {counted(done.added, 'version')}; the registry had {done.present} already.")
