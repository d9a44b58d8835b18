"""Reads Java's JKS key stores and trust stores."""

import hashlib
import hmac
from dataclasses import dataclass, field
from typing import Final

from barnabas.security.errors import SecurityConfigError
from barnabas.security.principal_mapping import der_items

MAGIC: Final = bytes.fromhex("feedfeed")
_PRIVATE_KEY, _TRUSTED_CERTIFICATE = 1, 2
_SHA1_BYTES: Final = 20


@dataclass(slots=True)
class Jks:
    """The contents of a store. Certificates are DER."""

    #: Each private key, still encrypted (`decrypt_key`), with its certificate chain.
    keys: list[tuple[bytes, list[bytes]]] = field(default_factory=list, repr=False)
    trusted: list[bytes] = field(default_factory=list)


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def take(self, size: int) -> bytes:
        self._at += size
        if self._at > len(self._data):
            raise SecurityConfigError("the JKS file is cut off or damaged")
        return self._data[self._at - size : self._at]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self.take(size))

    def certificate(self, version: int) -> bytes:
        if version == 2:
            self.take(self.number(2))  # skip the certificate's type, "X.509"
        return self.take(self.number())


def read_jks(data: bytes, password: str | None) -> Jks:
    """Parse a JKS store. With a password, verify its digest. Raises `SecurityConfigError`."""
    body, digest = data[:-_SHA1_BYTES], data[-_SHA1_BYTES:]
    if password is not None:
        expected = hashlib.sha1(_encoded(password) + b"Mighty Aphrodite" + body).digest()
        if not hmac.compare_digest(digest, expected):
            raise SecurityConfigError("the store's password is wrong, or the file is damaged")
    reader, store = _Reader(body), Jks()
    if reader.take(4) != MAGIC or (version := reader.number()) not in (1, 2):
        raise SecurityConfigError("this is no JKS file")
    for _ in range(reader.number()):
        kind = reader.number()
        reader.take(reader.number(2) + 8)  # skip the alias and the date
        if kind == _PRIVATE_KEY:
            key = reader.take(reader.number())
            store.keys.append((key, [reader.certificate(version) for _ in range(reader.number())]))
        elif kind == _TRUSTED_CERTIFICATE:
            store.trusted.append(reader.certificate(version))
        else:
            raise SecurityConfigError("the JKS file has an entry of an unknown kind")
    return store


def decrypt_key(protected: bytes, password: str) -> bytes:
    """Decrypt a private key of a JKS store into PKCS#8 DER. Raises `SecurityConfigError`."""
    try:
        ((_, info, _),) = der_items(protected)
        _, (_, data, _) = der_items(info)
    except ValueError:
        raise SecurityConfigError("a key in the JKS file is damaged") from None
    block, encrypted, check = (
        data[:_SHA1_BYTES],
        data[_SHA1_BYTES:-_SHA1_BYTES],
        data[-_SHA1_BYTES:],
    )
    secret, stream = _encoded(password), bytearray()
    while len(stream) < len(encrypted):
        block = hashlib.sha1(secret + block).digest()
        stream += block
    key = bytes(a ^ b for a, b in zip(encrypted, stream, strict=False))
    if not hmac.compare_digest(hashlib.sha1(secret + key).digest(), check):
        raise SecurityConfigError("the key's password is wrong: set ssl.key.password")
    return key


def _encoded(password: str) -> bytes:
    return password.encode("utf-16-be", "surrogatepass")
