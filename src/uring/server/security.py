"""Loads a node's certificates and shared secret, and rejects insecure configurations."""

import os
from pathlib import Path
from typing import Any

from attrs import evolve, field, frozen
from twisted.internet.interfaces import IListeningPort
from twisted.logger import Logger

from uring.core.auth.tokens import Access
from uring.raft_node.peers.address import format_address, is_local, is_remote, listener
from uring.raft_node.peers.shared_secret import Secret
from uring.raft_node.peers.tls import ClientTls, Files, PeerTls
from uring.server.options import Settings
from uring.utils.inputs.certificate_renewal import file_versions

SECRET_VARIABLE = "URING_PEER_SECRET"
SECRET_BYTES_MAX = 4096

_INHERITED = "systemd:"
_OR_INSECURE = (
    "or, on a trusted network, pass --insecure, which allows clients without TLS and nodes without "
    "certificates, and gives every machine full access while the cluster has no token"
)

_log = Logger(namespace="uring.security")


@frozen
class Security:
    peer_tls: PeerTls | None
    secret: Secret | None
    https: dict[str, ClientTls]
    """The client-facing TLS configuration of each endpoint that uses TLS."""
    _versions: dict[ClientTls | PeerTls, object] = field(factory=dict, init=False)
    """The file versions that each TLS configuration was last loaded from.  :meth:`reload` compares
    them with the current versions to detect changed files."""

    def __attrs_post_init__(self) -> None:
        self._versions.update({tls: file_versions(*tls.files.paths) for tls in self.all_tls})

    @property
    def all_tls(self) -> list[ClientTls | PeerTls]:
        return [tls for tls in (self.peer_tls, *self.https.values()) if tls is not None]

    def reload(self, only_changed: bool = False) -> None:
        """Reload the certificates.  If one fails to load, its previous version stays in use."""
        for tls in self.all_tls:
            versions = file_versions(*tls.files.paths)
            if only_changed and versions == self._versions[tls]:
                continue
            self._versions[tls] = versions
            try:
                tls.reload()
            except ValueError as problem:
                _log.error("{problem}; the old certificate stays in use", problem=str(problem))
            else:
                _log.info("{file} was reloaded", file=tls.files.certificate)

    @property
    def authenticates_peers(self) -> bool:
        return self.peer_tls is not None or self.secret is not None

    @property
    def has_files(self) -> bool:
        """Whether there are any certificate files for :meth:`reload` to read."""
        return self.peer_tls is not None or bool(self.https)

    def warn_of_tokens(self, settings: Settings, access: Access) -> None:
        """Warn once if tokens are required while an endpoint accepts remote clients without TLS."""
        exposed = _without_tls(settings, self.https)

        def check() -> None:
            if access.required and exposed:
                _log.warn(
                    "insecure: tokens are sent to {endpoints} without TLS: anyone who can see "
                    "the traffic can steal them",
                    endpoints=", ".join(exposed),
                )
                exposed.clear()

        access.on_change.append(check)
        check()

    def expiries(self) -> dict[str, float]:
        """Return the expiry time (a Unix timestamp) of each certificate file in use."""
        return {file: end for tls in self.all_tls for file, end in tls.expiries.items()}

    def names(self) -> frozenset[str]:
        """Return the host names in the client-facing certificates."""
        return frozenset().union(*(tls.names for tls in self.https.values()))


def secure(settings: Settings, reactor: Any) -> Security:
    """Load the certificates and the shared secret.

    Raises ValueError if a file is unusable, or if the settings are insecure and --insecure isn't
    set.
    """
    https = {}
    for endpoint in settings.endpoints:
        files = listener(reactor, endpoint).files if endpoint.startswith("ssl:") else None
        if files is not None:
            # Prefer HTTP/1.1 to HTTP/2 in ALPN. gRPC clients offer only HTTP/2, so a client that
            # offers both wants etcd's JSON API, which is served over HTTP/1.1.
            http2 = (b"h2",) if endpoint == settings.etcd else ()
            files = evolve(files, authorities=settings.client_ca)
            https[endpoint] = ClientTls(files, (b"http/1.1", *http2), endpoint == settings.http)
    if settings.client_ca is not None and not https:
        raise ValueError(
            "--client-ca needs TLS: write --endpoint ssl:PORT:privateKey=FILE:certKey=FILE"
        )
    security = Security(_peer_tls(settings), _secret(settings), https)
    _check_exposure(settings, security)
    return security


def check_inherited_socket(settings: Settings, endpoint: str, port: IListeningPort) -> None:
    """Raise ValueError if systemd has passed a socket that other machines can reach."""
    if not endpoint.startswith(_INHERITED) or settings.insecure:
        return
    bound: Any = port.getHost()
    if hasattr(bound, "host") and not is_local(address := format_address(bound.host, bound.port)):
        raise ValueError(
            f"systemd listens on {address}, which can be reached from other machines, without TLS "
            f"for clients: set ListenStream=127.0.0.1:{bound.port}; {_OR_INSECURE}"
        )


def _is_exposed(endpoint: str) -> bool:
    """An inherited socket's address is unknown until :func:`check_inherited_socket` sees it."""
    return not (is_local(endpoint) or endpoint.startswith(_INHERITED))


def _without_tls(settings: Settings, https: dict[str, ClientTls]) -> list[str]:
    """Return the endpoints that clients on other machines can reach without TLS."""
    return [each for each in settings.endpoints if _is_exposed(each) and each not in https]


def _peer_tls(settings: Settings) -> PeerTls | None:
    if settings.peer_ca is None or settings.peer_cert is None or settings.peer_key is None:
        return None  # Option validation ensures that either all three options are set or none is.
    files = Files(settings.peer_cert, settings.peer_key, authorities=settings.peer_ca)
    return PeerTls(settings.node_id, files)


def _secret(settings: Settings) -> Secret | None:
    name = settings.peer_secret_file
    given = os.environ.get(SECRET_VARIABLE)
    if name is None:
        return None if given is None else Secret.in_variable(given)
    if given is not None:
        raise ValueError(f"both --peer-secret-file and {SECRET_VARIABLE} are set; remove one")
    try:
        with Path(name).open("rb") as file:
            text = file.read(SECRET_BYTES_MAX + 1)
            mode = os.fstat(file.fileno()).st_mode
    except OSError as error:
        # Don't include the file name in the message: the user may have passed the secret itself.
        raise ValueError(
            f"--peer-secret-file is not a readable file ({error.strerror}); it takes a path, "
            "never the secret"
        ) from None
    if len(text) > SECRET_BYTES_MAX:
        raise ValueError(f"--peer-secret-file={name}: has more than {SECRET_BYTES_MAX} bytes")
    if mode & 0o007:
        raise ValueError(f"--peer-secret-file={name}: the file is world-readable; chmod 600 {name}")
    return Secret.in_file(text)


def _peer_address_off_loopback(settings: Settings) -> str | None:
    """Return an address at which this node would talk to other nodes over a network."""
    if settings.engine is not None:
        return None
    if _is_exposed(settings.endpoint):
        return settings.endpoint
    return next(filter(is_remote, (settings.advertise or "", *settings.peers)), None)


def _check_exposure(settings: Settings, security: Security) -> None:
    problems = [
        f"{endpoint} can be reached from other machines, without TLS for clients: write "
        "ssl:PORT:interface=ADDRESS:privateKey=FILE:certKey=FILE, or listen on 127.0.0.1"
        for endpoint in _without_tls(settings, security.https)
    ]
    problems += [
        f"{endpoint} has no TLS, so its clients would bypass --client-ca: write "
        "ssl:PORT:interface=ADDRESS:privateKey=FILE:certKey=FILE"
        for endpoint in (settings.endpoint, settings.etcd)
        if settings.client_ca and endpoint is not None and endpoint not in security.https
    ]
    if security.peer_tls is None and (address := _peer_address_off_loopback(settings)):
        danger = (
            "anyone there could impersonate a node"
            if security.secret is None
            else "a shared secret does not encrypt the keys and values that nodes send each other"
        )
        problems.append(
            f"{address} can be reached from other machines, and {danger}: write --peer-ca, "
            '--peer-cert and --peer-key, whose files "uring init HOST..." creates'
        )
    if problems and not settings.insecure:
        raise ValueError(f"{'; '.join(problems)}; {_OR_INSECURE}")
    for problem in problems:
        _log.warn("insecure: {problem}", problem=problem)
