"""Two masters of a Redis Cluster, between which ``redis-cli`` moves slots."""

import binascii
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Self

from bench.cluster import NODES, ClusterFailed
from bench.programs import ProgramCluster
from bench.ring.storage import make_rows
from contrib.disks import Folder

SERVER = "redis-server"
SLOTS = 16_384
PIPELINE_KEYS = 1000


def version(server: str) -> str:
    return re.findall(r"v=(\S+)", subprocess.check_output([server, "--version"], text=True))[0]


def hash_tags(slots: int) -> dict[int, int]:
    """Return a hash tag for each of the first slots."""
    tags: dict[int, int] = {}
    candidates = count()
    while len(tags) < slots:
        tag = next(candidates)
        slot = binascii.crc_hqx(b"%d" % tag, 0) % SLOTS
        if slot < slots:
            tags[slot] = tag
    return tags


class Masters(ProgramCluster):
    """Redis or Valkey.  Node 0 begins with all slots.  Neither node writes its keys to disk."""

    def __init__(self, name: str, server: str, directory: Path) -> None:
        super().__init__(directory, Folder)
        self.name = name
        self._server = server
        self._cli = server.removesuffix("server") + "cli"

    def command(self, node: int) -> list[str]:
        options = {
            "--bind": "127.0.0.1",
            "--port": self.ports[node],
            "--cluster-enabled": "yes",
            "--cluster-port": self.ports[NODES + node],
            "--save": "",
        }
        return [self._server, *(str(word) for option in options.items() for word in option)]

    def cli(self, node: int, *words: object, data: bytes = b"") -> str:
        command = [self._cli, "-p", *map(str, (self.ports[node], *words))]
        done = subprocess.run(command, input=data, capture_output=True, check=False, timeout=600)
        if done.returncode:
            raise OSError((done.stdout + done.stderr).decode()[-500:])
        return done.stdout.decode().strip()

    def start(self) -> None:
        nodes = (0, 1)
        for node in nodes:
            self.launch(node)
        self.wait_for("the start", lambda: all(self.cli(node, "ping") for node in nodes))
        self.cli(0, "cluster", "addslotsrange", 0, SLOTS - 1)
        self.cli(0, "cluster", "meet", "127.0.0.1", self.ports[1], self.ports[NODES + 1])
        self.wait_for(
            "forming the cluster",
            lambda: all("cluster_state:ok" in self.cli(node, "cluster", "info") for node in nodes),
        )

    def fill(self, slots: int, rows: int) -> None:
        tags = hash_tags(slots)
        commands = []
        for slot, name, value in make_rows(slots, rows):
            key = f"{{{tags[slot]}}}{name}".encode()
            words = (b"$%d\r\n%b\r\n" % (len(word), word) for word in (b"SET", key, value))
            commands.append(b"*3\r\n" + b"".join(words))
        self.cli(0, "--pipe", data=b"".join(commands))

    @contextmanager
    def moving(self, slots: int, rows: int) -> Iterator[Self]:
        """Run with ``rows`` keys in the first ``slots``, and check that the block moves them."""
        try:
            self.start()
            for node in self.processes:
                # By default, a move tries to compress each value, which is in vain for random ones.
                self.cli(node, "config", "set", "rdbcompression", "no")
            self.fill(2 * slots, 2 * rows)
            yield self
            if (moved := int(self.cli(1, "dbsize"))) != rows:
                raise ClusterFailed(f"{self.name} has moved {moved} keys instead of {rows}")
        finally:
            self.stop()

    def time_reshard(self, slots: int) -> float:
        source, target = (self.cli(node, "cluster", "myid") for node in (0, 1))
        began = time.monotonic()
        self.cli(
            0,
            *("--cluster", "reshard", f"127.0.0.1:{self.ports[0]}", "--cluster-yes"),
            *("--cluster-from", source, "--cluster-to", target),
            *("--cluster-slots", slots, "--cluster-pipeline", PIPELINE_KEYS),
        )
        return time.monotonic() - began


@dataclass(frozen=True)
class Redis:
    """Redis Cluster at its fastest: hash tags put the keys in few slots."""

    slots: int
    """The number of slots that hold the moving keys."""
    directory: Path
    name = "Redis"

    def time_move(self, rows: int) -> float:
        """Return how long a second master needs to take over ``rows`` keys, which are half."""
        place = Path(tempfile.mkdtemp(dir=self.directory.absolute()))
        with Masters(self.name, SERVER, place).moving(self.slots, rows) as masters:
            return masters.time_reshard(self.slots)
