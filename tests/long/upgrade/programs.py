"""Releases in environments of their own, and nodes that run either program."""

from __future__ import annotations

import subprocess
import sys
import venv
from pathlib import Path

from contrib import ROOT, Cluster, UringServer
from uring.cli.local_cluster import node as launcher

RELEASES = {"7958a1a": 1, "e46cad5": 3, "ad95e4d0": 4, "79edd2db": 4, "d5c3699d": 4, "436262e6": 4}
"""The commit of each release that can be upgraded node by node, and its cluster version."""
TIMERS_VERSION = 4
"""Releases with this cluster version or a later one have timers."""
CURRENT = Path(sys.executable)


def install_release(commit, directory):
    """Install the release from git, unless this was done before, and return its interpreter."""
    python, installed = directory / "bin" / "python", directory / "installed"
    if not installed.exists():
        print(f"installing {commit} in {directory}", flush=True)
        venv.create(directory, clear=True, symlinks=True, with_pip=True)
        source = f"git+{ROOT.as_uri()}@{commit}"
        subprocess.run([python, "-I", "-m", "pip", "install", "--quiet", source], check=True)
        installed.touch()
    return python


class Node(UringServer):
    """A node that is started with the interpreter ``python``, and the uring installed there."""

    python = CURRENT

    def command(self):
        # By path, because a release may keep this module under another name.
        self.launcher = ("-P", launcher.__file__)
        words = super().command()
        # -I ignores PYTHONPATH, which leads to this checkout.
        return words if self.python == CURRENT else [str(self.python), "-I", *words[1:]]


class MixedCluster(Cluster):
    """A cluster whose servers are :class:`Node`."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        names = ("peers", "bootstrap", "data_dir", "log_file", "options")
        self.servers = [
            Node(each.node_id, each.port, **{name: getattr(each, name) for name in names})
            for each in self.servers
        ]
