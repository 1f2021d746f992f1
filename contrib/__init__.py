"""The library that the tests, the benchmarks and the scripts in ``bin`` use to run local clusters.

It is not part of the wheel.  ``README.md`` lists its files; read ``cluster.py`` first.

It needs uring's dependencies, and PyYAML for ``bin/acceptance``.  If uring is not installed, it is
imported from ``src``.
"""

import sys
from importlib.util import find_spec
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
"""The checkout."""

if find_spec("uring") is None:
    sys.path.insert(0, str(ROOT / "src"))

import uring  # noqa: E402

SOURCE = Path(uring.__file__).resolve().parent.parent
"""Where uring is imported from: ``src``, or an installed wheel."""

from contrib.clients import RaftClient  # noqa: E402
from contrib.cluster import Cluster, Node, read_config, rotate  # noqa: E402
from uring.cli.local_cluster.server import UringServer  # noqa: E402

__all__ = [
    "ROOT",
    "SOURCE",
    "Cluster",
    "Node",
    "RaftClient",
    "UringServer",
    "read_config",
    "rotate",
]
