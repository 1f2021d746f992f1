"""Names twistd's files after the node's ID, so that a cluster's nodes can share a directory."""

import getopt
import sys
from contextlib import suppress
from pathlib import Path

from twisted.python.usage import Options


def file_name(node_id: int, suffix: str) -> str:
    return f"twistd.{suffix}" if node_id == 1 else f"twistd-{node_id}.{suffix}"


def name_pidfile(config: Options | None, node_id: int) -> None:
    """Do nothing unless ``config`` is twistd's, and has no ``--pidfile``."""
    if config is None or config.get("pidfile") != "twistd.pid":
        return
    with suppress(getopt.GetoptError):  # another program has called twistd's code
        given, _ = getopt.getopt(sys.argv[1:], config.shortOpt, config.longOpt)
        if "--pidfile" in dict(given):
            return
    # twistd checks the file before it changes to --rundir, and writes it afterwards.
    config["pidfile"] = str(Path(file_name(node_id, "pid")).absolute())
