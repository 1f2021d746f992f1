"""Single nodes of uring and etcd, with their default settings, and their own tools."""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from http.client import HTTPException
from pathlib import Path
from typing import Any

from bench.cluster import ClusterFailed, fetch
from contrib.cluster import free_ports
from uring.cli.local_cluster import node as launcher

PATIENCE_SECONDS = 1800.0
ETCD_QUOTA = 64 << 30


class Node:
    """One process.  ``program`` is etcd's path, or the root of a checkout of uring."""

    def __init__(self, program: Path, directory: Path, number: int) -> None:
        self.program, self.number = program, number
        self.data = directory / f"node-{number}"
        self.log_file = directory / f"node-{number}.log"
        self.port, self.etcd_port = free_ports(2)
        self.wrapper: Sequence[str] = ()
        """A command that runs the node's command."""
        self._process: subprocess.Popen[bytes] | None = None

    def command(self) -> list[str]:
        raise NotImplementedError

    def environment(self) -> dict[str, str]:
        return dict(os.environ)

    def add(self, member: Node) -> None:
        """Start ``member``, and return once it has received the store from this node."""
        raise NotImplementedError

    def remove(self, member: Node) -> None:
        raise NotImplementedError

    def back_up(self, file: Path) -> None:
        raise NotImplementedError

    def restore(self, file: Path) -> None:
        """Create the data directory from a backup."""
        raise NotImplementedError

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process and self._process.poll() is None else None

    def launch(self) -> None:
        with self.log_file.open("ab") as log:
            self._process = subprocess.Popen(
                [*self.wrapper, *self.command()],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                env=self.environment(),
            )

    def start(self) -> None:
        """Start the node, and wait for its first linearizable read."""
        self.launch()
        self.wait_for("a start", lambda: self.call_etcd("kv/range", key="YQ=="))

    def stop(self, *, kill: bool = False) -> None:
        if self._process is not None:
            (self._process.kill if kill else self._process.terminate)()
            self._process.communicate()
            self._process = None

    def discard(self) -> None:
        self.stop(kill=True)
        shutil.rmtree(self.data, ignore_errors=True)

    def disk_bytes(self) -> int:
        return int(subprocess.run(["du", "-sB1", self.data], capture_output=True).stdout.split()[0])

    def call_etcd(self, path: str, **request: object) -> dict[str, Any]:
        reply: dict[str, Any] = json.loads(fetch(self.etcd_port, "POST", f"/v3/{path}", request))
        return reply

    def wait_for(self, what: str, check: Callable[[], Any]) -> Any:
        """Return the first true result of ``check``.  Raises :exc:`ClusterFailed`."""
        end = time.monotonic() + PATIENCE_SECONDS
        problem = ""
        while time.monotonic() < end and self.pid:
            try:
                if found := check():
                    return found
            except (OSError, HTTPException) as error:
                problem = str(error)
            time.sleep(0.05)
        said = self.log_file.read_text(errors="replace")[-1000:]
        raise ClusterFailed(f"{what} of node {self.number} has failed: {problem}\n{said}")

    def _run(self, *command: object) -> None:
        words = list(map(str, command))
        done = subprocess.run(words, env=self.environment(), capture_output=True, text=True)
        if done.returncode:
            raise ClusterFailed(f"{' '.join(words)}: {done.stderr[-1000:]}")


class UringNode(Node):
    peer: Node | None = None
    """The node whose cluster this one joins."""

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def command(self) -> list[str]:
        return [
            *(sys.executable, "-P", launcher.__file__, "-n", "--pidfile=", "uring"),
            *(f"--id={self.number}", f"--endpoint={self.address}", f"--data-dir={self.data}"),
            f"--etcd=127.0.0.1:{self.etcd_port}",
            f"--peer=127.0.0.1:{self.peer.port}" if self.peer else "--bootstrap",
        ]

    def environment(self) -> dict[str, str]:
        return {**os.environ, "PYTHONPATH": str(self.program / "src")}

    def status(self) -> dict[str, Any]:
        status: dict[str, Any] = json.loads(fetch(self.port, "GET", "/status"))
        return status

    def add(self, member: Node) -> None:
        assert isinstance(member, UringNode)
        member.peer = self
        member.launch()

        def is_voter() -> bool:
            found = [each for each in self.status()["members"] if each["id"] == member.number]
            if not found:  # The request times out, but the node is added nevertheless.
                fetch(self.port, "POST", f"/node/{member.number}", {"address": member.address}, 1)
            return any(each["voter"] for each in found)

        member.wait_for("the transfer", is_voter)

    def remove(self, member: Node) -> None:
        fetch(self.port, "DELETE", f"/node/{member.number}")

    def back_up(self, file: Path) -> None:
        self._run(sys.executable, "-m", "uring", "-e", self.address, "backup", file)

    def restore(self, file: Path) -> None:
        options = ("--id", self.number, "--advertise", self.address, "--data-dir", self.data)
        self._run(sys.executable, "-m", "uring", "restore", file, *options)


class EtcdNode(Node):
    others: Sequence[EtcdNode] = ()
    member_id = ""

    @property
    def peer_url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def _membership(self) -> list[str]:
        members = (f"n{each.number}={each.peer_url}" for each in (*self.others, self))
        return [
            *(f"--name=n{self.number}", f"--data-dir={self.data}"),
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster={','.join(members)}",
        ]

    def command(self) -> list[str]:
        client = f"http://127.0.0.1:{self.etcd_port}"
        return [
            *(str(self.program), *self._membership(), "--log-level=error"),
            *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
            *(f"--listen-peer-urls={self.peer_url}", f"--quota-backend-bytes={ETCD_QUOTA}"),
            f"--initial-cluster-state={'existing' if self.others else 'new'}",
        ]

    def add(self, member: Node) -> None:
        assert isinstance(member, EtcdNode)
        reply = self.call_etcd("cluster/member/add", peerURLs=[member.peer_url], isLearner=True)
        member.others, member.member_id = [self], reply["member"]["ID"]
        member.launch()

        def has_caught_up() -> bool:
            wanted = int(self.call_etcd("maintenance/status")["raftIndex"])
            applied = int(member.call_etcd("maintenance/status").get("raftAppliedIndex", 0))
            return applied >= max(1, wanted - 100)

        member.wait_for("the transfer", has_caught_up)

    def remove(self, member: Node) -> None:
        assert isinstance(member, EtcdNode)
        self.call_etcd("cluster/member/remove", ID=member.member_id)

    def back_up(self, file: Path) -> None:
        endpoints = f"--endpoints=127.0.0.1:{self.etcd_port}"
        self._run(self.program.with_name("etcdctl"), endpoints, "snapshot", "save", file)

    def restore(self, file: Path) -> None:
        # etcd 3.4 has no etcdutl, and from 3.6 on, etcdctl does not restore.
        tools = (self.program.with_name(name) for name in ("etcdutl", "etcdctl"))
        tool = next(each for each in tools if each.exists())
        self._run(tool, "snapshot", "restore", file, *self._membership())
