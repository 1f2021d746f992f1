"""Three nodes and the workers of a run, which write what they do to logs."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from contrib.blocking_cluster import BlockingCluster
from tests.integration.base import free_ports
from uring.client.sync import Client
from uring.errors import UringError


def wait_until(holds, seconds=90):
    deadline = time.monotonic() + seconds
    while not (found := holds()):
        assert time.monotonic() < deadline, "waited too long"
        time.sleep(0.025)
    return found


def spread(seconds):
    ordered = sorted(seconds)
    median, most = ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100]
    return f"{median:.3f} s (median), {most:.3f} s (99 %), {ordered[-1]:.3f} s at most"


class Site(ExitStack):
    """Three nodes, and workers."""

    def __enter__(self):
        self.directory = Path(self.enter_context(TemporaryDirectory(prefix="uring-recipes-")))
        self.errors = self.enter_context((self.directory / "errors").open("a"))
        try:
            cluster = self.enter_context(BlockingCluster(self.directory, free_ports(3)))
            self.nodes, self.addresses = cluster.nodes, cluster.endpoints
            self.client = self.enter_context(Client(*self.addresses, timeout=60))
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, kind, *raised):
        if kind is not None:
            print("The workers have said:", (self.directory / "errors").read_text()[-5000:])
        return super().__exit__(kind, *raised)

    def start(self, *command, **options):
        environment = {**os.environ, "URING_ENDPOINTS": ",".join(self.addresses)}
        process = subprocess.Popen(command, env=environment, **options)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def uring(self, *arguments):
        command = (sys.executable, "-m", "uring", *arguments)
        assert self.start(*command, stdout=subprocess.DEVNULL).wait() == 0

    def worker(self, role, *arguments, python=sys.executable):
        command = (python, Path(__file__).with_name("worker.py"), role, self.directory, *arguments)
        return self.start(*command, stderr=self.errors)

    def events(self, role, *kinds):
        """Return (kind, process, time, ...) for the lines of a log."""
        path = self.directory / role
        lines = map(str.split, path.read_text().split("\n")[:-1]) if path.exists() else ()
        return [(it[0], int(it[1]), float(it[2]), *it[3:]) for it in lines if it[0] in kinds]

    def wait_ready(self, role, workers):
        wanted = {each.pid for each in workers}
        wait_until(lambda: wanted <= {each[1] for each in self.events(role, "ready")})

    def leader(self):
        def leader():
            with suppress(UringError):
                self.client.get("any")
                return self.client.status()["leader"]
            return None

        return self.nodes[wait_until(leader) - 1]

    def kill_leader(self):
        node = self.leader()
        node.kill()
        node.start()
