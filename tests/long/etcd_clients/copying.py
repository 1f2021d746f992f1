"""``uring copy`` from etcd to uring, and back to another etcd."""

import subprocess
import sys
from base64 import b64encode
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

from tests.long.etcd_clients import RUNNING
from tests.support.etcd import Server

KEYS = 250
"""More than are read together."""
ALL = {"key": "AA==", "range_end": "AA=="}


def check(directory: Path) -> int:
    """Return 1 if keys or values differ after the copies."""
    with ExitStack() as stack:
        servers: list[Server] = []
        for number, kind in enumerate(("etcd", "uring", "etcd")):
            servers += stack.enter_context(RUNNING[kind](directory / str(number), 1))
        for number in range(KEYS):
            key, value = (b64encode(each).decode() for each in (b"\xff%d" % number, b"\0" * number))
            servers[0].call("kv/put", key=key, value=value)
        for source, target in pairwise(servers):
            command = [sys.executable, "-m", "uring", "copy", source.endpoint, target.endpoint]
            subprocess.run(command, check=True)
        before, after = (
            [(each["key"], each.get("value")) for each in server.call("kv/range", **ALL)["kvs"]]
            for server in (servers[0], servers[2])
        )
    print("the copies are equal" if before == after else "the copies differ")
    return int(before != after)
