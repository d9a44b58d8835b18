"""The secrets in a backup. They are stored only encrypted: AES-256-GCM, with a key from scrypt."""

from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from barnabas.backup.manifest import BackupError, Manifest, Sealed
from barnabas.client.cluster import Cluster
from barnabas.security.logins import LOGINS, Logins
from barnabas.wire.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequest,
)
from barnabas.wire.messages.describe_user_scram_credentials_response import (
    DescribeUserScramCredentialsResponse,
)
from barnabas.wire.private_tags import encode_tag, find_tag

_WITHOUT_KEY_HINT: Final = "With --without-logins a backup takes everything else."


async def sealed_logins(cluster: Cluster, key: bytes) -> Sealed:
    """Fetch the cluster's logins and encrypt them. Raises `BackupError` and the client's errors."""
    request = DescribeUserScramCredentialsRequest()
    request.unknown_tags = encode_tag(LOGINS)
    response = await cluster.retrying(
        lambda: cluster.ask(request, DescribeUserScramCredentialsResponse)
    )
    if response.error_code:
        raise BackupError(f"Cannot take the logins: {response.error_message} {_WITHOUT_KEY_HINT}")
    if (logins := find_tag(response.unknown_tags, LOGINS)) is None:
        raise BackupError(
            f"Apache Kafka and older releases do not give out logins. {_WITHOUT_KEY_HINT}"
        )
    return seal(cluster, key, logins)


def seal(cluster: Cluster, key: bytes, text: bytes) -> Sealed:
    """Encrypt `text` for a backup of this cluster."""
    salt, nonce = cluster.ports.random.bytes(16), cluster.ports.random.bytes(12)
    owner = (cluster.metadata.cluster_id or "").encode()
    return Sealed(salt, nonce, _cipher(key, salt).encrypt(nonce, text, owner))


def opened_logins(manifest: Manifest, key: bytes) -> Logins:
    """Decrypt the logins of a backup. Raises `BackupError` if it has no secrets, or another key."""
    if manifest.secrets is None and manifest.sealed_topics is not None:
        return Logins()
    return opened(manifest, manifest.secrets, key, Logins)


def opened[T](manifest: Manifest, sealed: Sealed | None, key: bytes, kind: type[T]) -> T:
    """Decrypt a part of a backup. Raises `BackupError` if it is missing, or the key is wrong."""
    if sealed is None:
        raise BackupError(f"Backup {manifest.number} has no secrets. Leave out --secrets-key-file.")
    try:
        cipher = _cipher(key, sealed.salt)
        text = cipher.decrypt(sealed.nonce, sealed.ciphertext, manifest.cluster_id.encode())
        return msgspec.json.decode(text, type=kind)
    except InvalidTag, ValueError:
        raise BackupError(
            f"Backup {manifest.number} was taken with another key. If that key is lost, give "
            "--without-secrets in place of --secrets-key-file."
        ) from None


def has_other_key(manifest: Manifest, key: bytes) -> bool:
    """Whether a backup has secrets that `key` cannot decrypt."""
    sealed = manifest.secrets or manifest.sealed_topics
    try:
        opened(manifest, sealed, key, msgspec.Raw)
    except BackupError:
        return sealed is not None
    return False


def _cipher(key: bytes, salt: bytes) -> AESGCM:
    return AESGCM(Scrypt(salt, length=32, n=1 << 15, r=8, p=1).derive(key))
