"""Three nodes and the workers of a run, which write what they do to logs."""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.nodes import leader_of, running_nodes
from tests.support.waiting import wait_until
from uring.client.sync import Client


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
            self.nodes = self.enter_context(running_nodes(self.directory, 3))
            self.addresses = [node.address for node in self.nodes]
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

    def kill_leader(self):
        node = leader_of(self.nodes)
        node.kill()
        node.start()
