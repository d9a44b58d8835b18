"""Builds TLS contexts from key stores and trust stores in PEM, PKCS12 or JKS. Every call may block."""

import os
import re
import ssl
import tempfile
from base64 import b64decode
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from barnabas.host.files.file import read_start
from barnabas.security import jks
from barnabas.security.errors import SecurityConfigError
from barnabas.security.settings import TlsSettings
from barnabas.serialization.text import marked_encoding

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

MAX_STORE_BYTES: Final = 8 * 1024 * 1024
_PEM: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
_CLIENT_AUTH: Final = {
    "none": ssl.CERT_NONE,
    "requested": ssl.CERT_OPTIONAL,
    "required": ssl.CERT_REQUIRED,
}
_VERSIONS: Final = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
#: Matches the DER object identifiers of the old key encryption schemes: PBES1 (PKCS #5) and those
#: of PKCS #12.
_OLD_SCHEME: Final = re.compile(
    rb"\x2a\x86\x48\x86\xf7\x0d\x01(\x05[\x01\x03\x04\x06\x0a\x0b]|\x0c\x01[\x01\x02\x05\x06])"
)
_MISMATCHES: Final = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")


def client_context(settings: TlsSettings) -> ssl.SSLContext:
    """The TLS context for outgoing connections. Raises `SecurityConfigError`.

    Contexts are cached. A new one is built when one of the files in `settings` has changed.
    """
    return _context(settings, None, _stamps(settings))


def server_context(settings: TlsSettings, client_auth: str) -> ssl.SSLContext:
    """The TLS context for a listener, cached like that of `client_context`.

    `client_auth` is a value of `ssl.client.auth`. Raises `SecurityConfigError`.
    """
    return _context(settings, client_auth, _stamps(settings))


def _stamps(settings: TlsSettings) -> tuple[object, ...]:
    """The inode, size and modification time of each file in `settings`, to detect changes."""
    stamps: list[object] = []
    for name in ("keystore", "key", "certificate", "truststore", "crl"):
        if path := getattr(settings, f"{name}_location"):
            with _reading(name, path):
                found = os.stat(os.path.expanduser(path))
            stamps.append((found.st_ino, found.st_size, found.st_mtime_ns))
    return tuple(stamps)


@lru_cache(32)
def _context(settings: TlsSettings, client_auth: str | None, stamps: object) -> ssl.SSLContext:
    del stamps  # only serves as part of the cache key
    if client_auth is None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = settings.verify and settings.check_hostname
        context.verify_mode = ssl.CERT_REQUIRED if settings.verify else ssl.CERT_NONE
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = _CLIENT_AUTH[client_auth]
    context.options |= ssl.OP_NO_RENEGOTIATION
    # Java trusts every certificate in a trust store, not only root CAs.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    _restrict(context, settings)
    if context.verify_mode != ssl.CERT_NONE:
        _trust(context, settings, server=client_auth is not None)
    identity = identity_pem(settings)
    if identity is not None:
        with _reading("key", settings.keystore_location or ""), _private_file(identity) as path:
            _load_identity(context, path, identity, settings.key_password or "")
    elif client_auth is not None:
        raise SecurityConfigError(
            "TLS needs a key and a certificate: set ssl.keystore.location, or ssl.keystore.key "
            "and ssl.keystore.certificate.chain"
        )
    return context


def _load_identity(context: ssl.SSLContext, path: str, pem: str, password: str) -> None:
    """Load the key and certificate chain from the file `path`, whose content is `pem`.

    OpenSSL 3 can't decrypt keys that use the old schemes that Java still reads. For such a key, the
    error explains how to convert it.
    """
    try:
        context.load_cert_chain(path, password=password)
    except ssl.SSLError as error:
        found = dict(_PEM.findall(pem)).get("ENCRYPTED PRIVATE KEY", "")
        if error.reason in _MISMATCHES or not _OLD_SCHEME.search(b64decode(found)[:32]):
            raise
        raise SecurityConfigError(
            "ssl.key.password is wrong, or OpenSSL has dropped the old scheme that the key is "
            "encrypted with. Encrypt it anew: openssl pkcs8 -provider legacy -provider default "
            "-topk8 -v2 aes256 -in OLD -out NEW"
        ) from None


def _restrict(context: ssl.SSLContext, settings: TlsSettings) -> None:
    """Limit `context` to the configured TLS versions and cipher suites.

    OpenSSL's three TLS 1.3 suites can only be enabled or disabled together.
    """
    names = re.findall(r"[^\s,]+", settings.protocols or "") or list(_VERSIONS)
    versions = {_VERSIONS[name] for name in names if name in _VERSIONS}
    suites = re.findall(r"[^\s,:]+", settings.cipher_suites or "")
    older = [suite for suite in suites if not re.match("TLS_(AES|CHACHA20)_", suite)]
    if suites and not older:
        versions.discard(ssl.TLSVersion.TLSv1_2)
    elif older == suites and any("_WITH_" in suite for suite in suites):
        versions.discard(ssl.TLSVersion.TLSv1_3)
    if not versions:
        raise SecurityConfigError(
            "ssl.enabled.protocols and ssl.cipher.suites allow neither TLSv1.2 nor TLSv1.3"
        )
    context.minimum_version, context.maximum_version = min(versions), max(versions)
    if older:
        try:
            context.set_ciphers(":".join(map(_openssl_name, older)))
        except ssl.SSLError:
            raise SecurityConfigError("ssl.cipher.suites names no suite that OpenSSL has") from None


def _openssl_name(suite: str) -> str:
    name = re.sub(r"^TLS_(RSA_WITH_)?|WITH_|CBC_|(?<=POLY1305)_SHA256", "", suite)
    return name.replace("AES_", "AES").replace("_", "-")


def _trust(context: ssl.SSLContext, settings: TlsSettings, *, server: bool) -> None:
    path = settings.truststore_location
    with _reading("truststore", path or ""):
        if (pem := trusted_pem(settings)) is not None:
            context.load_verify_locations(cadata=pem)
        elif path:
            context.load_verify_locations(capath=path)
        elif server:
            raise SecurityConfigError(
                "ssl.client.auth needs ssl.truststore.location: the CA of the clients"
            )
        else:
            context.load_default_certs()
    if settings.crl_location:
        with _reading("crl", settings.crl_location):
            context.load_verify_locations(settings.crl_location)
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF


def trusted_pem(settings: TlsSettings) -> str | None:
    """The certificates of a trust store that is text or a file. Raises `SecurityConfigError`."""
    path = settings.truststore_location
    with _reading("truststore", path or ""):
        if settings.truststore_pem:
            return _certificates(_pem(settings.truststore_pem))
        if path and not os.path.isdir(path):
            return _trusted(_read(path), settings.truststore_password)
    return None


def _trusted(data: bytes, password: str | None) -> str:
    if data.startswith(jks.MAGIC):
        store = jks.read_jks(data, password)
        own = [chain[0] for _, chain in store.keys if chain]
        return _certificates("".join(map(ssl.DER_cert_to_PEM_cert, store.trusted + own)))
    if text := _pem(_decoded(data)):
        return _certificates(text)
    from cryptography import x509

    try:
        x509.load_der_x509_certificate(data)
    except ValueError:
        return _certificates(_pkcs12(data, password)[1])
    return ssl.DER_cert_to_PEM_cert(data)


def identity_pem(settings: TlsSettings) -> str | None:
    """Our own certificate chain and private key as PEM, or None if `settings` names none."""
    if settings.keystore_location:
        with _reading("keystore", settings.keystore_location):
            return _keystore(_read(settings.keystore_location), settings)
    parts = []
    for name in ("certificate", "key"):
        path, text = getattr(settings, f"{name}_location"), getattr(settings, f"{name}_pem")
        if path or text:
            with _reading(name, path or ""):
                parts.append(_pem(text or _decoded(_read(path))))
    return _with_key("".join(parts)) if parts else None


def is_cut_off(settings: TlsSettings) -> bool:
    """Whether the certificate's file ends within a PEM block, which `identity_pem` would skip."""
    if not (path := settings.keystore_location or settings.certificate_location):
        return False
    with _reading("certificate", path):
        text = _decoded(_read(path))
    return text.count("-----BEGIN ") > len(_PEM.findall(text))


def _keystore(data: bytes, settings: TlsSettings) -> str:
    from cryptography.hazmat.primitives.serialization import load_der_private_key

    password = settings.keystore_password
    if data.startswith(jks.MAGIC):
        keys = jks.read_jks(data, password).keys
        if not keys:
            return _with_key("")
        der = jks.decrypt_key(keys[0][0], settings.key_password or password or "")
        chain = "".join(map(ssl.DER_cert_to_PEM_cert, keys[0][1]))
        return chain + _key_pem(load_der_private_key(der, None))
    if text := _pem(_decoded(data)):
        return _with_key(text)
    key, chain = _pkcs12(data, password)
    return _with_key(chain + key)


def _pkcs12(data: bytes, password: str | None) -> tuple[str, str]:
    """Read a PKCS12 store. Returns its key (empty if it has none) and certificates, as PEM."""
    from cryptography.hazmat.primitives.serialization import Encoding, pkcs12

    try:
        key, own, others = pkcs12.load_key_and_certificates(
            data, password.encode() if password else None
        )
    except ValueError:
        raise SecurityConfigError(
            "the store's password is wrong or missing, or the file is not PEM, PKCS12 or JKS"
        ) from None
    chain = b"".join(each.public_bytes(Encoding.PEM) for each in (own, *others) if each).decode()
    return "" if key is None else _key_pem(key), chain


def _key_pem(key: PrivateKeyTypes) -> str:
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def _decoded(data: bytes) -> str:
    """The text in which to look for PEM blocks. A store may also be binary."""
    encoding, size = marked_encoding(data)
    return data[size:].decode(encoding or "ascii", "ignore")


def _pem(text: str) -> str:
    """Extract the PEM blocks of `text`, restoring line breaks that a properties file removed."""
    blocks = []
    for label, body in _PEM.findall(text.replace("\\r", "").replace("\\n", "\n")):
        # A colon means that the block has the headers of OpenSSL's old encryption, whose lines must
        # be kept.
        if ":" not in body:
            body = "\n" + "\n".join(re.findall(".{1,64}", "".join(body.split()))) + "\n"
        blocks.append(f"-----BEGIN {label}-----{body}-----END {label}-----\n")
    return "".join(blocks)


def _certificates(pem: str) -> str:
    if "CERTIFICATE-----" not in pem:
        raise SecurityConfigError("there is no certificate in it")
    return pem


def _with_key(pem: str) -> str:
    if "PRIVATE KEY-----" not in pem or "CERTIFICATE-----" not in pem:
        raise SecurityConfigError("both a private key and its certificate are needed")
    return pem


def _read(path: str) -> bytes:
    data = read_start(path, MAX_STORE_BYTES + 1)
    if len(data) > MAX_STORE_BYTES:
        raise SecurityConfigError(f"the file has more than {MAX_STORE_BYTES} bytes")
    return data


@contextmanager
def _reading(what: str, path: str) -> Iterator[None]:
    """Turn errors in the block into a `SecurityConfigError` that names the store and its path."""
    try:
        yield
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        if isinstance(error, ssl.SSLError):
            reason = "it is damaged"
            if what == "key":
                reason = (
                    "it does not belong to the certificate that comes first in the chain"
                    if error.reason in _MISMATCHES
                    else f"{reason}, or ssl.key.password is wrong"
                )
        shown = f" {path}" if path and "-----" not in path else ""
        raise SecurityConfigError(f"The TLS {what}{shown} cannot be used: {reason}.") from None


@contextmanager
def _private_file(text: str) -> Iterator[str]:
    """Put `text` in a private temporary file, and yield its path.

    OpenSSL reads keys only from files. On Linux the file exists only in memory.
    """
    if hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with os.fdopen(os.memfd_create("key"), "w") as file:
            file.write(text)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
        return
    with tempfile.TemporaryDirectory() as folder:  # only the owner has access to it
        path = os.path.join(folder, "key.pem")
        with open(path, "w") as file:
            file.write(text)
        yield path
