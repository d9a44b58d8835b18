"""Lets the old and the new version of a program run side by side until `--retire`. It does no I/O.

A login keeps the rights that have left the file. And a user has only one password, on Apache Kafka
too, so a new password is another user with the same rights: `shop.api~2` follows `shop.api`. No
number is used twice. So deleting a user with its ACLs also stops the connections that are open.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from barnabas.client.admin.acls import AclBinding
from barnabas.operations.apply.claims import Thing, overlap, resource_of
from barnabas.operations.apply.spec import Entity
from barnabas.security.acls import Permission
from barnabas.security.operations import Operation


def users_of(login: str, names: Iterable[str]) -> list[str]:
    """Those of `names` that stand for this login, the oldest first."""
    form = re.compile(re.escape(login) + r"(~[1-9][0-9]{0,8})?")
    return sorted(filter(form.fullmatch, names), key=lambda name: (len(name), name))


def next_user(login: str, latest: str) -> str:
    """The user that follows `latest`."""
    return f"{login}~{int(latest[len(login) + 1 :] or 1) + 1}"


def given_to(user: str, acls: Iterable[AclBinding]) -> set[AclBinding]:
    """The same ACLs for another user."""
    return {replace(each, principal=f"User:{user}") for each in acls}


def with_old_rights(
    wanted: set[AclBinding], has: set[AclBinding], topics: Collection[Thing]
) -> set[AclBinding]:
    """Return the ACLs with which both versions work. `topics` were the application's before.

    An old denial stays unless it is in the new version's way, because it may limit an old right. A
    new denial waits if the old version may need that topic: it is the application's, or is under a
    former prefix of Streams.
    """

    def touches(denial: AclBinding, acls: set[AclBinding]) -> bool:
        allowed = (resource_of(each) for each in acls if each.permission is Permission.ALLOW)
        return any(overlap(resource_of(denial), each) for each in allowed)

    denials = {each for each in wanted ^ has if each.permission is Permission.DENY}
    lifted = {each for each in denials & has if touches(each, wanted)}
    of_streams = {
        each for each in has - wanted if each.operation is Operation.DELETE and each.name != "*"
    }
    waiting = {
        each
        for each in denials - has
        if touches(each, has if resource_of(each) in topics else of_streams)
    }
    return (wanted | has) - lifted - waiting


def quotas_for(
    user: str, login: str, quotas: Mapping[Entity, Mapping[str, float | None]]
) -> dict[Entity, dict[str, float | None]]:
    """The quotas that are set for a login's name, for another of its users."""
    own = ("user", login)
    return {e - {own} | {("user", user)}: dict(v) for e, v in quotas.items() if own in e}
