"""The formats in which a node reports logins, to a super user's backup and to `barnabas apply`.

Kafka's protocol has no request for this. The logins are sent as a tagged field of
DescribeUserScramCredentials, which Apache Kafka ignores.
"""

from typing import Final, NamedTuple

import msgspec

LOGINS: Final = 16_540
"""The tag's number. Its payload is empty in the request, and `Logins` as JSON in the response."""
NEEDED_USERS: Final = 16_541
"""Like `LOGINS`, for `NeededUsers`. A response has it only for a user with Alter on the cluster."""
SECURE_FILES: Final = ("ca.key", "ca.pem", "security.properties")
"""The files that `barnabas start --secure` creates and that must be backed up.

They can't be regenerated. A folder counts as secured if it has `security.properties`.
"""


class ScramUser(NamedTuple):
    """One user's credential for one mechanism."""

    name: str
    mechanism: int
    salt: bytes
    stored_key: bytes
    server_key: bytes
    iterations: int


class Logins(msgspec.Struct, frozen=True):
    """The cluster's SCRAM credentials, and the files that `--secure` created.

    `files` maps each of `SECURE_FILES` to its text. It is empty if `--secure` is not used.
    """

    users: tuple[ScramUser, ...] = ()
    files: dict[str, str] = {}


class NeededUsers(NamedTuple):
    """The names of the users that a cluster depends on, according to its nodes' configs."""

    nodes: frozenset[str]
    """The SCRAM users that nodes log in as."""
    super_users: frozenset[str]
    services: frozenset[str]
