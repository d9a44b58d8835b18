"""Lets the cluster's SASL users log in to the registry, so that both share users and ACLs."""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections.abc import Mapping
from typing import Final

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.errors import AuthenticationFailed, is_denial
from barnabas.host.clock import monotonic_ms
from barnabas.registry.errors import CannotStart, Code, RegistryError
from barnabas.registry.logins import Right
from barnabas.registry.topic_store import CLIENT_ERRORS
from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import quote
from barnabas.security.settings import client_security

REMEMBERED_MS: Final = 30_000
_MAX_REMEMBERED: Final = 10_000
_MAX_CONCURRENT: Final = 8
_MODULES: Final = {
    "SCRAM-SHA-512": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "SCRAM-SHA-256": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
}


class ClusterLogins:
    """Checks a user's password by logging in to the cluster as that user.

    Every user may read the registry. A user with the Write permission on the registry's topic may
    also change it. A successful login is cached for `REMEMBERED_MS`.
    """

    def __init__(self, admin: Mapping[str, object], topic: str) -> None:
        """`admin` has the settings of the registry's admin client.

        Raises `CannotStart` if those settings don't use SASL.
        """
        try:
            own = client_security(admin).sasl
        except SecurityConfigError as error:
            raise CannotStart(str(error)) from None
        if own is None:
            raise CannotStart(
                "--cluster-logins needs a cluster that checks passwords: set security.protocol to "
                "SASL_SSL in --command-config."
            )
        self._settings = {k: v for k, v in admin.items() if not k.startswith("sasl.")}
        self._topic = topic
        self._mechanisms = {own.username: own.mechanism}
        """The SASL mechanism that last worked for each user. Failed logins add no entries."""
        self._known: dict[bytes, tuple[Right, int]] = {}
        self._attempts = asyncio.Semaphore(_MAX_CONCURRENT)

    async def right(self, authorization: str) -> Right | None:
        """Return the user's right, or None if the login is wrong. Raises `RegistryError`."""
        digest = hashlib.sha256(authorization.encode()).digest()
        right, until_ms = self._known.get(digest, (None, 0))
        if right is not None and monotonic_ms() < until_ms:
            return right
        scheme, _, encoded = authorization.strip().partition(" ")
        try:
            login = base64.b64decode(encoded.strip(), validate=True).decode()
        except ValueError:
            return None
        user, _, password = login.partition(":")
        if scheme.lower() != "basic" or not (user and password and login.isprintable()):
            return None
        async with self._attempts:
            right = await self._log_in(user, password)
        if len(self._known) >= _MAX_REMEMBERED:
            self._known.clear()
        if right is not None:
            self._known[digest] = (right, monotonic_ms() + REMEMBERED_MS)
        return right

    async def _log_in(self, user: str, password: str) -> Right | None:
        """Try each SASL mechanism, and return the user's right, or None if all of them fail.

        The mechanism that last worked for the user is tried first, because the cluster logs and
        counts each failure.
        """
        likely = self._mechanisms.get(user)
        for mechanism, module in sorted(_MODULES.items(), key=lambda each: each[0] != likely):
            jaas = f"{module} required username={quote(user)} password={quote(password)};"
            login = {"sasl.mechanism": mechanism, "sasl.jaas.config": jaas}
            try:
                async with Admin({**self._settings, **login}) as admin:
                    right = await self._right_on_topic(admin)
            except AuthenticationFailed:
                continue
            except CLIENT_ERRORS as error:
                text = f"The cluster can't check the login: {error}"
                raise RegistryError(Code.STORE, text) from error
            self._mechanisms[user] = mechanism
            return right
        return None

    async def _right_on_topic(self, admin: Admin) -> Right:
        try:
            found = await admin.describe_topics([self._topic], include_authorized_operations=True)
        except AdminError as error:
            cause = error.failures[self._topic]
            if is_denial(cause):
                return Right.READ
            raise cause from None
        allowed = {each.name for each in found[self._topic].operations or ()}
        return Right.WRITE if "WRITE" in allowed else Right.READ
