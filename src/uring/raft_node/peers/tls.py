"""TLS for connections between nodes and for connections from clients.

Nodes authenticate each other with certificates signed by the cluster's certificate authority (CA).
A certificate is tied to a node ID: node 7 needs the DNS name ``node-7.uring`` among its subject
alternative names, or other nodes refuse it.  Certificate files can be reloaded at run time.  If a
reload fails, the previous certificates stay in use.
"""

import os
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

from attrs import define, field, frozen
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from OpenSSL import SSL, crypto
from twisted.internet.interfaces import (
    IOpenSSLClientConnectionCreator,
    IOpenSSLServerConnectionCreator,
)
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from uring.raft_node.peers.certificate_names import client_name, host_names, node_name
from uring.utils.inputs.certificate_renewal import EXPIRY_WARNING_DAYS
from uring.utils.inputs.files import expand, read_pem

_PROBLEMS = {
    7: "is not signed by the authority that it names",
    9: "is not valid yet",
    10: "has expired",
    18: "is self-signed",
    **dict.fromkeys((19, 20, 21), "is signed by an unknown authority"),
    23: "is revoked",
    26: "is not meant for this use",
}
"""Descriptions of OpenSSL's X509_V_ERR_* codes."""

_log = Logger(namespace="uring.tls")


@frozen
class Files:
    """The paths of the PEM files for a certificate, its private key and the trusted CAs."""

    certificate: str
    """The path of the certificate file.  Intermediate certificates may follow in the same file."""
    key: str
    chain: str | None = None
    """The path of a file with additional intermediate certificates."""
    authorities: str | None = None
    """The path of the trusted CA certificates.  If None, the other side needs no certificate."""

    def load(self) -> SSL.Context:
        """Build a TLS context from the files.  Raises ValueError if a file is unusable."""
        context = SSL.Context(SSL.TLS_METHOD)
        context.set_min_proto_version(SSL.TLS1_2_VERSION)
        # Disable session resumption, so that every connection is authenticated again.  A resumed
        # session could outlive its certificate.
        context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
        context.set_options(SSL.OP_NO_TICKET | SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_COMPRESSION)
        # OpenSSL needs a session ID context even with resumption disabled.  Without one, a client
        # that tries to resume a session fails the handshake.
        context.set_session_id(b"uring")
        own, *chain = self.certificates()
        _read(self.certificate, lambda pem: context.use_certificate(own))
        for extra in chain:
            context.add_extra_chain_cert(extra)
        key = _read(self.key, _private_key)
        if key.public_key() != own.public_key():
            raise ValueError(
                f"{self.key}: cannot be used (it is not the key of {self.certificate})"
            )
        _read(self.key, lambda pem: context.use_privatekey(key))
        store = context.get_cert_store()
        assert store is not None
        # Allow the CA file to contain an intermediate CA without its root CA.  Go's TLS library and
        # uring's clients allow that too.
        store.set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)
        for authority in self.trusted():
            store.add_cert(crypto.X509.from_cryptography(authority))
        return context

    @property
    def paths(self) -> list[str]:
        return list(filter(None, (self.certificate, self.key, self.chain, self.authorities)))

    def certificates(self) -> list[x509.Certificate]:
        """Return the certificate, followed by its intermediate certificates.

        Raises ValueError if a file is unusable.
        """
        files = filter(None, (self.certificate, self.chain))
        return [each for file in files for each in _read(file, _certificates)]

    def expiries(self) -> dict[str, float]:
        """Return a dict that maps the certificate file and the CA file to their expiry times.

        The keys are absolute paths, and the values are Unix times.  Raises ValueError if a file is
        unusable.
        """
        chain = self.certificates()
        trusted = self.trusted()
        ends = {self.certificate: min(each.not_valid_after_utc for each in chain)}
        if self.authorities is not None:
            # The CA file may still list a CA that is no longer used.  Consider only the CAs that
            # issued this node's certificate chain, if there are any.
            issuers = {each.issuer for each in chain}
            used = [each for each in trusted if each.subject in issuers] or trusted
            ends[self.authorities] = max(each.not_valid_after_utc for each in used)
        return {os.path.abspath(expand(file)): end.timestamp() for file, end in ends.items()}

    def trusted(self) -> list[x509.Certificate]:
        """Return the trusted CA certificates.  Raises ValueError if the CA file is unusable."""
        return [] if self.authorities is None else _read(self.authorities, _certificates)

    def own(self) -> x509.Certificate:
        """Return this node's certificate.  Raises ValueError if it is expired or not yet valid."""
        (own, *_) = _read(self.certificate, _certificates)
        now = datetime.now(UTC)
        if not own.not_valid_before_utc <= now <= own.not_valid_after_utc:
            raise ValueError(
                f"{self.certificate}: is valid from {own.not_valid_before_utc:%Y-%m-%d %H:%M} to "
                f"{own.not_valid_after_utc:%Y-%m-%d %H:%M} UTC; renew it, or set the clock"
            )
        if own.not_valid_after_utc - now < timedelta(days=EXPIRY_WARNING_DAYS):
            _log.warn(
                "{file} expires at {end}: renew it",
                file=self.certificate,
                end=str(own.not_valid_after_utc),
            )
        return own


def _read(path: str, parse: Callable[[bytes], Any]) -> Any:
    """Read the file at ``path`` and ``parse`` it.  Errors become a ValueError naming the file."""
    pem = read_pem(path)
    try:
        return parse(pem)
    except (SSL.Error, ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise ValueError(f"{path}: cannot be used ({_reason(error)})") from None


def _certificates(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        raise ValueError("it holds no valid PEM certificate") from None


def _private_key(pem: bytes) -> Any:
    try:
        # Skip key validation, because for an RSA key it would block the node for about 0.1 s on
        # every reload.
        return load_pem_private_key(pem, None, unsafe_skip_rsa_key_validation=True)
    except TypeError:
        raise ValueError("the key is encrypted; decrypt it with `openssl pkey`") from None
    except ValueError:
        raise ValueError("it holds no valid PEM private key") from None


def _reason(error: BaseException | None) -> str:
    """Return an error's message, leaving out the names of OpenSSL's libraries and functions."""
    if isinstance(error, SSL.Error) and error.args and isinstance(error.args[0], list):
        reasons = [str(each[2]) for each in error.args[0] if each[2]]
        return ", ".join(reasons) or "no reason given"
    return " ".join(str(error).split())


@implementer(IOpenSSLClientConnectionCreator, IOpenSSLServerConnectionCreator)
@define(eq=False)
class PeerTls:
    """Mutual TLS between nodes.  Creating it raises ValueError if the files are unusable."""

    node_id: int
    files: Files
    is_checked: bool = True
    """Whether to validate this node's own certificate.  Tests disable the check so that they can
    use invalid certificates."""
    expiries: dict[str, float] = field(init=False)
    """Maps the path of each certificate file to its expiry, as a Unix time."""
    _context: SSL.Context = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.reload()

    def reload(self) -> None:
        """Reload the certificate files for future connections.

        Raises ValueError if a file is unusable.  The previous certificates then stay in use.
        """
        context = self.files.load()
        if self.is_checked:
            self._check(context)
        self.expiries = self.files.expiries()
        self._context = context

    def _check(self, context: SSL.Context) -> None:
        """Raise ValueError if other nodes would reject this node's certificate."""
        names = host_names(self.files.own())
        if node_name(self.node_id) not in names:
            raise ValueError(
                f"{self.files.certificate}: is not for {node_name(self.node_id)}, which must be "
                f"among its DNS names (subjectAltName); it has {', '.join(names) or 'none'}"
            )
        found = _read(self.files.certificate, _certificates)
        own, *chain = map(crypto.X509.from_cryptography, found)
        store = context.get_cert_store()
        assert store is not None
        try:
            crypto.X509StoreContext(store, own, chain).verify_certificate()
        except crypto.X509StoreContextError as error:
            raise ValueError(
                f"{self.files.certificate}: is not signed by an authority in "
                f"{self.files.authorities} ({error.args[0]})"
            ) from None

    def clientConnectionForTLS(self, protocol: Any) -> SSL.Connection:
        """Return the OpenSSL connection object for a new peer connection.

        If the peer's certificate fails verification, the reason is stored in the object's
        ``certificate_problem`` attribute.
        """

        def verify(connection: Any, shown: Any, number: int, depth: int, is_good: int) -> bool:
            if not is_good:
                subject = shown.to_cryptography().subject.rfc4514_string()
                problem = _PROBLEMS.get(number, f"is not trusted (OpenSSL's reason {number})")
                connection.certificate_problem = f"the certificate of {subject[:200]} {problem}"
            return bool(is_good)

        connection = SSL.Connection(self._context, None)
        connection.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT, verify)
        return connection

    serverConnectionForTLS = clientConnectionForTLS

    def objection(self, transport: Any, node_id: int) -> str | None:
        """Return an error text if the peer's certificate is not for ``node_id``, otherwise None."""
        shown = transport.getPeerCertificate()
        names = [] if shown is None else host_names(shown.to_cryptography())
        if node_name(node_id) in names:
            return None
        return (
            f"its certificate is not for {node_name(node_id)} but for {sorted(names) or 'nobody'}"
        )

    @staticmethod
    def failure_of(reason: Failure) -> str | None:
        """Return an explanation if a TLS error closed the connection, otherwise None."""
        if not reason.check(SSL.Error):
            return None
        text = _reason(reason.value)
        if "alert" in text:
            return f"the other side does not trust this node's certificate ({text})"
        if "peer did not return a certificate" in text:
            return "the other side has no certificate"
        if "wrong version" in text or "packet length" in text:
            return (
                "the other side does not speak TLS; "
                "start it with --peer-ca, --peer-cert, --peer-key"
            )
        return f"TLS failed ({text})"


class _ClientConnection(SSL.Connection):
    _client_expiry: float | None = None

    def has_client_expired(self, now: float) -> bool:
        """Return whether the client has sent a certificate that ended before the Unix time."""
        if self._client_expiry is None:
            shown = self.get_peer_certificate(as_cryptography=True)
            if shown is None:  # The handshake may still be under way.
                return False
            self._client_expiry = shown.not_valid_after_utc.timestamp()
        return self._client_expiry < now

    @cached_property
    def client_name(self) -> str | None:
        """The name in the client's certificate, or None if the client sent no certificate.

        Read this only after the TLS handshake, because the certificate is unverified until then.
        """
        shown = self.get_peer_certificate(as_cryptography=True)
        return None if shown is None else client_name(shown) or ""


@implementer(IOpenSSLServerConnectionCreator)
@define(eq=False)
class ClientTls:
    """TLS for connections from clients.  Creating it raises ValueError if the files are unusable.

    If ``files`` includes CAs, clients must present a certificate signed by one of them.  The name
    in that certificate is then available as ``client_name`` on the transport's handle.
    """

    files: Files
    protocols: tuple[bytes, ...] = (b"http/1.1",)
    """The ALPN protocols that a client can choose from, in order of preference."""
    is_certificate_optional: bool = False
    """Whether the handshake succeeds for a client that sends no certificate."""
    names: frozenset[str] = field(init=False)
    """The host names and IP addresses that the server's certificate is valid for."""
    expiries: dict[str, float] = field(init=False)
    """Maps the path of each certificate file to its expiry, as a Unix time."""
    _context: SSL.Context = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.reload()

    def reload(self) -> None:
        """Reload the certificate files for future connections.

        Raises ValueError if a file is unusable.  The previous certificates then stay in use.
        """
        context = self.files.load()
        self.names = frozenset(host_names(self.files.own()))
        if self.files.authorities is not None:
            required = 0 if self.is_certificate_optional else SSL.VERIFY_FAIL_IF_NO_PEER_CERT
            context.set_verify(SSL.VERIFY_PEER | required)
            # Tell clients which CAs are accepted.  Browsers use the list to choose a client
            # certificate.
            for authority in self.files.trusted():
                context.add_client_ca(authority)
        context.set_alpn_select_callback(self._select_protocol)
        self.expiries = self.files.expiries()
        self._context = context

    def serverConnectionForTLS(self, protocol: Any) -> SSL.Connection:
        return _ClientConnection(self._context, None)

    def _select_protocol(self, connection: Any, offered: list[bytes]) -> Any:
        found = (each for each in self.protocols if each in offered)
        return next(found, SSL.NO_OVERLAPPING_PROTOCOLS)
