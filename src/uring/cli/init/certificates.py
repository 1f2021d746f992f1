"""Creates certificate authorities (CAs) and issues certificates.

The certificates include every extension that RFC 5280 requires, because Python 3.13 and Go check
for them.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Self

from attrs import frozen
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from uring.raft_node.peers.certificate_names import host_names

AUTHORITY_LIFETIME = timedelta(days=7300)
NODE_LIFETIME = timedelta(days=365)
_CLOCK_DIFFERENCE = timedelta(days=1)
"""Certificates are backdated by this much, so that machines with slow clocks accept them."""


@frozen
class KeyPair:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @classmethod
    def from_pem(cls, certificate: bytes, key: bytes) -> Self:
        """Load a key pair.  Raises ValueError unless it is a matching EC key and certificate."""
        try:
            private = serialization.load_pem_private_key(key, None)
            public = x509.load_pem_x509_certificate(certificate)
        except TypeError, ValueError:
            raise ValueError("the certificate or its key is damaged or encrypted") from None
        if not isinstance(private, ec.EllipticCurvePrivateKey):
            raise ValueError("the key was not created by uring")
        if private.public_key() != public.public_key():
            raise ValueError("the key does not belong to the certificate")
        return cls(public, private)

    @property
    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def new_authority(name: str, issuer: KeyPair | None = None) -> KeyPair:
    """Create a self-signed CA, or an intermediate CA that is signed by ``issuer``."""
    key = new_key()
    builder = _builder(
        _subject(name), key.public_key(), issuer, AUTHORITY_LIFETIME, is_authority=True
    )
    return KeyPair(builder.sign(issuer.key if issuer else key, hashes.SHA256()), key)


def issue(authority: KeyPair, name: str, hosts: Sequence[str], lifetime: timedelta) -> KeyPair:
    """Issue a certificate with the common name ``name`` that is valid for ``hosts``.

    If ``hosts`` is empty, the result is a client-only certificate.
    """
    key = new_key()
    return KeyPair(_sign(authority, _subject(name), key.public_key(), hosts, lifetime), key)


def renewed(
    authority: KeyPair, pem: bytes, more_hosts: Sequence[str], lifetime: timedelta
) -> x509.Certificate:
    """Reissue a certificate for the same key, adding ``more_hosts``.

    Raises ValueError unless ``pem`` is a certificate that uring issued with ``authority``.
    """
    try:
        old = x509.load_pem_x509_certificate(pem)
        old.verify_directly_issued_by(authority.certificate)
    except ValueError, TypeError, InvalidSignature:
        raise ValueError("it was not issued by this cluster's certificate authority") from None
    key = old.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise ValueError("it was not created by uring")
    return _sign(authority, old.subject, key, [*host_names(old), *more_hosts], lifetime)


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _sign(
    authority: KeyPair,
    subject: x509.Name,
    key: ec.EllipticCurvePublicKey,
    hosts: Sequence[str],
    lifetime: timedelta,
) -> x509.Certificate:
    builder = _builder(subject, key, authority, lifetime, is_authority=False)
    # Node certificates also need CLIENT_AUTH, because nodes connect to each other as TLS clients.
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if hosts:
        usages.insert(0, ExtendedKeyUsageOID.SERVER_AUTH)
        names = x509.SubjectAlternativeName(map(_general_name, dict.fromkeys(hosts)))
        builder = builder.add_extension(names, critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    return builder.sign(authority.key, hashes.SHA256())


def _builder(
    subject: x509.Name,
    key: ec.EllipticCurvePublicKey,
    issuer: KeyPair | None,
    lifetime: timedelta,
    is_authority: bool,
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    end = now + lifetime
    if issuer is not None:
        end = min(end, issuer.certificate.not_valid_after_utc)
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
    signer = issuer.key.public_key() if issuer else key
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.certificate.subject if issuer else subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, end) - _CLOCK_DIFFERENCE)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(is_authority, None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer), critical=False)
    )


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
