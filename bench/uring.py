"""uring, from this checkout or from another one."""

import json
import os
import subprocess
import sys
from functools import partial
from http.client import HTTPException
from pathlib import Path
from typing import Any

from bench.cluster import NODES, Cluster, ClusterFailed, fetch
from contrib import ROOT
from contrib.blocking_cluster import BlockingCluster, BlockingNode
from contrib.disks import Folder
from uring.cli.local_cluster import node as launcher
from uring.cli.local_cluster.server import NodeStopped

_EXEC = "import os, sys; os.execvp(sys.argv[1], sys.argv[1:])"
"""A local node always starts with ``sys.executable``.  This replaces it and keeps the PID."""


class Uring(Cluster):
    """A cluster of the checkout ``root``; the libraries in its folder ``.venv`` are used, too."""

    protocol = "websocket"
    http = "rest"
    sync_metric = "uring_log_write_seconds"
    serves_etcd = False
    """Whether the nodes get a port for etcd's clients, which the first release does not have."""
    python: str | None = None
    """Another interpreter for the nodes."""

    def __init__(
        self, directory: Path, disk: type[Folder], root: Path = ROOT, nodes: int = NODES
    ) -> None:
        super().__init__(directory, disk)
        self._root, self._nodes = root, nodes
        self.name = "baseline" if root != ROOT else "uring" if nodes == NODES else "one node"
        self._cluster = BlockingCluster(directory, self.ports[:nodes])
        self.endpoints = self._cluster.endpoints

    def version(self) -> str:
        """Return the commit of the checkout."""
        command = ["git", "-C", str(self._root), "describe", "--always", "--dirty"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def start(self) -> None:
        """See Cluster."""
        self.processes.update({node: self._prepared(node) for node in range(self._nodes)})
        try:
            self._cluster.start()
        except (NodeStopped, TimeoutError) as problem:
            raise ClusterFailed(f"{self.name}: {problem}") from None
        self.leader()

    def stop(self) -> None:
        """See Cluster."""
        self.processes.clear()
        self._cluster.stop()

    def _prepared(self, node: int) -> BlockingNode:
        found = self._cluster.nodes[node]
        found.server.data_dir = self.place(node) / "data"
        found.server.log_file = self.log_file(node)
        found.server.environment = self.environment()
        # By path, because a baseline may keep this module under another name.
        found.server.launcher = ("-P", launcher.__file__)
        if self.python:
            # A local node inherits our sys.path, whose libraries are for another version.
            command = ("env", f"PYTHONPATH={self._root / 'src'}", self.python)
            found.server.launcher = ("-c", _EXEC, *command, *found.server.launcher)
        if self.serves_etcd:
            found.server.options = [f"--etcd=127.0.0.1:{self.etcd_port(node)}"]
        return found

    def _spawn(self, node: int) -> BlockingNode:
        found = self._prepared(node)
        found.start()
        return found

    def etcd_port(self, node: int) -> int:
        """See Cluster."""
        return self.ports[NODES + 1 + node]

    def environment(self) -> dict[str, str]:
        """See Cluster."""
        paths = [self._root / "src"]
        if self._root != ROOT:
            python = f"python{sys.version_info.major}.{sys.version_info.minor}"
            paths += self._root.glob(f".venv/lib/{python}/site-packages")
        return {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, paths))}

    def _status(self, node: int) -> dict[str, Any]:
        status: dict[str, Any] = json.loads(fetch(self.ports[node], "GET", "/status"))
        return status

    def leader_of(self, node: int) -> int | None:
        """See Cluster."""
        leader = self._status(node)["leader"]
        return int(leader) - 1 if leader else None

    def term(self, node: int) -> int:
        """See Cluster."""
        return int(self._status(node)["term"])

    def add_learner(self) -> None:
        """See Cluster."""
        address = self._cluster.add_node(self.ports[NODES]).server.address
        self.launch(NODES)
        self.wait_for("a new member", partial(self._add, address, self.leader()))

    def _add(self, address: str, leader: int) -> bool:
        try:
            fetch(self.ports[leader], "POST", f"/node/{NODES + 1}", {"address": address})
        except (OSError, HTTPException) as problem:
            # A large state takes longer than a request may take; the node is added nevertheless.
            if "504" not in str(problem):
                raise
        return True

    def has_caught_up(self) -> bool:
        """See Cluster: the node has become a voter."""
        members = self._status(self.leader())["members"]
        return any(each["id"] == NODES + 1 and each["voter"] for each in members)
