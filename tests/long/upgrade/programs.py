"""Nodes that run either a release or this checkout."""

import sys
from functools import partial
from pathlib import Path

from contrib import Cluster, UringServer
from uring.cli.local_cluster import node as launcher

CURRENT = Path(sys.executable)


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
        # The participants watch from revision 1.  Every release understands the variable.
        node = partial(Node, environment={"URING_INITIAL_FROM_CLOCK": "false"})
        self.servers = [
            node(each.node_id, each.port, **{name: getattr(each, name) for name in names})
            for each in self.servers
        ]
