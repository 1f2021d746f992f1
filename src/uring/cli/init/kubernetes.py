"""Generates a cluster folder with Kubernetes manifests."""

import re
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from textwrap import indent
from typing import Self

from attrs import frozen

from uring.cli.init import templates
from uring.cli.init.addresses import DEFAULT_PORT, Address
from uring.cli.init.atomic_writes import rewrite_file, write_files, write_folder
from uring.cli.init.folders import ClusterFolder
from uring.utils.inputs.files import read_text

_NODE_IDS = (1, 2, 3)
_MANIFESTS = "kubernetes"
_SECRETS = "secrets.yaml"
_NAMESPACE = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_SECRET_FILES = {
    f"node-{node_id}.{name}": f"node-{node_id}/{name}"
    for node_id in _NODE_IDS
    for name in ("uring.toml", "ca.pem", "node.pem", "node.key")
}
"""Maps each key of the Kubernetes Secret to the file path at which it is mounted.

Every pod mounts the files of all nodes, because the pods share one template.
"""


def namespace_name(text: str) -> str:
    """Return ``text`` if it is a valid Kubernetes namespace name, else raise ValueError."""
    if not re.fullmatch(_NAMESPACE, text):
        raise ValueError(
            f"{text!r} is not a valid namespace; use up to 63 lowercase letters, digits and hyphens"
        )
    return text


@frozen
class KubernetesFolder(ClusterFolder):
    """A cluster folder whose node files become a Secret, mounted by a StatefulSet's pods."""

    namespace: str
    image: str = ""
    """The container image, needed only when writing new manifests."""
    creates_namespace: bool = False

    @classmethod
    def at(cls, path: Path) -> Self | None:
        """Return the Kubernetes cluster folder that ``uring init`` wrote at ``path``, or None."""
        with suppress(ValueError):
            text = read_text(path / _MANIFESTS / _SECRETS)
            if found := re.search(rf'name: uring-nodes\n  namespace: "({_NAMESPACE})"', text):
                return cls(path, found[1])
        return None

    @property
    def manifests(self) -> Path:
        return self.path / _MANIFESTS

    @property
    def secrets(self) -> Path:
        return self.manifests / _SECRETS

    @property
    def namespace_file(self) -> Path:
        """Not among the manifests, because deleting the namespace would delete the backups."""
        return self.path / "namespace.yaml"

    def pods(self) -> tuple[Address, ...]:
        """Return the pods' addresses, without the cluster domain, which the DNS resolver adds."""
        domain = f"uring-nodes.{self.namespace}.svc"
        return tuple(Address(f"uring-{each}.{domain}", DEFAULT_PORT) for each in _NODE_IDS)

    def service_names(self) -> list[str]:
        name = f"uring.{self.namespace}"
        return ["uring", name, f"{name}.svc", f"{name}.svc.cluster.local"]

    def endpoints(self, members: Mapping[int, Address]) -> list[Address]:
        """Return the local address that ``kubectl port-forward`` listens on."""
        return [Address("127.0.0.1", DEFAULT_PORT)]

    def add_node(
        self, address: Address, node_id: int | None, names: Sequence[str], lifetime: timedelta
    ) -> int:
        raise ValueError(
            "the manifests are for three nodes; to replace one, delete its pod and its volume, and "
            'use "uring members remove" and "uring members add"'
        )

    def update_secrets(self) -> None:
        """Regenerate the Secret's manifest from the node folders."""
        rewrite_file(self.secrets, self._secrets(self.path))

    def _own_names(self, address: Address) -> list[str]:
        return [*address.names, f"{address.host}.cluster.local"]

    def _node_texts(self, node_id: int, address: Address, membership: str) -> dict[str, str]:
        return {"uring.toml": templates.container_configuration(node_id, address, membership)}

    def _complete(self, new: Path, members: Mapping[int, Address]) -> None:
        items = "\n".join(f"- {{key: {key}, path: {path}}}" for key, path in _SECRET_FILES.items())
        files = {
            _SECRETS: self._secrets(new),
            "uring.yaml": self._manifest("uring.yaml", items=indent(items, " " * 14)),
        }
        if self.creates_namespace:
            write_files(new, {self.namespace_file.name: self._manifest("namespace.yaml")})
        write_folder(new / _MANIFESTS, 0o755, files)
        write_files(new, {"restore.yaml": self._manifest("restore.yaml")})

    def _secrets(self, folder: Path) -> bytes:
        files = "\n".join(
            f"  {key}: {b64encode((folder / path).read_bytes()).decode()}"
            for key, path in _SECRET_FILES.items()
        )
        authority = indent(read_text(folder / "node-1/ca.pem").strip(), "    ")
        return self._manifest(_SECRETS, files=files, authority=authority)

    def _manifest(self, name: str, **values: str) -> bytes:
        values |= {"namespace": f'"{self.namespace}"', "image": f'"{self.image}"'}
        return templates.manifest(name, **values).encode()
