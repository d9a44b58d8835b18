"""AlterUserScramCredentials (KIP-554, KIP-900)."""

from collections import Counter
from collections.abc import Container
from typing import Final

from barnabas.placement.steps import Steps
from barnabas.security.scram import BY_NUMBER, MAX_ITERATIONS, MIN_ITERATIONS
from barnabas.server.metadata.controller.decision import Decision, check_record_total
from barnabas.server.metadata.features import MV_SCRAM
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.record_types import (
    RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from barnabas.wire.messages.alter_user_scram_credentials_response import (
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
)

MAX_CREDENTIALS: Final = 50_000
#: Maximum length of a user name in characters, and of a salt in bytes.
MAX_LENGTH: Final = 256

Change = ScramCredentialDeletion | ScramCredentialUpsertion


def alter_scram_credentials(
    image: MetadataImage, request: AlterUserScramCredentialsRequest, reserved: Container[str] = ()
) -> Steps[Decision[AlterUserScramCredentialsResponse]]:
    """Set and remove credentials, with at most one change for each user. Raises `KafkaError`.

    The users in `reserved` cannot get a credential. They are built-in super users, and it would be
    a second way to log in as one.
    """
    changes: list[Change] = [*request.deletions, *request.upsertions]
    check_record_total(len(changes))
    named = Counter(change.name for change in changes)
    free = MAX_CREDENTIALS - len(image.scram.credentials)
    records: list[Message] = []
    results: dict[str, AlterUserScramCredentialsResult] = {}
    for change in changes:
        if change.name in results:
            continue
        result = results[change.name] = AlterUserScramCredentialsResult(
            change.name, error_message=None
        )
        try:
            record = _record(image, change)
            if change.name in reserved and isinstance(change, ScramCredentialUpsertion):
                raise KafkaError(
                    ErrorCode.UNACCEPTABLE_CREDENTIAL,
                    f"{change.name} is a built-in super user (barnabas.reserved.users). Choose "
                    "another name; to change its password, edit security.properties and restart.",
                )
            if named[change.name] > 1:
                raise KafkaError(
                    ErrorCode.DUPLICATE_RESOURCE, "A user may be named only once in a request."
                )
            new = (change.mechanism, change.name) not in image.scram.credentials
            if new and free <= 0:
                raise KafkaError(
                    ErrorCode.POLICY_VIOLATION,
                    f"A cluster has at most {MAX_CREDENTIALS} credentials.",
                )
            free -= new
            records.append(record)
        except KafkaError as error:
            result.error_code, result.error_message = error.code, error.message
        yield
    return Decision(records, AlterUserScramCredentialsResponse(results=list(results.values())))


def _record(image: MetadataImage, change: Change) -> Message:
    if (image.features.metadata_version or 0) < MV_SCRAM:
        raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, "SCRAM needs metadata.version 3.5-IV2.")
    too_long = len(change.name) > MAX_LENGTH and isinstance(change, ScramCredentialUpsertion)
    if not change.name or too_long:
        raise KafkaError(
            ErrorCode.UNACCEPTABLE_CREDENTIAL, f"A user name has 1 to {MAX_LENGTH} characters."
        )
    mechanism = BY_NUMBER.get(change.mechanism)
    if mechanism is None:
        raise KafkaError(ErrorCode.UNSUPPORTED_SASL_MECHANISM, "The SCRAM mechanism is unknown.")
    if isinstance(change, ScramCredentialDeletion):
        if (change.mechanism, change.name) not in image.scram.credentials:
            raise KafkaError(
                ErrorCode.RESOURCE_NOT_FOUND, f"The user has no {mechanism.name} credential."
            )
        return RemoveUserScramCredentialRecord(change.name, change.mechanism)
    if not MIN_ITERATIONS <= change.iterations <= MAX_ITERATIONS:
        raise KafkaError(
            ErrorCode.UNACCEPTABLE_CREDENTIAL,
            f"Iterations must be {MIN_ITERATIONS} to {MAX_ITERATIONS}.",
        )
    if len(change.salt) > MAX_LENGTH:
        raise KafkaError(
            ErrorCode.UNACCEPTABLE_CREDENTIAL, f"A salt has at most {MAX_LENGTH} bytes."
        )
    credential = mechanism.credential(
        bytes(change.salted_password), bytes(change.salt), change.iterations
    )
    return UserScramCredentialRecord(change.name, change.mechanism, **credential._asdict())
