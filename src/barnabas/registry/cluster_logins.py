"""Lets the cluster's SASL users log in to the registry, with the rights that its ACLs give them."""

from collections.abc import Mapping

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.errors import is_denial
from barnabas.registry.logins import Right
from barnabas.web.logins import PasswordCheck


class ClusterLogins:
    """The registry's logins. Every user may read, and a user with Write on `topic` may change."""

    def __init__(self, admin: Mapping[str, object], topic: str) -> None:
        self._passwords = PasswordCheck(admin, lambda client, _: right_on_topic(client, topic))

    async def right(self, authorization: str) -> Right | None:
        """Return the user's right, or None if the login is wrong. Raises `AccessError`."""
        return await self._passwords.check(authorization)


async def right_on_topic(admin: Admin, topic: str) -> Right:
    """Return what the user of `admin` may do in a registry that is stored in `topic`."""
    try:
        found = await admin.describe_topics([topic], include_authorized_operations=True)
    except AdminError as error:
        cause = error.failures[topic]
        if is_denial(cause):
            return Right.READ
        raise cause from None
    allowed = {each.name for each in found[topic].operations or ()}
    return Right.WRITE if "WRITE" in allowed else Right.READ
