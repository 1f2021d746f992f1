"""The folder that ``uring init`` writes.

::

    authority/   ca.pem, ca.key
    node-ID/     uring.toml, uring.service, ca.pem, node.pem, node.key
    admin/       config.toml, ca.pem, token; client.pem and client.key if the nodes require them
    client-NAME/ config.toml, ca.pem, client.pem, client.key
    .gitignore

The node, admin and client folders get copied to other machines, so each one is self-contained.
There is no separate index: everything known about the cluster is read back from these files.

The subclasses in ``compose.py`` and ``kubernetes.py`` add files for Docker Compose and Kubernetes.
"""

import re
import secrets
from collections.abc import Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

from attrs import frozen
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from uring.cli.init import templates
from uring.cli.init.addresses import Address
from uring.cli.init.atomic_writes import (
    keep_out_of_git,
    new_folder,
    rewrite_file,
    set_options,
    write_files,
    write_folder,
)
from uring.cli.init.certificates import KeyPair, issue, new_authority, renewed
from uring.core.auth.tokens import digest, new_id_and_secret
from uring.raft_node.peers.certificate_names import host_names, node_name
from uring.utils.inputs.files import InputError, read_pem
from uring.utils.inputs.toml_file import FOLDER, TomlFile
from uring.utils.system.file_checks import exists, is_dir

_NODE_FOLDER = re.compile(r"node-([1-9][0-9]*)")
_CLIENT_CA = {"client-ca": f"{FOLDER}/ca.pem"}


@frozen
class ClusterFolder:
    """Reads and writes a cluster's files.

    On failure, the methods raise OSError, or ValueError with a message for the user.
    """

    path: Path

    @property
    def admin(self) -> Path:
        return self.path / "admin"

    @property
    def exists(self) -> bool:
        return is_dir(self.path / "authority")

    def node(self, node_id: int) -> Path:
        return self.path / f"node-{node_id}"

    def node_ids(self) -> list[int]:
        found = (_NODE_FOLDER.fullmatch(each.name) for each in self.path.iterdir() if is_dir(each))
        return sorted(int(each[1]) for each in found if each)

    def configuration(self, node_id: int) -> Path:
        return self.node(node_id) / "uring.toml"

    def client(self, name: str) -> Path:
        return self.path / f"client-{name}"

    def addresses(self) -> dict[int, Address]:
        """Return each node's advertised address, read from its configuration file."""
        found = {}
        for node_id in self.node_ids():
            address = self._options(node_id).get("advertise")
            try:
                found[node_id] = Address.parse(str(address or ""))
            except ValueError:
                file = str(self.configuration(node_id))
                raise InputError(file, 'no valid line advertise = "HOST:PORT"') from None
        return found

    def endpoints(self, members: Mapping[int, Address]) -> list[Address]:
        """Return the addresses that the admin uses to connect to these nodes."""
        return list(members.values())

    def shared_names(self) -> list[str]:
        """Return the host names that ``--name`` added to every node's certificate."""
        names = []
        own = []
        for node_id, address in self.addresses().items():
            file = self.node(node_id) / "node.pem"
            pem = read_pem(file)
            try:
                names.append(host_names(x509.load_pem_x509_certificate(pem)))
            except ValueError:
                raise InputError(str(file), "it is not a PEM certificate") from None
            own.append([node_name(node_id), *address.names])
        common = [name for first in names[:1] for name in first if all(name in x for x in names)]
        return [name for name in common if not all(name in each for each in own)]

    @property
    def requires_certificates(self) -> bool:
        """Whether any node is configured to require client certificates."""
        return any("client-ca" in self._options(each) for each in self.node_ids())

    def create(
        self, addresses: Sequence[Address], names: Sequence[str], lifetime: timedelta
    ) -> None:
        """Write a new cluster's files.  If an error occurs, no files are left behind.

        ``names`` are extra host names to include in every node's certificate.
        """
        members = dict(enumerate(addresses, 1))
        _require_distinct(addresses)
        # Give the CA a unique name, because a client that trusts several clusters looks up each CA
        # by name.
        authority = new_authority(f"uring authority {secrets.token_hex(4)}")
        token_id, secret = new_id_and_secret()
        forming = templates.forming(members, f"{token_id}:{digest(secret).hex()}")
        with new_folder(self.path, 0o700) as new:
            keep_out_of_git(new)
            pair = {"ca.pem": authority.certificate_pem, "ca.key": authority.key_pem}
            write_folder(new / "authority", 0o700, pair)
            admin = {
                "config.toml": templates.admin_settings(self.endpoints(members)).encode(),
                "ca.pem": authority.certificate_pem,
                "token": f"{token_id}.{secret}\n".encode(),
            }
            write_folder(new / "admin", 0o700, admin)
            for node_id, address in members.items():
                files = self._node_files(authority, node_id, address, names, lifetime, forming)
                write_folder(ClusterFolder(new).node(node_id), 0o755, files)
            self._complete(new, members)

    def add_node(
        self, address: Address, node_id: int | None, names: Sequence[str], lifetime: timedelta
    ) -> int:
        """Write the folder for a new node, and return the node's ID.

        The node must still be added to the running cluster with ``uring members add``.
        """
        authority = self._authority()
        others = self.addresses()
        if not others:
            raise ValueError(f"{self.path} contains no node folders, so the members are unknown")
        _require_distinct([*others.values(), address])
        node_id = node_id or max(others) + 1
        joining = templates.joining(list(others.values()))
        if self.requires_certificates:
            joining += f'client-ca = "{_CLIENT_CA["client-ca"]}"\n'
        names = [*self.shared_names(), *names]
        files = self._node_files(authority, node_id, address, names, lifetime, joining)
        with new_folder(self.node(node_id), 0o755) as new:
            keep_out_of_git(self.path)  # the folder may have no .gitignore yet
            write_files(new, files)
        return node_id

    def introduce_to_founder(self, address: Address) -> Path | None:
        """Add ``address`` to the first node's peers if the cluster started with one or two nodes.

        If the first node loses its disk, it needs a peer to find the existing cluster.  With only
        itself in its configuration, it would create a second cluster.

        Return the path of the changed configuration file, or None if nothing changed.
        """
        founder = self.node_ids()[0]
        options = self._options(founder)
        if "initial-cluster" not in options or str(options["initial-cluster"]).count(",") > 1:
            return None
        peers = [*options.get("peers", ()), str(address)]
        set_options(self.configuration(founder), {"peers": list(dict.fromkeys(peers))})
        return self.configuration(founder)

    def add_client(self, name: str, lifetime: timedelta) -> None:
        """Write a client's folder, with a certificate whose common name is ``name``."""
        authority = self._authority()
        settings = templates.client_settings(name, self.endpoints(self.addresses()))
        files = {"config.toml": settings.encode(), "ca.pem": authority.certificate_pem}
        with new_folder(self.client(name), 0o755) as new:
            keep_out_of_git(self.path)
            write_files(new, files | _client_files(authority, name, lifetime))

    def require_certificates(self, lifetime: timedelta) -> None:
        """Configure the nodes to require client certificates, and issue one for the admin."""
        authority = self._authority()
        if not exists(self.admin / "client.pem"):
            # Use a name with a space, which --client does not allow.  No client can then have the
            # same name, so a role granted to a client never applies to this certificate.
            write_files(self.admin, _client_files(authority, "uring admin", lifetime))
        for node_id in self.node_ids():
            if "client-ca" not in self._options(node_id):
                set_options(self.configuration(node_id), _CLIENT_CA)

    def renew(self, names: Sequence[str], lifetime: timedelta) -> dict[Path, x509.Certificate]:
        """Reissue all node and client certificates, adding ``names`` to the nodes' certificates.

        The private keys are reused, so even a partial renewal cannot leave a certificate that does
        not match its key.
        """
        authority = self._authority()
        certificates = {}
        files = {self.node(each) / "node.pem": names for each in self.node_ids()}
        if not files:
            raise ValueError(f"{self.path} contains no node folders")
        files |= dict.fromkeys(sorted(self.path.glob("*/client.pem")), ())
        for file, more_names in files.items():
            pem = read_pem(file)
            try:
                certificates[file] = renewed(authority, pem, more_names, lifetime)
            except ValueError as problem:
                raise InputError(str(file), str(problem)) from None
        keep_out_of_git(self.path)
        for file, certificate in certificates.items():
            rewrite_file(file, certificate.public_bytes(Encoding.PEM))
        return certificates

    def _node_files(
        self,
        authority: KeyPair,
        node_id: int,
        address: Address,
        names: Sequence[str],
        lifetime: timedelta,
        membership: str,
    ) -> dict[str, bytes]:
        hosts = [node_name(node_id), *self._own_names(address), *names]
        pair = issue(authority, node_name(node_id), hosts, lifetime)
        texts = self._node_texts(node_id, address, membership)
        return {name: text.encode() for name, text in texts.items()} | {
            "ca.pem": authority.certificate_pem,
            "node.pem": pair.certificate_pem,
            "node.key": pair.key_pem,
        }

    def _own_names(self, address: Address) -> list[str]:
        return address.names

    def _node_texts(self, node_id: int, address: Address, membership: str) -> dict[str, str]:
        return {
            "uring.toml": templates.node_configuration(node_id, address, membership),
            "uring.service": templates.systemd_unit(),
        }

    def _complete(self, new: Path, members: Mapping[int, Address]) -> None:
        """Hook for subclasses to add files to ``new`` before its contents move to :attr:`path`."""

    def _options(self, node_id: int) -> dict[str, Any]:
        return TomlFile(self.configuration(node_id)).content

    def _authority(self) -> KeyPair:
        if not self.exists:
            raise ValueError(
                f"{self.path} contains no certificate authority; name the folder that `uring "
                "init` wrote: --dir DIR"
            )
        folder = self.path / "authority"
        texts = read_pem(folder / "ca.pem"), read_pem(folder / "ca.key")
        try:
            return KeyPair.from_pem(*texts)
        except ValueError as problem:
            raise InputError(str(folder), str(problem)) from None


def _require_distinct(addresses: Sequence[Address]) -> None:
    for address in addresses:
        if addresses.count(address) > 1:
            raise ValueError(f"two nodes cannot have the address {address}; write HOST:PORT")
        if address.is_loopback != addresses[0].is_loopback:
            raise ValueError(
                f"{addresses[0]} and {address} cannot reach each other, because one is a loopback "
                "address; write the addresses that the other machines use"
            )


def _client_files(authority: KeyPair, name: str, lifetime: timedelta) -> dict[str, bytes]:
    pair = issue(authority, name, (), lifetime)
    return {"client.pem": pair.certificate_pem, "client.key": pair.key_pem}
