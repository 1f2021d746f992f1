"""A PostgreSQL server of a test's own, where PostgreSQL is installed."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from attrs import frozen
from twisted.trial.unittest import SkipTest

from contrib.cluster import free_ports
from tests.support.waiting import WAIT_SECONDS

_ACCOUNT = "nobody" if os.geteuid() == 0 else None
"""PostgreSQL refuses to run as root."""


@frozen
class Postgres:
    """The server has one user, who needs no password, and one empty database."""

    programs: Path
    directory: Path
    port: int
    host: str = "127.0.0.1"
    user: str = "test"
    database: str = "postgres"

    @property
    def url(self) -> str:
        return f"postgresql://{self.user}@{self.host}:{self.port}/{self.database}"

    def run(self, program: str, *arguments: str, text: str = "", check: bool = True) -> str:
        """Run a program of PostgreSQL with the input ``text``; return its output and its errors."""
        done = subprocess.run(
            [str(self.programs / program), *arguments],
            input=text,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            user=_ACCOUNT,
            cwd=self.directory,
            timeout=WAIT_SECONDS,
        )
        if check and done.returncode:
            raise AssertionError(f"{program} has failed: {done.stdout}")
        return done.stdout

    def psql(self, statements: str, *options: str) -> str:
        """Return the rows of ``statements``, or their errors."""
        return self.run("psql", "-XAt", *options, self.url, text=statements, check=False).strip()

    def rows(self, query: str) -> list[str]:
        """Return a line for each row.  Raises AssertionError if the query fails."""
        return self.run("psql", "-XAtc", query, self.url).splitlines()

    def count(self, rows: str) -> int:
        return int(self.psql(f"SELECT count(*) FROM {rows}"))


def find_programs() -> Path | None:
    """Return the directory of PostgreSQL's programs, if it is installed."""
    found = [*Path("/usr/lib/postgresql").glob("*/bin/initdb"), shutil.which("initdb")]
    return next((Path(each).parent for each in found if each), None)


@contextmanager
def running_postgres(*settings: str) -> Iterator[Postgres]:
    """Run a server with ``settings`` such as ``max_connections=20``.  Raises SkipTest."""
    programs = find_programs()
    if programs is None:
        raise SkipTest("PostgreSQL is not installed")
    with tempfile.TemporaryDirectory(prefix="postgres-") as directory:
        if _ACCOUNT:
            shutil.chown(directory, _ACCOUNT)
        server = Postgres(programs, Path(directory), *free_ports(1))
        server.run("initdb", "-D", "data", "-A", "trust", "-U", server.user, "-E", "UTF8", "-N")
        options = f"-F -k {directory} -h {server.host} -p {server.port}"
        options += "".join(f" -c {each}" for each in settings)
        server.run("pg_ctl", "-D", "data", "-w", "-l", "log", "-o", options, "start")
        try:
            yield server
        finally:
            server.run("pg_ctl", "-D", "data", "-m", "immediate", "stop")
