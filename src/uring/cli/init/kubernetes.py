"""The folder of a cluster with manifests for Kubernetes."""

from __future__ import annotations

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
from uring.cli.init.atomic_writes import replace_file, write_files, write_folder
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
"""The path for each key of the Secret.  All pods share a template, so each one mounts all files."""


def namespace_name(text: str) -> str:
    """Raises ValueError unless Kubernetes accepts this name."""
    if not re.fullmatch(_NAMESPACE, text):
        raise ValueError(
            f"{text!r} is not a valid namespace; use up to 63 lowercase letters, digits and hyphens"
        )
    return text


@frozen
class KubernetesFolder(ClusterFolder):
    """The folders of the nodes become a Secret, which the pods of a StatefulSet mount."""

    namespace: str
    image: str = ""
    """For new manifests."""
    creates_namespace: bool = False

    @classmethod
    def at(cls, path: Path) -> Self | None:
        """Return the cluster at ``path``, unless ``uring init`` has written no manifests there."""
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

    def pods(self) -> tuple[Address, ...]:
        """Return the addresses of the nodes.  The resolver appends the domain of the cluster."""
        domain = f"uring-nodes.{self.namespace}.svc"
        return tuple(Address(f"uring-{each}.{domain}", DEFAULT_PORT) for each in _NODE_IDS)

    def service_names(self) -> list[str]:
        name = f"uring.{self.namespace}"
        return ["uring", name, f"{name}.svc", f"{name}.svc.cluster.local"]

    def endpoints(self, members: Mapping[int, Address]) -> list[Address]:
        """Return the address of ``kubectl port-forward``."""
        return [Address("127.0.0.1", DEFAULT_PORT)]

    def add_node(
        self, address: Address, node_id: int | None, names: Sequence[str], lifetime: timedelta
    ) -> int:
        raise ValueError(
            "the manifests are for three nodes; to replace one, delete its pod and its volume, and "
            'use "uring members remove" and "uring members add"'
        )

    def update_secrets(self) -> None:
        """Write the Secret again, from the folders of the nodes."""
        replace_file(self.secrets, self._secrets(self.path))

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
        if self.creates_namespace:  # kubectl applies the files in the order of their names
            files["namespace.yaml"] = self._manifest("namespace.yaml")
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
