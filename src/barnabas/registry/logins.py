"""Logins and their rights to read or change the registry."""

from collections.abc import Mapping
from enum import Enum
from typing import Protocol

from barnabas.security.basic_auth import basic_user


class Right(Enum):
    """What a login may do. Each right includes those before it."""

    READ = "read"
    WRITE = "write"


class Logins(Protocol):
    """Checks the Authorization header of a request."""

    async def right(self, authorization: str) -> Right | None:
        """Return the user's right, or None if the login is wrong. Raises `AccessError`."""


class NoLogins:
    """Lets every request read and write, whichever host name it is addressed to."""

    async def right(self, authorization: str) -> Right | None:  # noqa: ARG002
        """Return WRITE."""
        return Right.WRITE


class FixedLogins:
    """Checks logins against fixed user names and passwords that are given at startup."""

    def __init__(self, writers: Mapping[str, str], readers: Mapping[str, str]) -> None:
        self._writers, self._readers = writers, readers

    async def right(self, authorization: str) -> Right | None:
        """Return the user's right, or None if the login is wrong."""
        if basic_user(authorization, self._writers) is not None:
            return Right.WRITE
        return None if basic_user(authorization, self._readers) is None else Right.READ
