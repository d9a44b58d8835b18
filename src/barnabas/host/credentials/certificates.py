"""Creates a private certificate authority (CA) and its certificates, for `--secure` and tests.

All certificates and keys are passed as PEM text.
"""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

APPLE_MAX_DAYS: Final = 823
"""The most days for which to issue a certificate that Apple accepts. Its limit of 825 includes our
day for clock skew, and counts both the first and the last second.
"""


@dataclass(frozen=True, slots=True)
class Identity:
    """A certificate and its private key."""

    certificate: str
    key: str = field(repr=False)


def make_authority(name: str, days: int = 3650) -> Identity:
    """Create a self-signed CA with the subject CN=`name`."""
    key = ec.generate_private_key(ec.SECP256R1())
    usage = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
    builder = (
        _builder(name, key, days)
        .issuer_name(_name(name))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)  # may sign certificates and revocation lists
    )
    return _identity(builder.sign(key, hashes.SHA256()), key)


def issue(
    authority: Identity, name: str, hosts: Sequence[str] = (), days: int = APPLE_MAX_DAYS
) -> Identity:
    """Issue a certificate with the subject CN=`name`, signed by `authority`.

    It is valid both as a client certificate and as a server certificate for `hosts`. Raises
    `ValueError` for an unusable CA.
    """
    signer = serialization.load_pem_private_key(authority.key.encode(), None)
    issuer = x509.load_pem_x509_certificate(authority.certificate.encode())
    if not isinstance(signer, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise ValueError("the CA's key must be an EC or RSA key")
    if signer.public_key() != issuer.public_key():
        raise ValueError("the CA's key does not belong to its certificate")
    key = ec.generate_private_key(ec.SECP256R1())
    uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _builder(name, key, days)
        .issuer_name(issuer.subject)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False
        )
    )
    if hosts:
        builder = builder.add_extension(
            x509.SubjectAlternativeName(map(_host, hosts)), critical=False
        )
    return _identity(builder.sign(signer, hashes.SHA256()), key)


def days_left(authority: Identity) -> int:
    """The whole days for which a CA stays valid. Raises `ValueError` if there are none."""
    end = x509.load_pem_x509_certificate(authority.certificate.encode()).not_valid_after_utc
    if (days := (end - datetime.now(UTC)).days) < 1:
        raise ValueError(f"the CA is valid only until {end:%Y-%m-%d}")
    return days


def is_too_long_for_apple(pem: str) -> bool:
    """Whether Apple's verifier would reject a server's certificate for its validity period."""
    own = x509.load_pem_x509_certificate(pem.encode())
    return own.not_valid_after_utc - own.not_valid_before_utc >= timedelta(days=825)


def expiries(pem: str) -> list[tuple[str, int]]:
    """Subject and expiry (ms since the epoch) of each certificate in a PEM text."""
    found = x509.load_pem_x509_certificates(pem.encode())
    return [
        (each.subject.rfc4514_string(), int(each.not_valid_after_utc.timestamp() * 1000))
        for each in found
    ]


def lacks_names(pem: str, authority_pem: str, hosts: Sequence[str]) -> bool:
    """Whether the certificate in `pem` is unreadable, or is from this CA and lacks one of `hosts`."""
    try:
        own, issuer = (x509.load_pem_x509_certificate(e.encode()) for e in (pem, authority_pem))
        names = own.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, x509.ExtensionNotFound:
        return True
    return own.issuer == issuer.subject and not set(map(_host, hosts)) <= set(names)


def _builder(name: str, key: ec.EllipticCurvePrivateKey, days: int) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))  # allow for clock skew
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _identity(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> Identity:
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return Identity(certificate.public_bytes(pem).decode(), private.decode())
