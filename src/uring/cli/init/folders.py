"""The folder that ``uring init`` writes.

::

    authority/   ca.pem, ca.key
    node-ID/     uring.toml, uring.service, ca.pem, node.pem, node.key
    admin/       config.toml, ca.pem, token
    .gitignore

The folders of the nodes and of the admin are copied to other machines, so they refer to nothing
outside.  The files themselves are the only record of the cluster.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from tempfile import mkdtemp

from attrs import frozen
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from uring.auth.tokens import digest, new_id_and_secret
from uring.cli.init import templates
from uring.cli.init.addresses import Address
from uring.cli.init.certificates import KeyPair, issue, new_authority, renewed
from uring.inputs.files import InputError, read_pem, read_text
from uring.peers.certificate_names import node_name

_SECRET_FILES = frozenset(("ca.key", "node.key", "token"))
_NODE_FOLDER = re.compile(r"node-([1-9][0-9]*)")


@frozen
class ClusterFolder:
    """All methods raise OSError, or ValueError with a message for the user."""

    path: Path

    @property
    def admin(self) -> Path:
        return self.path / "admin"

    @property
    def exists(self) -> bool:
        return (self.path / "authority").is_dir()

    def node(self, node_id: int) -> Path:
        return self.path / f"node-{node_id}"

    def node_ids(self) -> list[int]:
        found = (_NODE_FOLDER.fullmatch(each.name) for each in self.path.iterdir() if each.is_dir())
        return sorted(int(each[1]) for each in found if each)

    def addresses(self) -> dict[int, Address]:
        """Return the address of each node, from its configuration."""
        found = {}
        for node_id in self.node_ids():
            file = self.node(node_id) / "uring.toml"
            text = read_text(file)
            try:
                found[node_id] = Address.parse(tomllib.loads(text)["advertise"])
            except (KeyError, AttributeError, ValueError):
                raise InputError(str(file), 'no valid TOML with advertise = "HOST:PORT"') from None
        return found

    def create(
        self, addresses: Sequence[Address], names: Sequence[str], lifetime: timedelta
    ) -> None:
        """Write all files of a new cluster, or none.  ``names`` are valid for every node."""
        members = dict(enumerate(addresses, 1))
        _require_distinct(addresses)
        # A client that trusts several clusters finds each authority by its name.
        authority = new_authority(f"uring authority {secrets.token_hex(4)}")
        token_id, secret = new_id_and_secret()
        forming = templates.forming(members, f"{token_id}:{digest(secret).hex()}")
        with _new_folder(self.path, 0o700) as new:
            keep_out_of_git(new)
            pair = {"ca.pem": authority.certificate_pem, "ca.key": authority.key_pem}
            _write_folder(new / "authority", 0o700, pair)
            admin = {
                "config.toml": templates.admin_settings(addresses).encode(),
                "ca.pem": authority.certificate_pem,
                "token": f"{token_id}.{secret}\n".encode(),
            }
            _write_folder(new / "admin", 0o700, admin)
            for node_id, address in members.items():
                files = _node_files(authority, node_id, address, names, lifetime, forming)
                _write_folder(ClusterFolder(new).node(node_id), 0o755, files)

    def add_node(
        self, address: Address, node_id: int | None, names: Sequence[str], lifetime: timedelta
    ) -> int:
        """Write the folder of a node that an admin then adds to the cluster; return its ID."""
        authority, others = self._authority(), self.addresses()
        if not others:
            raise ValueError(f"{self.path} has no folder of a node, so the members are unknown")
        _require_distinct([*others.values(), address])
        node_id = node_id or max(others) + 1
        joining = templates.joining(list(others.values()))
        files = _node_files(authority, node_id, address, names, lifetime, joining)
        with _new_folder(self.node(node_id), 0o755) as new:
            keep_out_of_git(self.path)  # earlier releases did not
            _write_files(new, files)
        return node_id

    def renew(self, names: Sequence[str], lifetime: timedelta) -> dict[Path, x509.Certificate]:
        """Replace the certificate of each node by a new one with its names, and further ``names``.

        The keys stay, so that a renewal is one public file, and cannot be half done.
        """
        authority, certificates = self._authority(), {}
        for node_id in self.node_ids():
            file = self.node(node_id) / "node.pem"
            pem = read_pem(file)
            try:
                certificates[file] = renewed(authority, pem, names, lifetime)
            except ValueError as problem:
                raise InputError(str(file), str(problem)) from None
        if not certificates:
            raise ValueError(f"{self.path} has no folder of a node")
        keep_out_of_git(self.path)
        for file, certificate in certificates.items():
            partial = file.with_suffix(".new")
            partial.unlink(missing_ok=True)
            _write_files(file.parent, {partial.name: certificate.public_bytes(Encoding.PEM)})
            partial.replace(file)
        return certificates

    def install_admin_settings(self, file: Path) -> bool:
        """Copy the admin's files to the settings ``file`` and beside it, unless one exists."""
        files = {file.name: (self.admin / "config.toml").read_bytes()}
        files = {name: (self.admin / name).read_bytes() for name in ("ca.pem", "token")} | files
        if any(os.path.lexists(file.parent / name) for name in files):
            return False
        file.parent.mkdir(0o700, parents=True, exist_ok=True)
        keep_out_of_git(file.parent, "/token")  # many people keep their settings in git
        _write_files(file.parent, files)
        return True

    def _authority(self) -> KeyPair:
        if not self.exists:
            raise ValueError(
                f"{self.path} has no authority; name the folder that `uring init` wrote: --dir DIR"
            )
        folder = self.path / "authority"
        texts = read_pem(folder / "ca.pem"), read_pem(folder / "ca.key")
        try:
            return KeyPair.from_pem(*texts)
        except ValueError as problem:
            raise InputError(str(folder), str(problem)) from None


def keep_out_of_git(folder: Path, pattern: str = "*") -> None:
    """Let git ignore the files in ``folder``, unless it has rules already.  Raises OSError."""
    with suppress(FileExistsError):
        text = f"# These files contain secrets of a cluster of uring.\n{pattern}\n"
        _write_files(folder, {".gitignore": text.encode()})


def _require_distinct(addresses: Sequence[Address]) -> None:
    for address in addresses:
        if addresses.count(address) > 1:
            raise ValueError(f"two nodes cannot have the address {address}; write HOST:PORT")
        if address.is_loopback != addresses[0].is_loopback:
            raise ValueError(
                f"{addresses[0]} and {address} cannot reach each other, because one is a loopback "
                "address; write the addresses that the other machines use"
            )


def _node_files(
    authority: KeyPair,
    node_id: int,
    address: Address,
    names: Sequence[str],
    lifetime: timedelta,
    membership: str,
) -> dict[str, bytes]:
    hosts = [node_name(node_id), *address.names, *names]
    pair = issue(authority, node_name(node_id), hosts, lifetime)
    return {
        "uring.toml": templates.node_configuration(node_id, address, membership).encode(),
        "uring.service": templates.systemd_unit().encode(),
        "ca.pem": authority.certificate_pem,
        "node.pem": pair.certificate_pem,
        "node.key": pair.key_pem,
    }


@contextmanager
def _new_folder(path: Path, mode: int) -> Iterator[Path]:
    """Yield a folder whose content appears at ``path`` only if the block succeeds."""
    if os.path.lexists(path) and not (path.is_dir() and not any(path.iterdir())):
        raise ValueError(f"{path} exists, and nothing is overwritten")
    is_new = not path.exists()
    path.mkdir(0o700, parents=True, exist_ok=True)
    # The folder itself is not replaced, because it may be the working directory or a mount point.
    new = Path(mkdtemp(prefix=".new-", dir=path))
    try:
        yield new
        path.chmod(mode)
        for each in list(new.iterdir()):
            each.rename(path / each.name)
    except BaseException:
        shutil.rmtree(path if is_new else new, ignore_errors=True)
        raise
    new.rmdir()


def _write_folder(path: Path, mode: int, files: Mapping[str, bytes]) -> None:
    path.mkdir()
    path.chmod(mode)
    _write_files(path, files)


def _write_files(folder: Path, files: Mapping[str, bytes]) -> None:
    """Create files.  Whatever the umask is, the node's user can read those without secrets."""
    for name, content in files.items():
        with open(
            os.open(folder / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb"
        ) as file:
            os.fchmod(file.fileno(), 0o600 if name in _SECRET_FILES else 0o644)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
