"""DescribeUserScramCredentials (key 50), version 0; broker and controller listeners (KIP-554).

Returns each user's mechanisms and iteration counts. Salts and keys are returned only to a super
user that sends the tagged field `LOGINS`, as a backup does. `barnabas apply` sends `NEEDED_USERS`.

Top-level errors: CLUSTER_AUTHORIZATION_FAILED, and UNKNOWN_SERVER_ERROR on a controller listener.
Kafka's controllers also advertise this API without serving it. Errors for each user:
RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE.
"""

import posixpath
from typing import TYPE_CHECKING

import msgspec

from barnabas.security.logins import LOGINS, NEEDED_USERS, SECURE_FILES, Logins, ScramUser
from barnabas.security.operations import Operation
from barnabas.server.authorization.principal import ANONYMOUS
from barnabas.server.config.listener_security import super_users
from barnabas.server.config.needed_users import needed_users
from barnabas.server.log.checkpoints import read_file
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequest,
)
from barnabas.wire.messages.describe_user_scram_credentials_response import (
    CredentialInfo,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)
from barnabas.wire.private_tags import encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

log = get_logger("barnabas.server")


async def handle(
    broker: Broker, request: Request, message: DescribeUserScramCredentialsRequest
) -> DescribeUserScramCredentialsResponse:
    """Describe the credentials of the named users, or of all users if none is named."""
    if find_tag(message.unknown_tags, LOGINS) is not None and not request.connection.on_controller:
        return await _logins(broker, request)
    if not broker.allowed.cluster(request, Operation.DESCRIBE):
        return _refused(message, ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Authorization failed.")
    if request.connection.on_controller:
        return _refused(message, ErrorCode.UNKNOWN_SERVER_ERROR, None)
    if find_tag(message.unknown_tags, NEEDED_USERS) is not None:
        response = DescribeUserScramCredentialsResponse()
        if broker.allowed.cluster(request, Operation.ALTER):
            payload = msgspec.json.encode(needed_users(broker.config))
            response.unknown_tags = encode_tag(NEEDED_USERS, payload)
        return response
    known: dict[str, list[CredentialInfo]] = {}
    async for (mechanism, user), credential in broker.slices.each(
        sorted(broker.image.scram.credentials.items())
    ):
        known.setdefault(user, []).append(CredentialInfo(mechanism, credential.iterations))
    slices = broker.slices
    asked = [user.name for user in message.users or ()] or list(known)
    again = await slices.repeated(asked)
    return DescribeUserScramCredentialsResponse(
        results=await slices.map(
            lambda user: _result(user, known.get(user), twice=user in again),
            await slices.distinct(asked),
        )
    )


async def _logins(broker: Broker, request: Request) -> DescribeUserScramCredentialsResponse:
    """Return all SCRAM credentials, with salts and keys, and the security files, for a backup.

    The security files are the CA and the settings that `barnabas start --secure` created. Only a
    super user that has logged in as itself gets any of this. No ACL grants this right, and a
    delegation token does not pass it on. ANONYMOUS is refused too, because it is often made a super
    user only so that nodes can talk over a PLAINTEXT listener.
    """
    principal, response = request.principal, DescribeUserScramCredentialsResponse()
    own_login = principal != ANONYMOUS and not principal.token_authenticated
    if not own_login or str(principal) not in super_users(broker.config):
        log.warning("refused the logins to %r from %s", str(principal), request.client_host)
        response.error_code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        response.error_message = (
            "Only a user in super.users may read the logins, with its own login and not a token."
        )
        return response
    try:
        files = await broker.context.ports.executor.run(lambda: _secure_files(broker))
    except (OSError, ValueError) as error:
        response.error_code = ErrorCode.KAFKA_STORAGE_ERROR
        response.error_message = f"The node cannot read the files of --secure: {error}."
        return response
    users = [
        ScramUser(name, mechanism, each.salt, each.stored_key, each.server_key, each.iterations)
        async for (mechanism, name), each in broker.slices.each(
            broker.image.scram.credentials.items()
        )
    ]
    log.info("gave the logins to %s from %s", principal, request.client_host)
    response.unknown_tags = encode_tag(LOGINS, msgspec.json.encode(Logins(tuple(users), files)))
    return response


def _secure_files(broker: Broker) -> dict[str, str]:
    """Read the files that `barnabas start --secure` created, if any. This blocks on the disk.

    The folder comes from the static config, so no request can redirect the read to another folder.
    """
    folder, name = posixpath.split(broker.config.static.get("ssl.truststore.location", ""))
    disk, files = broker.context.ports.disk, {}
    if name in SECURE_FILES and disk.exists(posixpath.join(folder, SECURE_FILES[-1])):
        for name in SECURE_FILES:
            if (data := read_file(disk, posixpath.join(folder, name))) is None:
                raise ValueError(f"{name} is missing")
            files[name] = data.decode()
    return files


def _refused(
    message: DescribeUserScramCredentialsRequest, code: ErrorCode, text: str | None
) -> DescribeUserScramCredentialsResponse:
    """As in Kafka, repeat the error for each user, with an empty name."""
    results = [DescribeUserScramCredentialsResult("", code, text) for _ in message.users or ()]
    return DescribeUserScramCredentialsResponse(
        error_code=code, error_message=text, results=results
    )


def _result(
    user: str, infos: list[CredentialInfo] | None, *, twice: bool
) -> DescribeUserScramCredentialsResult:
    if twice:
        return DescribeUserScramCredentialsResult(
            user, ErrorCode.DUPLICATE_RESOURCE, f"The user {user} is in the request twice.", []
        )
    if infos is None:
        return DescribeUserScramCredentialsResult(
            user, ErrorCode.RESOURCE_NOT_FOUND, f"The user {user} has no SCRAM credentials.", []
        )
    return DescribeUserScramCredentialsResult(user, credential_infos=infos)
