"""`barnabas acls`: list, add and remove ACLs."""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict
from enum import IntEnum
from typing import Any, TypeVar

import click

from barnabas.admin import (
    AclBinding,
    AclBindingFilter,
    AclResourceType,
    Operation,
    PatternType,
    Permission,
)
from barnabas.cli.common.options import bootstrap_option, examples, non_empty, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin
from barnabas.client.admin.acl_mistakes import likely_mistake, never_matches
from barnabas.client.admin.api import Admin
from barnabas.operations.acl_names import (
    OPERATIONS,
    ROLES,
    operation_name,
    operations_on,
    principal_of,
)
from barnabas.operations.exits import Exit, Failure
from barnabas.security.acls import CLUSTER_NAME
from barnabas.wording import counted

Command = TypeVar("Command", bound=Callable[..., Any])


def _operation(text: str) -> str:
    try:
        return operation_name(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def acl_options(command: Command) -> Command:
    """Add the options that describe ACLs, which `list`, `add` and `remove` share."""
    many: dict[str, Any] = {"multiple": True, "metavar": "NAME", "type": non_empty}
    for option in reversed(
        (
            click.option(
                "--user",
                "--principal",
                "users",
                **many,
                help="alice, User:alice, or '*'. Repeatable.",
            ),
            click.option("--topic", **many, help="A topic, or '*' for all. Repeatable."),
            click.option("--group", **many, help="A consumer group. Repeatable."),
            click.option("--transactional-id", **many, help="A transactional id. Repeatable."),
            click.option("--cluster", is_flag=True, help="The cluster itself."),
            click.option("--prefix", is_flag=True, help="Treat the resource names as prefixes."),
            click.option(
                "--operation",
                "operations",
                multiple=True,
                metavar="NAME",
                type=_operation,
                help=f"Repeatable: {', '.join(OPERATIONS)}.",
            ),
            click.option("--producer", is_flag=True, help="The operations that a producer needs."),
            click.option("--consumer", is_flag=True, help="The operations that a consumer needs."),
            click.option("--deny", is_flag=True, help="Deny instead of allow. A deny always wins."),
            click.option(
                "--host", metavar="ADDRESS", help="The client's IP address or CIDR range."
            ),
            bootstrap_option,
        )
    ):
        command = option(command)
    return command


def _resources(options: Mapping[str, Any]) -> list[tuple[AclResourceType, str]]:
    named = [
        (kind, name)
        for kind in (AclResourceType.TOPIC, AclResourceType.GROUP, AclResourceType.TRANSACTIONAL_ID)
        for name in options[kind.name.lower()]
    ]
    return named + ([(AclResourceType.CLUSTER, CLUSTER_NAME)] if options["cluster"] else [])


def _operations(options: Mapping[str, Any], kind: AclResourceType) -> list[Operation]:
    return operations_on(kind, options["operations"], [role for role in ROLES if options[role]])


def _principals(options: Mapping[str, Any]) -> list[str]:
    return [principal_of(name) for name in options["users"]]


def _pattern(options: Mapping[str, Any], kind: AclResourceType) -> PatternType:
    prefixed = options["prefix"] and kind != AclResourceType.CLUSTER
    return PatternType.PREFIXED if prefixed else PatternType.LITERAL


def _filters(options: Mapping[str, Any], *, listing: bool) -> Iterator[AclBindingFilter]:
    """Yield the ACL filters that the options describe.

    For a listing, a resource name matches every ACL that applies to it, including wildcard and
    prefixed ones. For a removal, it matches only ACLs with exactly that name and pattern type.
    """
    if (options["producer"] or options["consumer"]) and not _resources(options):
        raise Failure("--producer and --consumer need --topic or --group.", Exit.USAGE)
    permission = Permission.DENY if options["deny"] else Permission.ANY
    if not listing and not options["deny"]:
        permission = Permission.ALLOW  # removing a deny by accident would grant access
    resources: Sequence[tuple[AclResourceType, str | None]] = _resources(options)
    principals: Sequence[str | None] = _principals(options)
    for kind, name in resources or [(AclResourceType.ANY, None)]:
        pattern = _pattern(options, kind)
        if not options["prefix"] and (listing or name is None):
            pattern = PatternType.MATCH
        for principal in principals or [None]:
            for operation in _operations(options, kind) or [Operation.ANY]:
                yield AclBindingFilter(
                    kind, name, principal, operation, permission, pattern, options["host"]
                )


def _check_new(acls: Sequence[AclBinding]) -> None:
    """Refuse an ACL that could never match a request, and warn about likely mistakes.

    A deny that never matches would protect nothing.
    """
    for problem in filter(None, map(never_matches, acls)):
        raise Failure(problem, Exit.USAGE)
    for principal in dict.fromkeys(acl.principal for acl in acls):
        kind = principal.partition(":")[0]
        if kind != "User":
            note(f"warning: {kind} is taken for a type of principal; a user is User:{principal}")
    for warning in dict.fromkeys(filter(None, map(likely_mistake, acls))):
        note(f"warning: {warning}")


def _show(acls: Sequence[AclBinding], output: str = "table") -> None:
    rows = [
        {
            key: value.name.lower().replace("_", "-") if isinstance(value, IntEnum) else value
            for key, value in asdict(acl).items()
        }
        for acl in acls
    ]
    if output != "table":
        emit(rows, output)
        return
    keys = ("principal", "permission", "operation", "resource_type", "name", "pattern_type", "host")
    table(
        [key.partition("_")[0].upper() for key in keys],
        [[row[key] for key in keys] for row in rows],
    )


def _matching(bootstrap: str, filters: Sequence[AclBindingFilter]) -> list[AclBinding]:
    async def work(admin: Admin) -> list[AclBinding]:
        return sorted({acl for each in filters for acl in await admin.describe_acls(each)})

    return with_admin(bootstrap, work)


@click.group("acls")
def command() -> None:
    """Manage ACLs, which decide who may do what.

    ACLs apply only if the node has an authorizer (`barnabas start --secure` sets one). Then only
    super users, and users whom an ACL allows, may act.
    """


@command.command(
    "list",
    epilog=examples(
        "barnabas acls list",
        "barnabas acls list --user alice",
        "barnabas acls list --topic orders -o json",
    ),
)
@acl_options
@output_option
def list_(bootstrap: str, output: str, **options: Any) -> None:
    """List ACLs. Options narrow the list to the ACLs that apply to a resource or name a user."""
    _show(_matching(bootstrap, list(_filters(options, listing=True))), output)


@command.command(
    epilog=examples(
        "barnabas acls add --user alice --producer --topic orders",
        "barnabas acls add --user bob --consumer --topic shop. --group shop. --prefix",
        "barnabas acls add --user '*' --deny --operation delete --topic '*'",
    )
)
@acl_options
def add(bootstrap: str, **options: Any) -> None:
    """Allow, or deny, operations on resources."""
    permission = Permission.DENY if options["deny"] else Permission.ALLOW
    if not options["users"] or not _resources(options):
        raise Failure(
            "Give --user, and --topic, --group, --transactional-id or --cluster.", Exit.USAGE
        )
    if options["consumer"] and not options["group"]:
        note("A consumer in a group also needs --group NAME.")
    acls = []
    for kind, name in _resources(options):
        if not _operations(options, kind):
            raise Failure(
                f"Which operations on {kind.name.lower()} {name}?",
                Exit.USAGE,
                "Give --operation, --producer or --consumer.",
            )
        acls += [
            AclBinding(
                kind,
                name,
                principal,
                operation,
                permission,
                _pattern(options, kind),
                options["host"] or "*",
            )
            for principal in _principals(options)
            for operation in _operations(options, kind)
        ]
    _check_new(acls)
    with_admin(bootstrap, lambda admin: admin.create_acls(acls))
    _show(sorted(acls))


@command.command(
    epilog=examples(
        "barnabas acls remove --user alice --topic orders --operation write",
        "barnabas acls remove --user alice --yes   # all her allow ACLs",
        "barnabas acls remove --user '*' --deny --topic '*'",
    )
)
@acl_options
@click.option("--yes", "-y", is_flag=True, help="Don't ask for confirmation.")
def remove(bootstrap: str, yes: bool, **options: Any) -> None:
    """Remove the ACLs that match the options.

    Only allow ACLs are removed, or with --deny only deny ACLs. The command shows them first, and
    asks for confirmation.
    """
    if not options["users"] and not _resources(options):
        raise Failure("Give --user or a resource, such as --topic.", Exit.USAGE)
    doomed = _matching(bootstrap, list(_filters(options, listing=False)))
    if not doomed:
        raise Failure(
            "No ACL matches.", Exit.NOT_FOUND, "Prefixes need --prefix, and denies --deny."
        )
    _show(doomed)
    if not yes and not (sys.stdin.isatty() and click.confirm("Remove these?", err=True)):
        raise Failure("Nothing was removed.", Exit.USAGE, "Confirm, or give --yes.")
    exact = [AclBindingFilter(**asdict(acl)) for acl in doomed]
    note(
        f"removed {counted(len(with_admin(bootstrap, lambda admin: admin.delete_acls(exact))), 'ACL')}"
    )
