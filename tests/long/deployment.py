"""Three nodes with the servers and programs of an application, for runs in blocking code."""

import os
import time
from contextlib import ExitStack
from unittest.mock import patch

from contrib.cluster import free_ports
from tests.long.runner import Report
from tests.support.nodes import leader_of, running_nodes
from tests.support.postgres import running_postgres
from tests.support.programs import Program, environment, find, killed, paused
from uring.client.sync import Client


class Deployment(ExitStack):
    """Until it is closed, ``os.environ`` leads this process and its programs to the servers."""

    def __init__(self, directory, nodes):
        super().__init__()
        self.directory, self.nodes = directory, nodes
        self.addresses = [node.address for node in nodes]
        variables = environment(directory, URING_ENDPOINTS=",".join(self.addresses))
        self.enter_context(patch.dict(os.environ, variables, clear=True))
        self.client = self.enter_context(Client(*self.addresses, timeout=60))

    def start(self, name, command, **options):
        """Return a running Program, whose output is appended to ``name``.log."""
        options.setdefault("cwd", self.directory)
        return self.enter_context(Program(command, self.directory / f"{name}.log", **options))

    def start_postgres(self, *settings):
        server = self.enter_context(running_postgres(*settings))
        os.environ.update(PGHOST=server.host, PGPORT=str(server.port))
        os.environ.update(PGUSER=server.user, PGDATABASE=server.database)
        return server

    def start_redis(self):
        """Start Celery's broker.  It keeps its data if it is stopped and started again."""
        (port,) = free_ports(1)
        os.environ["CELERY_BROKER_URL"] = f"redis://127.0.0.1:{port}"
        options = f"--bind 127.0.0.1 --port {port} --save 3600 1 --dbfilename {port}.rdb"
        return self.start("redis", [find("redis-server"), *options.split()])

    def kill_leader(self, seconds=0):
        """Kill the leader, restart it after ``seconds``, and return the time of the kill."""
        return _interrupt(killed(leader_of(self.nodes)), seconds)

    def pause_leader(self, seconds):
        """Return the time at which the pause began."""
        return _interrupt(paused(leader_of(self.nodes).pid), seconds)

    def events(self, name, *kinds):
        """Return (kind, process, time, ...) for the lines that programs have written to a file."""
        path = self.directory / name
        lines = map(str.split, path.read_text().split("\n")[:-1]) if path.exists() else ()
        return [(it[0], int(it[1]), float(it[2]), *it[3:]) for it in lines if it[0] in kinds]


def _interrupt(fault, seconds):
    began = time.time()
    with fault:
        time.sleep(seconds)
    return began


def run_deployed(names, checks):
    """Report what ``checks(name, deployment)`` yields, with a new deployment for each name."""
    with Report() as report:
        for name in names:
            with (
                report.scenario(name) as directory,
                running_nodes(directory, 3) as nodes,
                Deployment(directory, nodes) as deployment,
            ):
                report.check(checks(name, deployment))
