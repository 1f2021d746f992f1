"""A PostgreSQL server of a test's own, where PostgreSQL is installed."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from attrs import frozen
from twisted.trial.unittest import SkipTest

from contrib.cluster import free_ports
from tests.support.leftovers import shared_fixture
from tests.support.waiting import WAIT_SECONDS

ACCOUNT = "nobody" if os.geteuid() == 0 else None
"""PostgreSQL and PgBouncer refuse to run as root."""


@frozen
class Postgres:
    """The server has one user, who needs no password, and one empty database."""

    programs: Path
    directory: Path
    port: int
    host: str = "127.0.0.1"
    user: str = "test"
    database: str = "postgres"
    settings: tuple[str, ...] = ()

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
            user=ACCOUNT,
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

    def start(self) -> None:
        options = f"-F -k {self.directory} -h {self.host} -p {self.port}"
        options += "".join(f" -c {each}" for each in self.settings)
        self.run("pg_ctl", "-D", "data", "-w", "-l", "log", "-o", options, "start")

    def stop(self, mode: str = "immediate") -> None:
        self.run("pg_ctl", "-D", "data", "-m", mode, "stop")

    def follow(self, primary: Postgres) -> None:
        """Start as a streaming standby of ``primary``."""
        (self.directory / "data/standby.signal").touch()
        with (self.directory / "data/postgresql.conf").open("a") as settings:
            print(f"primary_conninfo = '{primary.url}'", file=settings)
        self.start()

    def promote(self) -> None:
        self.run("pg_ctl", "-D", "data", "-w", "promote")


def find_programs() -> Path | None:
    """Return the directory of PostgreSQL's programs, if it is installed."""
    found = [shutil.which("initdb"), *Path("/usr/lib/postgresql").glob("*/bin/initdb")]
    return next((Path(each).resolve().parent for each in found if each), None)


@contextmanager
def running_postgres(*settings: str) -> Iterator[Postgres]:
    """Run a server with ``settings`` such as ``max_connections=20``.  Raises SkipTest."""
    with _without_data(settings) as server:
        subprocess.run(["cp", "-Rp", _empty_data(), server.directory], check=True)
        server.start()
        yield server


@contextmanager
def running_standby(primary: Postgres) -> Iterator[Postgres]:
    """Run a streaming standby of ``primary``."""
    with _without_data(primary.settings) as server:
        server.run("pg_basebackup", "-D", "data", "-d", primary.url, "-c", "fast", "-N")
        server.follow(primary)
        yield server


@shared_fixture
def _empty_data(stack: ExitStack) -> Path:
    """Return a new data directory.  Copying it is much cheaper than running initdb again."""
    server = stack.enter_context(_without_data(()))
    server.run("initdb", "-D", "data", "-A", "trust", "-U", server.user, "-E", "UTF8", "-N")
    return server.directory / "data"


@contextmanager
def _without_data(settings: tuple[str, ...]) -> Iterator[Postgres]:
    programs = find_programs()
    if programs is None:
        raise SkipTest("PostgreSQL is not installed")
    with tempfile.TemporaryDirectory(prefix="postgres-") as directory:
        if ACCOUNT:
            shutil.chown(directory, ACCOUNT)
        server = Postgres(programs, Path(directory), *free_ports(1), settings=settings)
        try:
            yield server
        finally:
            # An error about a stopped server would hide the failure that has left it stopped.
            if (server.directory / "data/postmaster.pid").exists():
                server.stop()
