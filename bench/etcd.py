"""etcd from the variable ETCD, or from the PATH."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

from bench.cluster import NODES, fetch
from bench.programs import ProgramCluster
from contrib.disks import Folder


def program() -> str | None:
    """Return the path of etcd, or None if it is not installed."""
    return shutil.which(os.environ.get("ETCD") or "etcd")


def version_of(path: str) -> str:
    output = subprocess.run([path, "--version"], capture_output=True, text=True, check=True).stdout
    return output.splitlines()[0].rpartition(" ")[2]


class Etcd(ProgramCluster):
    """A cluster of etcd."""

    name = "etcd"
    protocol = "grpc"
    http = "gateway"
    shares_connections = True
    sync_metric = "etcd_disk_wal_fsync_duration_seconds"

    def __init__(self, directory: Path, disk: type[Folder], path: str) -> None:
        super().__init__(directory, disk)
        self._program = os.path.abspath(shutil.which(path) or path)

    def version(self) -> str:
        """Return the version of etcd."""
        return version_of(self._program)

    def command(self, node: int) -> list[str]:
        """See Cluster."""
        peers = [f"http://127.0.0.1:{port}" for port in self.ports[NODES + 1 :]]
        members = [f"n{other}={peers[other]}" for other in range(max(NODES, node + 1))]
        client = f"http://127.0.0.1:{self.ports[node]}"
        return [
            self._program,
            *("--name", f"n{node}", "--data-dir", "data", "--log-level", "error"),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peers[node], "--initial-advertise-peer-urls", peers[node]),
            *("--initial-cluster", ",".join(members)),
            *("--initial-cluster-state", "new" if node < NODES else "existing"),
            *("--quota-backend-bytes", str(8 << 30)),
        ]

    def _status(self, node: int) -> dict[str, Any]:
        text = fetch(self.ports[node], "POST", "/v3/maintenance/status", {})
        status: dict[str, Any] = json.loads(text)
        return status

    def leader_of(self, node: int) -> int | None:
        """See Cluster."""
        members = {
            self._status(other)["header"]["member_id"]: other
            for other in self.processes
            if other < NODES
        }
        return members.get(self._status(node).get("leader"))

    def term(self, node: int) -> int:
        """See Cluster."""
        return int(self._status(node)["raftTerm"])

    def add_learner(self) -> None:
        """See Cluster."""
        peer = f"http://127.0.0.1:{self.ports[2 * NODES + 1]}"
        body = {"peerURLs": [peer], "isLearner": True}
        fetch(self.ports[self.leader()], "POST", "/v3/cluster/member/add", body)
        self.launch(NODES)

    def has_caught_up(self) -> bool:
        """See Cluster: the node has applied almost all entries."""
        wanted = int(self._status(self.leader())["raftIndex"])
        return int(self._status(NODES).get("raftAppliedIndex", 0)) >= wanted - 1000
