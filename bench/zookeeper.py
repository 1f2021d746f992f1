"""ZooKeeper from Debian's package zookeeper, or from the directory $ZOOKEEPER_HOME."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

from bench.cluster import NODES
from bench.programs import ProgramCluster
from contrib.cluster import free_ports
from contrib.disks import Folder

_DEBIAN_JAR = Path("/usr/share/java/zookeeper.jar")
_SETTINGS = "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=data\nadmin.enableServer=false\n"
"""Those of the sample configuration."""


def class_path() -> str | None:
    """Return the class path of the server, or None if it or Java is not installed."""
    if shutil.which("java") is None:
        return None
    if home := os.environ.get("ZOOKEEPER_HOME"):
        return f"{home}/lib/*"
    return str(_DEBIAN_JAR) if _DEBIAN_JAR.exists() else None


class ZooKeeper(ProgramCluster):
    """An ensemble of ZooKeeper.  Only its Python client is measured."""

    name = "zookeeper"

    def __init__(self, directory: Path, disk: type[Folder]) -> None:
        super().__init__(directory, disk)
        self._election_ports = free_ports(NODES)

    def version(self) -> str:
        """Return the version of ZooKeeper."""
        command = ["java", "-cp", class_path() or "", "org.apache.zookeeper.Version", "--short"]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    def command(self, node: int) -> list[str]:
        """See Cluster.  This also writes the configuration."""
        place = self.directory / f"node-{node}"
        (place / "data").mkdir(exist_ok=True)
        (place / "data" / "myid").write_text(str(node + 1))
        lines = [f"clientPort={self.ports[node]}", "clientPortAddress=127.0.0.1"]
        for other, election_port in enumerate(self._election_ports):
            peer_port = self.ports[NODES + 1 + other]
            lines.append(f"server.{other + 1}=127.0.0.1:{peer_port}:{election_port}")
        (place / "zoo.cfg").write_text(_SETTINGS + "\n".join(lines) + "\n")
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return ["java", "-cp", class_path() or "", main, "./zoo.cfg"]

    def _mode(self, node: int) -> str:
        """Return "leader", "follower", or nothing while the node does not serve."""
        with socket.create_connection(("127.0.0.1", self.ports[node]), timeout=5) as connection:
            connection.sendall(b"srvr")
            with connection.makefile() as answer:
                return answer.read().partition("Mode: ")[2].partition("\n")[0]

    def leader_of(self, node: int) -> int | None:
        """See Cluster."""
        if not self._mode(node):
            return None
        return next((other for other in self.processes if self._mode(other) == "leader"), None)
