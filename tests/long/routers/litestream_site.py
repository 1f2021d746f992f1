"""A ring that is run and restored with the files and the commands of ``ring-files.md``."""

import os
import re
import shlex
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.long.routers import RING
from tests.long.routers.ring_site import SERVICE, RingSite, request_ids
from tests.manual.pages import guide, guide_file
from tests.support.programs import Program, environment
from tests.support.servers import is_listening
from tests.support.waiting import WAIT_SECONDS, wait_until

GUIDE = "ring-files.md"
VNODES = 64


def recovery_commands(machine):
    """Return the guide's commands for a lost machine."""
    (block,) = (each for each in guide(GUIDE) if "ring recover" in each.text)
    names = {"b": machine.name, "8004": str(machine.port), "tenants": RING}
    return [
        re.sub(r"\w+", lambda it: names.get(it[0], it[0]), each.line) for each in block.commands
    ]


class Machine(Program):
    """Litestream, and the worker that it starts.  ``kill`` hits both."""

    def __init__(self, directory, name, port, variables):
        self.name = name
        self.port = port
        self.disk = directory / name
        (start,) = (each for each in recovery_commands(self) if each.endswith("&"))
        super().__init__(
            ["env", *shlex.split(start.removesuffix("&"))],
            directory / f"{name}.log",
            env=variables,
            cwd=directory,
            start_new_session=True,
        )

    def wait_until_listening(self):
        wait_until(lambda: self.has_exited or is_listening(self.port), f"{self.name} listens")
        assert not self.has_exited, self.output


class LitestreamSite(RingSite):
    def __init__(self, site):
        super().__init__(site, vnodes=VNODES)
        self._directory = site.directory
        self._environment = environment(
            site.directory,
            PATH=f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            URING_ENDPOINTS=",".join(each.address for each in site.nodes),
            UVICORN_ACCESS_LOG="false",
            TTL="5",
        )
        for name in ("litestream.yml", "restore.py", "adopt.py"):
            text = guide_file(GUIDE, name).replace("tenants", RING).replace("app:app", SERVICE)
            (site.directory / name).write_text(text)

    def run(self, line):
        subprocess.run(
            ["bash", "-c", line],
            cwd=self._directory,
            env=self._environment,
            timeout=5 * WAIT_SECONDS,
            check=True,
        )

    def adopt(self, keys, size):
        """Give the first worker a database of ``size`` bytes for each key."""
        (self._directory / "old").mkdir()
        for key in keys:
            with closing(sqlite3.connect(self._directory / f"old/{key}.sqlite3")) as db:
                db.execute("PRAGMA journal_mode = WAL")
                db.execute(f"CREATE TABLE ballast AS SELECT randomblob({size})")
                db.execute("CREATE TABLE requests AS SELECT 'adopted' AS id")
        self.run("python adopt.py old worker-0/vnodes")

    def add_machine(self):
        def create(name, port):
            (self._directory / name / "vnodes").mkdir(parents=True, exist_ok=True)
            return Machine(self._directory, name, port, self._environment)

        return self.site.start_worker(create)

    def replicated_writes(self, machine):
        """Read the replicas of a machine's databases, without the guide's script."""
        writes = set()
        for file in machine.disk.glob("vnodes/*/*.sqlite3"):
            replica = self._directory / "backup" / machine.name / file.parent.name / file.name
            with TemporaryDirectory() as folder:
                copy = f"{folder}/copy"
                self.run(shlex.join(["litestream", "restore", "-o", copy, replica.as_uri()]))
                writes.update((file.stem, each) for each in request_ids(copy))
        return writes

    def recover(self, machines):
        for machine in machines:
            restore, ask, accept, _start, recover = recovery_commands(machine)
            for line in (restore, ask, accept):
                self.run(line)
            self.start(machine)
        self.run(recover)
