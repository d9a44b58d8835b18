"""The script `kafka-acls`."""

import sys
from collections.abc import Iterable
from dataclasses import asdict
from itertools import product
from typing import Final, NamedTuple

from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Finished, Flags
from barnabas.cli.scripts.output import error_text, say, warn
from barnabas.client.admin.acl_mistakes import likely_mistake, never_matches, operations_of
from barnabas.client.admin.acls import AclBinding, AclBindingFilter
from barnabas.client.admin.api import Admin
from barnabas.operations.acl_names import operations_on
from barnabas.operations.exits import Failure
from barnabas.security.acls import CLUSTER_NAME, PatternType, Permission
from barnabas.security.operations import Operation, ResourceType

_RESOURCES: Final = {
    "topic": ResourceType.TOPIC,
    "group": ResourceType.GROUP,
    "transactional-id": ResourceType.TRANSACTIONAL_ID,
    "delegation-token": ResourceType.DELEGATION_TOKEN,
    "user-principal": ResourceType.USER,
}
_FLAGS: Final = f"""{CONNECTION} add remove list force cluster producer consumer idempotent
    operation=NAME resource-pattern-type=TYPE principal=TYPE:NAME allow-principal=TYPE:NAME
    deny-principal=TYPE:NAME allow-host=IP deny-host=IP {"=NAME ".join(_RESOURCES)}=NAME"""


class _Pattern(NamedTuple):
    kind: ResourceType
    name: str
    match: PatternType

    def __str__(self) -> str:
        kind, name, match = self.kind.name, self.name, self.match.name
        return f"ResourcePattern(resourceType={kind}, name={name}, patternType={match})"

    def filter(self) -> AclBindingFilter:
        return AclBindingFilter(self.kind, self.name, pattern_type=self.match)


def main(arguments: list[str]) -> int:
    """Run the script."""
    # Tutorials write `--cluster kafka-cluster`. Java ignores the name.
    pairs = zip(["", *arguments], arguments, strict=False)
    words = [word for before, word in pairs if (before, word) != ("--cluster", CLUSTER_NAME)]
    flags = Flags("List, add and remove ACLs.", _FLAGS, words)
    action, where = flags.action("list add remove", "--list, --add, --remove."), target(flags)
    patterns = _patterns(flags)
    _check(flags, patterns)
    try:
        acls = {pattern: _acls(flags, pattern) for pattern in patterns}
        if action == "list":
            with_admin(where, lambda admin: _list(admin, patterns, _principals(flags, "principal")))
        elif action == "add":
            with_admin(where, lambda admin: _add(admin, acls))
        else:
            filters = [each for p in patterns for each in _removals(flags, p, acls[p])]
            with_admin(where, lambda admin: admin.delete_acls(filters))
    except Finished:
        raise
    except Exception as error:
        say(f"Error while executing ACL command: {error_text(error)}")
        return 1
    return 0


def _patterns(flags: Flags) -> list[_Pattern]:
    typed = (flags.get("resource-pattern-type") or "literal").upper()
    if typed not in ("LITERAL", "PREFIXED", *(() if "add" in flags else ("ANY", "MATCH"))):
        flags.refuse(f"A '--resource-pattern-type' value of '{typed}' is not valid here.")
    given = flags.in_order(" ".join(_RESOURCES))
    found = {_Pattern(_RESOURCES[flag], name.strip(), PatternType[typed]) for flag, name in given}
    if flags.among("cluster idempotent"):
        found.add(_Pattern(ResourceType.CLUSTER, CLUSTER_NAME, PatternType.LITERAL))
    return sorted(found)


def _check(flags: Flags, patterns: list[_Pattern]) -> None:
    flags.exclude("list", "producer consumer allow-host allow-principal deny-host deny-principal")
    flags.exclude("principal", "add remove")
    for role in flags.among("producer consumer"):
        flags.exclude(role, "operation deny-principal deny-host")
        flags.require("topic")
    if "consumer" in flags:
        flags.require("group")
    if "producer" not in flags:
        flags.exclude("consumer", "cluster transactional-id")
    if "idempotent" in flags:
        flags.require("producer")
    if not patterns and "list" not in flags:
        flags.refuse("You must provide at least one resource, such as --topic or --cluster.")
    if "add" in flags and not flags.among("allow-principal deny-principal"):
        flags.refuse("You must specify one of: --allow-principal, --deny-principal.")


def _principals(flags: Flags, flag: str) -> list[str]:
    names = sorted({each.strip() for each in flags.all(flag)})
    for name in names:
        if ":" not in name:
            raise Failure(f"expected a string in format principalType:principalName but got {name}")
    return names


def _operations(flags: Flags, kind: ResourceType) -> list[Operation]:
    if kind is ResourceType.CLUSTER and "idempotent" in flags:
        return [Operation.IDEMPOTENT_WRITE]
    if roles := flags.among("producer consumer"):
        return operations_on(kind, (), roles)
    valid = {name.replace("_", ""): Operation[name.upper()] for name in operations_of(kind)}
    typed = [each.strip().lower().replace("_", "") for each in flags.all("operation") or ["all"]]
    if not valid.keys() >= {*typed}:
        names = ", ".join(each.name for each in valid.values())
        flags.refuse(f"ResourceType {kind.name} only supports operations [{names}]")
    return [valid[each] for each in typed]


def _acls(flags: Flags, on: _Pattern) -> set[AclBinding]:
    return {
        AclBinding(
            on.kind, on.name, user, operation, Permission[side.upper()], on.match, ip.strip()
        )
        for side in ("allow", "deny")
        for user, operation, ip in product(
            _principals(flags, f"{side}-principal"),
            _operations(flags, on.kind),
            flags.all(f"{side}-host") or ["*"],
        )
    }


def _entries(acls: Iterable[AclBinding]) -> str:
    return "".join(
        f"\t(principal={acl.principal}, host={acl.host}, operation={acl.operation.name}, "
        f"permissionType={acl.permission.name})\n"
        for acl in sorted(acls)
    )


async def _list(admin: Admin, patterns: list[_Pattern], principals: list[str]) -> None:
    found: dict[_Pattern, set[AclBinding]] = {}
    for wanted in [each.filter() for each in patterns] or [AclBindingFilter()]:
        for acl in await admin.describe_acls(wanted):
            found.setdefault(_Pattern(acl.resource_type, acl.name, acl.pattern_type), set()).add(
                acl
            )
    for principal in principals or [""]:
        if principal:
            say(f"ACLs for principal `{principal}`")
        for pattern, acls in found.items():
            if text := _entries(acl for acl in acls if principal in ("", acl.principal)):
                say(f"Current ACLs for resource `{pattern}`:\n{text}")


async def _add(admin: Admin, wanted: dict[_Pattern, set[AclBinding]]) -> None:
    for pattern, acls in wanted.items():
        for doubt in {never_matches(acl) or likely_mistake(acl) for acl in acls} - {None}:
            warn(f"WARN {doubt}")
        existing = set(await admin.describe_acls(pattern.filter()))
        for acl in sorted(acls & existing):
            say(f"Acl (pattern={pattern}, entry={_entries([acl]).strip()}) already exists.")
        if new := acls - existing:
            say(f"Adding ACLs for resource `{pattern}`: \n {_entries(new)}")
            await admin.create_acls(new)


def _removals(flags: Flags, pattern: _Pattern, acls: set[AclBinding]) -> list[AclBindingFilter]:
    if not _operations(flags, pattern.kind):  # the role does not concern this resource
        return []
    if "force" not in flags:
        if not (sys.stdin and sys.stdin.isatty()):
            raise Failure("There is no terminal to ask for a confirmation. Add --force.")
        what = f"remove ACLs: \n {_entries(acls)} from" if acls else "delete all ACLs for"
        say(f"Are you sure you want to {what} resource filter `{pattern}`? (y/n)")
        if sys.stdin.readline().strip().lower() != "y":
            return []
    return [AclBindingFilter(**asdict(acl)) for acl in acls] or [pattern.filter()]
