"""Clusters of other systems, whose nodes need nothing but a command."""

import subprocess
from pathlib import Path

from bench.cluster import Cluster


class _Program:
    """See :class:`bench.cluster.Process`."""

    def __init__(self, command: list[str], directory: Path, log_file: Path) -> None:
        with log_file.open("ab") as output:
            self._process = subprocess.Popen(command, stdout=output, stderr=output, cwd=directory)

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process.poll() is None else None

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


class ProgramCluster(Cluster):
    def command(self, node: int) -> list[str]:
        """Return the command that starts a node in its directory."""
        raise NotImplementedError

    def _spawn(self, node: int) -> _Program:
        place = self.place(node)  # first, because the command may write a file to it
        return _Program(self.command(node), place, self.log_file(node))
