"""Patroni with three PostgreSQL servers: how long they have no primary, and whether rows are lost.

``PATRONI`` is the program, ``POSTGRES`` one of PostgreSQL's.  For root, both run as the user
``postgres``, because PostgreSQL refuses to run as root.
"""

import json
import os
import shutil
import signal
import time
from contextlib import ExitStack, suppress
from itertools import pairwise
from pathlib import Path
from threading import Event, Thread
from typing import Any
from urllib.error import URLError
from urllib.request import Request, urlopen

import psycopg
from attrs import define, field

from contrib.cluster import free_ports
from tests.long.etcd_clients import RUNNING
from tests.support.etcd import HOST, Server
from tests.support.programs import Program, find
from tests.support.waiting import wait_until

PASSWORD = "secret"
_CONFIGURATION: dict[str, Any] = {
    "scope": "demo",
    "bootstrap": {
        "dcs": {
            "ttl": 20,
            "loop_wait": 2,
            "retry_timeout": 5,
            "synchronous_mode": True,
            "postgresql": {"use_pg_rewind": True, "parameters": {"wal_log_hints": "on"}},
        },
        "initdb": ["data-checksums", {"encoding": "UTF8"}],
    },
}


@define(eq=False)
class Member:
    """A Patroni process with its PostgreSQL server."""

    name: str
    port: int
    """The port of PostgreSQL; that of Patroni's API is the next one."""
    directory: Path
    etcd: list[str]
    program: Program | None = field(default=None, init=False)

    def start(self) -> None:
        data = self.directory / "data"
        accounts = {
            name: {"username": user, "password": PASSWORD}
            for name, user in (
                ("superuser", "postgres"),
                ("replication", "replicator"),
                ("rewind", "rewinder"),
            )
        }
        configuration = _CONFIGURATION | {
            "name": self.name,
            "restapi": dict.fromkeys(("listen", "connect_address"), f"{HOST}:{self.port + 1}"),
            "etcd3": {"hosts": self.etcd},
            "postgresql": {
                **dict.fromkeys(("listen", "connect_address"), f"{HOST}:{self.port}"),
                "data_dir": str(data),
                "pgpass": str(self.directory / "pgpass"),
                "bin_dir": str(Path(find("postgres")).resolve().parent),
                "authentication": accounts,
                "parameters": {"unix_socket_directories": str(self.directory)},
                "pg_hba": [f"host {kind} all {HOST}/32 md5" for kind in ("all", "replication")],
            },
        }
        self.directory.mkdir(exist_ok=True)
        path = self.directory / "patroni.json"
        path.write_text(json.dumps(configuration))
        user: dict[str, Any] = {}
        if os.geteuid() == 0:
            shutil.chown(self.directory, "postgres")
            user = {"user": "postgres", "group": "postgres", "extra_groups": []}
        command, log = [find("patroni"), str(path)], self.directory / "patroni.log"
        self.program = Program(command, log, start_new_session=True, cwd=self.directory, **user)
        self.program.start()

    def kill(self) -> None:
        """Kill Patroni and PostgreSQL, as if the machine had lost its power."""
        if self.program is None:
            return
        with suppress(OSError):
            postmaster = int((self.directory / "data/postmaster.pid").read_text().split()[0])
            os.kill(postmaster, signal.SIGKILL)  # its children then end by themselves
        self.program.kill()
        self.program = None

    def status(self) -> dict[str, Any]:
        """Return what Patroni says about this server; nothing if it does not answer."""
        try:
            with urlopen(f"http://{HOST}:{self.port + 1}/patroni", timeout=1) as response:
                return dict(json.load(response))
        except URLError as error:
            with suppress(AttributeError, ValueError):
                return dict(json.load(error))  # type: ignore[arg-type]
        except OSError, ValueError:
            pass
        return {}

    @property
    def is_replica(self) -> bool:
        status = self.status()
        return status.get("role") == "replica" and status.get("replication_state") == "streaming"

    def connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(
            host=HOST,
            port=self.port,
            user="postgres",
            password=PASSWORD,
            connect_timeout=1,
            autocommit=True,
        )


@define(eq=False, slots=False)
class Writer(Thread):
    """Inserts numbers at the primary all the time, and notes those that were confirmed."""

    members: list[Member]
    confirmed: list[int] = field(factory=list, init=False)
    times: list[float] = field(factory=list, init=False)
    """When each of them was confirmed."""
    stopped: Event = field(factory=Event, init=False)

    def __attrs_pre_init__(self) -> None:
        super().__init__(daemon=True)

    def run(self) -> None:
        number = 0
        while not self.stopped.is_set():
            for member in self.members:
                with suppress(psycopg.Error), member.connect() as connection:
                    connection.execute("SET statement_timeout = '2s'")
                    while not self.stopped.is_set():
                        number += 1
                        connection.execute("INSERT INTO numbers VALUES (%s)", [number])
                        self.confirmed.append(number)
                        self.times.append(time.monotonic())
                        time.sleep(0.005)
            time.sleep(0.02)

    def longest_pause(self, since: float) -> float:
        """Return the longest time without a confirmed row."""
        times = [since, *(at for at in self.times if at > since)]
        return max(after - before for before, after in pairwise(times))


@define
class Scenario:
    servers: list[Server]
    members: list[Member]
    figures: dict[str, float] = field(factory=dict, init=False)

    def primary(self) -> Member | None:
        """Return the primary.  Raises AssertionError if there are two."""
        found = [member for member in self.members if self._is_primary(member)]
        assert len(found) <= 1, f"two primaries: {found}"
        return found[0] if found else None

    def _is_primary(self, member: Member) -> bool:
        """Ask PostgreSQL itself, and not Patroni, whether it accepts writes."""
        with suppress(psycopg.Error), member.connect() as connection:
            row = connection.execute("SELECT pg_is_in_recovery()").fetchone()
            return row == (False,)
        return False

    def is_complete(self) -> bool:
        """Return whether there are a primary and two replicas, one of them synchronous."""
        replicas = [each.status() for each in self.members if each.is_replica]
        is_safe = any(status.get("sync_standby") for status in replicas)
        return is_safe and len(replicas) == 2 and self.primary() is not None

    def run(self) -> int:
        """Return the number of lost rows."""
        began = time.monotonic()
        for member in self.members:
            member.start()
        wait_until(self.is_complete, "the servers form no cluster", 120)
        self.figures["formed"] = time.monotonic() - began
        primary = self.primary()
        assert primary is not None
        with primary.connect() as connection:
            connection.execute("CREATE TABLE numbers (number int PRIMARY KEY)")
        writer = Writer(self.members)
        writer.start()
        time.sleep(2)
        self._switch_over(writer, primary)
        self._fail_over(writer)
        writer.stopped.set()
        writer.join()
        found = self.primary()
        assert found is not None
        with found.connect() as connection:
            rows = {row[0] for row in connection.execute("SELECT number FROM numbers")}
        self.figures["rows"] = len(writer.confirmed)
        return len(set(writer.confirmed) - rows)

    def _switch_over(self, writer: Writer, primary: Member) -> None:
        began = time.monotonic()
        url = f"http://{HOST}:{primary.port + 1}/switchover"
        body = json.dumps({"leader": primary.name}).encode()
        with urlopen(Request(url, body, {"Content-Type": "application/json"}), timeout=60):
            pass
        wait_until(lambda: self.primary() not in (None, primary), "no switchover", 60)
        wait_until(self.is_complete, "the old primary does not become a replica", 120)
        time.sleep(1)
        self.figures["switchover: pause"] = writer.longest_pause(began)

    def _fail_over(self, writer: Writer) -> None:
        """Kill the primary and the leader of the store at the same time."""
        primary, began = self.primary(), time.monotonic()
        assert primary is not None
        leader = next(each for each in self.servers if each.is_leader())
        primary.kill()
        leader.kill()
        wait_until(
            lambda: self.primary() not in (None, primary), "the primary is not replaced", 120
        )
        time.sleep(1)
        self.figures["failover: pause"] = writer.longest_pause(began)
        leader.start()
        primary.start()
        wait_until(self.is_complete, "the killed primary does not come back", 120)
        self.figures["complete again"] = time.monotonic() - began


def run(kind: str, directory: Path) -> int:
    """Run the scenario with "etcd" or "uring", and return the number of lost rows."""
    with RUNNING[kind](directory, 3) as servers, ExitStack() as stack:
        etcd = [each.endpoint for each in servers]
        members = [
            Member(f"pg{port}", port, directory / f"pg{port}", etcd) for port in free_ports(6)[::2]
        ]
        for member in members:
            stack.callback(member.kill)
        scenario = Scenario(servers, members)
        lost = scenario.run()
    figures = ", ".join(f"{name} {figure:.1f}" for name, figure in scenario.figures.items())
    print(f"{kind}: {figures}, lost rows {lost}", flush=True)
    return lost


def check(directory: Path) -> int:
    """Return the number of lost rows."""
    directory.chmod(0o755)
    return sum(run(kind, directory / kind) for kind in RUNNING)
