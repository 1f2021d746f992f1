"""A cluster on this machine that runs from the files of ``uring init``."""

from __future__ import annotations

from typing import Any

from uring.cli.init.folders import ClusterFolder
from uring.cli.local.cluster import Cluster
from uring.cli.local.server import UringServer
from uring.client import Client
from uring.inputs.files import read_secret


class _ConfiguredServer(UringServer):
    def arguments(self) -> list[str]:
        return ["--config", str(self.data_dir.parent / "uring.toml")]


class SecureCluster(Cluster):
    """Its nodes use TLS and tokens, and add each other as members.  Raises ValueError."""

    scheme = "https://"

    def __init__(self, folder: ClusterFolder, reactor: Any) -> None:
        super().__init__((), folder.path, reactor=reactor)
        self.ca, self.token_file = str(folder.admin / "ca.pem"), str(folder.admin / "token")
        self._token = read_secret(self.token_file, self.token_file)
        self.servers = [
            _ConfiguredServer(
                node_id,
                address.port,
                host=address.host,
                data_dir=folder.node(node_id) / "data",
                log_file=self.directory / f"node-{node_id}.log",
                reactor=reactor,
            )
            for node_id, address in folder.addresses().items()
        ]
        self.clients = [self.client_of(server) for server in self.servers]

    def client_of(self, server: UringServer) -> Any:
        endpoint = self.scheme + server.address
        return Client(endpoint, reactor=self._reactor, retry=False, ca=self.ca, token=self._token)

    async def _add_members(self, timeout: float) -> None:
        """The nodes do this by themselves."""
