"""Administration of users' SCRAM credentials (KIP-554)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from functools import partial

from barnabas.client.admin.base import Area, check, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.progress import Failure
from barnabas.client.admin.routes import any_node, controller
from barnabas.security.scram import BY_NUMBER, MAX_ITERATIONS, MIN_ITERATIONS
from barnabas.wire.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from barnabas.wire.messages.alter_user_scram_credentials_response import (
    AlterUserScramCredentialsResponse,
)
from barnabas.wire.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequest,
    UserName,
)
from barnabas.wire.messages.describe_user_scram_credentials_response import (
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)


class ScramMechanism(IntEnum):
    """The hash function of a SCRAM credential."""

    UNKNOWN = 0
    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2

    @classmethod
    def of(cls, number: int) -> ScramMechanism:
        """The mechanism with this number; UNKNOWN for one that is newer than this client."""
        return cls(number) if number in cls.__members__.values() else cls.UNKNOWN


@dataclass(frozen=True, slots=True)
class ScramCredential:
    """The parts of a SCRAM credential that are not secret."""

    mechanism: ScramMechanism
    iterations: int


class Credentials(Area):
    """Calls that describe and change users' SCRAM credentials."""

    async def describe_user_scram_credentials(
        self, users: Iterable[str] | None = None, *, timeout_ms: int | None = None
    ) -> dict[str, tuple[ScramCredential, ...]]:
        """Return the mechanisms and iteration counts of users' credentials.

        Args:
            users: The user names. None means all users with credentials.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some users could not be described, for example with RESOURCE_NOT_FOUND. Its
                `failures` are keyed by user name.

        Example:
            credentials = await admin.describe_user_scram_credentials()
        """
        if users is not None:
            named = strings(users)
            return await self._calls().each(named, _ask, route=any_node, timeout_ms=timeout_ms)

        async def ask(attempt: Attempt) -> dict[str, tuple[ScramCredential, ...] | Failure]:
            return await _ask(attempt, None)

        found = await self._calls().one(ask, timeout_ms=timeout_ms)
        known = {user: each for user, each in found.items() if isinstance(each, tuple)}
        failures = {user: each for user, each in found.items() if not isinstance(each, tuple)}
        if failures:
            raise AdminError(failures, known)
        return known

    async def alter_user_scram_credentials(
        self,
        passwords: Mapping[str, str | None],
        mechanism: ScramMechanism = ScramMechanism.SCRAM_SHA_512,
        *,
        iterations: int = 4096,
        timeout_ms: int | None = None,
    ) -> None:
        """Set or delete users' passwords. The client hashes them before sending.

        Args:
            passwords: The new password by user name. None deletes the credential.
            mechanism: The mechanism whose credentials change.
            iterations: The iteration count of the hash.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The changes of some users failed. Its `failures` are keyed by user name.
            ValueError: A password is empty, or `iterations` is out of range.

        Example:
            await admin.alter_user_scram_credentials({"alice": "a long password"})
        """
        if mechanism not in BY_NUMBER or not MIN_ITERATIONS <= iterations <= MAX_ITERATIONS:
            raise ValueError(
                f"SCRAM takes SHA-256 or SHA-512, and {MIN_ITERATIONS} to {MAX_ITERATIONS} iterations"
            )
        if "" in passwords.values():
            raise ValueError("a password is empty")
        ports, upsertions = self._calls().cluster.ports, {}
        for user, password in passwords.items():
            if password is not None:
                salt = ports.random.bytes(32)
                salted = await ports.executor.run(
                    partial(BY_NUMBER[mechanism].salted, password, salt, iterations)
                )
                upsertions[user] = ScramCredentialUpsertion(
                    user, mechanism, iterations, salt, salted
                )

        async def ask(attempt: Attempt, users: list[str]) -> dict[str, Failure | None]:
            request = AlterUserScramCredentialsRequest(
                [
                    ScramCredentialDeletion(user, mechanism)
                    for user in users
                    if user not in upsertions
                ],
                [upsertions[user] for user in users if user in upsertions],
            )
            answer = await attempt.ask(request, AlterUserScramCredentialsResponse)
            return {
                each.user: failure(each.error_code, each.error_message) for each in answer.results
            }

        await self._calls().each(passwords, ask, route=controller, timeout_ms=timeout_ms)


async def _ask(
    attempt: Attempt, users: list[str] | None
) -> dict[str, tuple[ScramCredential, ...] | Failure]:
    names = None if users is None else [UserName(user) for user in users]
    request = DescribeUserScramCredentialsRequest(names)
    answer = await attempt.ask(request, DescribeUserScramCredentialsResponse)
    check(answer.error_code, answer.error_message)
    return {
        each.user: failure(each.error_code, each.error_message) or _credentials(each)
        for each in answer.results
    }


def _credentials(result: DescribeUserScramCredentialsResult) -> tuple[ScramCredential, ...]:
    return tuple(
        ScramCredential(ScramMechanism.of(each.mechanism), each.iterations)
        for each in result.credential_infos
    )
