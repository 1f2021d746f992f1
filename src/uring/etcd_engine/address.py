"""Parses etcd addresses: ``etcd://NAME@HOST:PORT,HOST:PORT/PREFIX?password-file=FILE``."""

import os
import re
from urllib.parse import parse_qsl, unquote

from attrs import evolve, field, frozen

from uring.utils.inputs.addresses import PLAIN, SECURE
from uring.utils.inputs.files import expand, read_secret
from uring.utils.runtime.endpoints import endpoint, normalised

SCHEMES = {"etcd://": "", "etcds://": SECURE, "etcd+http://": PLAIN}
"""Maps each URL scheme to the scheme of its members.  ``etcd://`` leaves it to the credentials."""
DEFAULT_PREFIX = "/uring/"
_FILES = ("ca", "cert", "key", "password-file")
_PASSWORD = re.compile(r"(?<=://)([^:@/?\[]*):(?:[^/?]*|(?![0-9]+[,/?]).*)@", re.DOTALL)
"""Matches ``NAME:PASSWORD@`` in an address, even if the password has unescaped characters."""


@frozen
class Login:
    """The credentials of an etcd user."""

    name: str
    password: str = field(default="", repr=False)
    password_file: str | None = None

    def read_password(self) -> str:
        """Return the password, rereading ``password_file`` if there is one.

        Raise ValueError if the file is unusable.
        """
        if self.password_file is None:
            return self.password
        return read_secret(self.password_file, "password-file")


@frozen
class EtcdAddress:
    members: tuple[str, ...]
    """The members' addresses, with a scheme only if the user has chosen one."""
    prefix: bytes
    """The prefix of all of uring's keys in etcd."""
    ca: str | None = None
    """The path of the CA certificate that etcd's certificates are verified against."""
    certificate: tuple[str, str] | None = None
    """The paths of the client certificate and its private key, if etcd requires one."""
    login: Login | None = None

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The members' addresses, in the form that connections take."""
        has_credentials = any((self.login, self.ca, self.certificate))
        # The CA may be meant for another cluster, so on loopback, it counts only for a password.
        has_tls_files = self.login is not None and any((self.ca, self.certificate))
        return tuple(endpoint(each, has_credentials, has_tls_files) for each in self.members)

    def with_defaults(self, ca: str | None, certificate: tuple[str, str] | None) -> EtcdAddress:
        """Return a copy that uses ``ca`` and ``certificate`` where the address specifies none."""
        return evolve(self, ca=self.ca or ca, certificate=self.certificate or certificate)


def parse(text: str) -> EtcdAddress:
    """Parse an etcd address, or raise ValueError if it is invalid.

    The error message never includes the password.  File paths are made absolute, because the files
    are read again later.
    """
    scheme = next((each for each in SCHEMES if text.startswith(each)), None)
    if scheme is None:
        raise ValueError(
            f"{without_password(text)!r} is not the address of an etcd cluster; use "
            "etcd://HOST:PORT,HOST:PORT or, with TLS, etcds://HOST:PORT"
        )
    place, _, query = text.removeprefix(scheme).partition("?")
    authority, _, path = place.partition("/")
    user, _, hosts = authority.rpartition("@")
    if not user and _PASSWORD.search(text):
        raise ValueError("in a password, write %2F for / and %3F for ?, or use password-file=FILE")
    members = tuple(normalised(SCHEMES[scheme] + host) for host in hosts.split(","))
    prefix = f"/{unquote(path).strip('/')}/" if path.strip("/") else DEFAULT_PREFIX
    ca, cert, key, password_file = _files(query)
    if (ca or cert or key) and SCHEMES[scheme] != SECURE:
        raise ValueError("ca, cert and key are files for TLS: write etcds:// or https://")
    if (cert is None) != (key is None):
        raise ValueError("a certificate needs its key: write cert=FILE&key=FILE")
    certificate = None if cert is None or key is None else (cert, key)
    found = EtcdAddress(members, prefix.encode(), ca, certificate, _login(user, password_file))
    # Do not merely try TLS, because an --engine process would start, and never become ready.
    if not SCHEMES[scheme] and found.endpoints != members:
        raise ValueError(
            "the password would cross the network unencrypted: for TLS, write etcds:// (or "
            "https:// for uring copy); to accept that, write etcd+http:// (or http://)"
        )
    return found


def require_no_password(argument: str) -> None:
    """Raise ValueError if an address on a command line has a password."""
    if _PASSWORD.search(argument if "://" in argument else f"://{argument}"):
        raise ValueError(
            "every local user can read a password on a command line; put it in a file, and write "
            "NAME@HOST:PORT?password-file=FILE after the scheme"
        )


def without_password(text: str) -> str:
    """Return the address with its password masked, so that it is safe to display."""
    return re.sub(r"(?<=password=)[^&]*", "***", _PASSWORD.sub(r"\1:***@", text))


def _files(query: str) -> list[str | None]:
    files = dict(parse_qsl(query))
    if files.keys() - _FILES:
        raise ValueError(
            "after the question mark, write ca=FILE, cert=FILE, key=FILE or password-file=FILE, "
            "with & between them"
        )
    return [os.path.abspath(expand(files[name])) if name in files else None for name in _FILES]


def _login(user: str, password_file: str | None) -> Login | None:
    if not user and password_file is None:
        return None
    name, _, password = map(unquote, user.partition(":"))
    if not name or bool(password) == bool(password_file):
        raise ValueError(
            "a login has a name and one password: write etcd://NAME@HOST:PORT?password-file=FILE, "
            "or etcd://NAME:PASSWORD@HOST:PORT"
        )
    return Login(name, password, password_file)
