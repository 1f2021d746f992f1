"""Generates a cluster folder that is also a Docker Compose project."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path
from typing import Any, Self
from urllib.parse import unquote

import msgspec
from attrs import frozen

from uring.cli.init import compose_file, templates
from uring.cli.init.addresses import DEFAULT_PORT, Address
from uring.cli.init.atomic_writes import rewrite_file, write_files
from uring.cli.init.folders import ClusterFolder
from uring.utils.inputs.files import read_bytes, read_text

CONTAINERFILE = "contrib/container/Containerfile"
SHARED_NAME = "uring"
"""The host name that all nodes share on the project's network."""
_FILE = "compose.yaml"
_FILES = (_FILE, "compose.yml", "docker-compose.yml", "docker-compose.yaml")
"""The file names that Compose looks for, in order of preference."""


def addresses(count: int) -> tuple[Address, ...]:
    return tuple(Address(f"uring-{number}", DEFAULT_PORT) for number in range(1, count + 1))


@frozen
class ComposeFolder(ClusterFolder):
    """A cluster folder in which each node is a Compose service that mounts its own subfolder."""

    port: int
    """The host port that node 1 publishes.  The other nodes use consecutive ports."""
    image: str | None = None
    """The image for a new project, or None to build it from source."""
    aliases: Sequence[str] = ()
    """Additional host names that all nodes of a new project share."""
    file_name: str = _FILE

    @classmethod
    def at(cls, path: Path) -> Self | None:
        """Return the Compose project that ``uring init`` wrote at ``path``, or None."""
        for name in _FILES:
            with suppress(ValueError):
                text = read_text(path / name)
                if "x-uring-node" in text:
                    return cls(path, _first_port(text), file_name=name)
        return None

    @property
    def file(self) -> Path:
        return self.path / self.file_name

    def endpoints(self, members: Mapping[int, Address]) -> list[Address]:
        return [Address("127.0.0.1", self._published(node_id)) for node_id in members]

    def add_node(
        self, address: Address, node_id: int | None, names: Sequence[str], lifetime: timedelta
    ) -> int:
        if address.port != DEFAULT_PORT or address.interface or address.host == SHARED_NAME:
            raise ValueError(f"{address} cannot be a service; write a name such as uring-2")
        node_id = node_id or max(self.node_ids(), default=0) + 1
        text = self._with_service(read_text(self.file), node_id, address)
        if b"\r\n" in read_bytes(self.file):
            text = text.replace("\n", "\r\n")
        super().add_node(address, node_id, names, lifetime)
        _share_key(self.node(node_id))
        _create_backup_folder(self.path, node_id)
        rewrite_file(self.file, text.encode())
        return node_id

    def _node_texts(self, node_id: int, address: Address, membership: str) -> dict[str, str]:
        return {"uring.toml": templates.container_configuration(node_id, address, membership)}

    def _complete(self, new: Path, members: Mapping[int, Address]) -> None:
        aliases = msgspec.json.encode(list(dict.fromkeys([SHARED_NAME, *self.aliases]))).decode()
        text = templates.manifest(_FILE, image=self._image_keys(), aliases=aliases)
        for node_id, address in members.items():
            text = self._with_service(text, node_id, address)
            _share_key(ClusterFolder(new).node(node_id))
            _create_backup_folder(new, node_id)
        write_files(new, {_FILE: text.encode()})

    def _published(self, node_id: int) -> int:
        return self.port + node_id - 1

    def _image_keys(self) -> str:
        if self.image:
            return f'  image: "{self.image}"'
        context = msgspec.json.encode(str(_checkout())).decode().replace("$", "$$")
        return f"""\
  build:
    context: {context}
    dockerfile: {CONTAINERFILE}
  pull_policy: never"""

    def _with_service(self, text: str, node_id: int, address: Address) -> str:
        """Add a node's service to the Compose file ``text``, preserving the user's edits."""
        if self._published(node_id) > 65535:
            raise ValueError(f"there is no port {self._published(node_id)}; choose a lower --id")
        service = f"""\
"{address.host}":
  <<: *node
  ports: ["127.0.0.1:{self._published(node_id)}:{DEFAULT_PORT}"]
  volumes:
    - ./node-{node_id}:/etc/uring:ro,z
    - data-{node_id}:/data
    - ./backups-{node_id}:/backups:z
"""
        additions = {"services": service, "volumes": f"data-{node_id}:\n"}
        return compose_file.add_entries(text, str(self.file), additions)


def _first_port(text: str) -> int:
    """Return node 1's host port, inferred from the first node service that publishes a port."""
    # If the file is invalid, return the default port rather than fail.  Only adding a node needs a
    # valid file, and that operation reports the error itself.
    with suppress(ValueError, AttributeError, TypeError):
        for service in compose_file.load(text, _FILE).get("services", {}).values():
            node = re.search(r"\bnode-([0-9]+)\b.*/etc/uring", str(service.get("volumes")))
            ports = [port for port in map(_host_port, service.get("ports", ())) if port]
            if node and ports:
                return ports[0] - int(node[1]) + 1
    return DEFAULT_PORT


def _host_port(entry: str | Mapping[str, Any]) -> int | None:
    """Return the host port from a ``ports`` entry.  For ``${VAR:-PORT}``, return PORT."""
    text = entry if isinstance(entry, str) else f"{entry.get('published')}:{entry.get('target')}"
    found = re.search(rf"(?:^|:-?)([0-9]+)\}}?:{DEFAULT_PORT}(?:/tcp)?$", text)
    return int(found[1]) if found else None


def _share_key(node: Path) -> None:
    """Make the node's private key world-readable, so that the container's user can read it.

    A chown to that user would require root.  The key is still safe from other users on the host,
    because they cannot enter the cluster's folder.
    """
    (node / "node.key").chmod(0o644)


def _create_backup_folder(project: Path, node_id: int) -> None:
    """Keep a node's backups on the host, where ``down --volumes`` does not delete them.

    The mode lets the container's user write, and is safe for the reason in :func:`_share_key`.
    """
    folder = project / f"backups-{node_id}"
    folder.mkdir(exist_ok=True)
    folder.chmod(0o777)


def _checkout() -> Path:
    """Find the uring checkout that Compose builds the image from, or raise ValueError."""
    for folder in _possible_checkouts():
        if (folder / CONTAINERFILE).is_file() and (folder / "src/uring").is_dir():
            return folder
    raise ValueError(
        "Compose builds the image from a checkout of uring; run this command in one, or name an "
        "image that you have built: --image IMAGE"
    )


def _possible_checkouts() -> Iterator[Path]:
    yield from (Path.cwd(), *Path.cwd().parents)
    # If uring was installed from a local folder, the installer recorded that folder's path.
    with suppress(PackageNotFoundError):
        origin = msgspec.json.decode(distribution("uring").read_text("direct_url.json") or "{}")
        if origin.get("url", "").startswith("file:///"):
            yield Path(unquote(origin["url"].removeprefix("file://")))
