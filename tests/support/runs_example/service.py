"""The example under ``uring up``, for the long run and for the ordinary tests."""

import os
import re
import signal
import subprocess
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import httpx
from sqlalchemy import create_engine, text

from contrib import ROOT
from contrib.cluster import free_ports
from tests.support.programs import Program, children, environment, python
from tests.support.servers import is_listening
from tests.support.waiting import HEALTH_CHECK_SECONDS, WAIT_SECONDS, wait_until
from uring.client.sync import Client

EXAMPLE = ROOT / "examples/runs"
APP = "tests.support.runs_example.faulty_app:app"


class Attempt(NamedTuple):
    run: str
    step: int
    process: int
    began: float


class Service:
    """``variables`` are those that ``faulty_app.py`` reads.

    The server kills a worker that is silent for ``patience`` seconds.  uvicorn can take just as
    long to notice a dead worker, and replaces none meanwhile.
    """

    def __init__(
        self, directory, postgres=None, workers=3, patience=HEALTH_CHECK_SECONDS, **variables
    ):
        self.directory = directory
        self.worker_count = workers
        port, self._node_port = free_ports(2)
        self.url = f"http://127.0.0.1:{port}"
        variables = environment(directory, **{name: str(it) for name, it in variables.items()})
        variables["PYTHONPATH"] += f"{os.pathsep}{EXAMPLE}"
        if postgres:
            variables["DATABASE_URL"] = postgres.url.replace("postgresql", "postgresql+psycopg")
        self.engine = create_engine(
            variables["DATABASE_URL"] if postgres else f"sqlite:///{directory}/runs.db"
        )
        variables["UVICORN_TIMEOUT_WORKER_HEALTHCHECK"] = f"{patience:.0f}"
        server = f"uvicorn --workers={workers} --port={port} --no-access-log"
        if workers == 1:  # uvicorn does not replace a single worker
            server = "gunicorn -k uvicorn_worker.UvicornWorker --preload"
            server += f" --bind=127.0.0.1:{port} --timeout={patience:.0f}"
            variables["HOME"] = str(directory)  # for gunicorn's control socket
        up = python("-m", "uring", "up", f"--port={self._node_port}", "--")
        command = up + python("-m", *server.split(), APP)
        self._variables = variables
        self.program = Program(command, directory / "service.log", cwd=directory, env=variables)
        self.program.log.touch()
        (directory / "steps.txt").touch()

    def __enter__(self):
        with ExitStack() as stack:
            stack.callback(self.engine.dispose)
            stack.callback(self.kill)
            self.start()
            token = (self.directory / "uring-node/token").read_text().strip()
            self._cluster = {
                "URING_ENDPOINTS": f"127.0.0.1:{self._node_port}",
                "URING_TOKEN": token,
            }
            self.client = stack.enter_context(Client(f"127.0.0.1:{self._node_port}", token=token))
            options = {"headers": {"Connection": "close"}, "timeout": WAIT_SECONDS}
            http = httpx.Client(base_url=self.url, trust_env=False, **options)
            self.http = stack.enter_context(http)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *raised):
        self._stack.close()

    def start(self):
        with self._waiting_for_new_workers():
            self.program.start()

    def kill(self):
        """Kill every process, including the node."""
        if self.program.process and not self.program.has_exited:
            for pid in family(self.program.pid):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self.program.kill()

    @contextmanager
    def other_worker(self):
        """Yield the URL of a further worker, which has to forward requests for the current runs."""
        (port,) = free_ports(1)
        command = python("-m", "uvicorn", f"--port={port}", "--no-access-log", APP)
        options = {"cwd": self.directory, "env": self._variables | self._cluster}
        with Program(command, self.directory / f"worker-{port}.log", **options):
            wait_until(lambda: is_listening(port), "the other worker")
            yield f"http://127.0.0.1:{port}"

    def replace_workers(self):
        old = self.workers()
        with self._waiting_for_new_workers():
            self.program.send_signal(signal.SIGHUP)
        wait_until(lambda: not old & self.workers(), "the old workers' exits", interval=0.2)

    @contextmanager
    def _waiting_for_new_workers(self):
        def count():
            return self.program.output.count("Application startup complete")

        expected = count() + self.worker_count
        yield
        wait_until(lambda: count() >= expected or self.program.has_exited, "workers", interval=0.1)
        if self.program.has_exited:
            raise AssertionError(f"the service has exited: {self.program.output}")

    def workers(self):
        started = re.findall(r"Started server process \[(\d+)\]", self.program.output)
        return set(map(int, started)).intersection(family(self.program.pid))

    def create(self, topic):
        return self.http.post("/runs", params={"topic": topic}).raise_for_status().json()["id"]

    def show(self, run):
        return self.http.get(f"/runs/{run}").raise_for_status().json()

    def cancel(self, run, url=""):
        return self.http.post(f"{url}/runs/{run}/cancel").raise_for_status().json()

    def interrupted_at(self, run):
        """Wait until a step of the run has been cancelled, and return the monotonic time."""
        read = (self.directory / f"interrupted-{run}").read_text
        return float(wait_until(read, "the step's cancellation", ignoring=FileNotFoundError))

    def wait_for_log(self, text, times=1):
        wait_until(lambda: self.program.output.count(text) >= times, text, interval=0.1)

    def sql(self, statement, **values):
        with self.engine.begin() as connection:
            result = connection.execute(text(statement), values)
            return result.all() if result.returns_rows else None

    def row(self, run):
        return self.sql("SELECT * FROM runs WHERE id = :run", run=run)[0]

    def attempts(self, run=None):
        lines = (self.directory / "steps.txt").read_text().split("\n")[:-1]
        return [
            Attempt(name, int(step), int(process), float(began))
            for name, step, process, began in map(str.split, lines)
            if run in (None, name)
        ]

    @contextmanager
    def holding(self, step):
        """Keep all runs from finishing a step."""
        path = self.directory / f"hold-{step}"
        path.touch()
        try:
            yield
        finally:
            path.unlink()

    def wait_for_step(self, runs, step):
        def have_begun():
            return {each.run for each in self.attempts() if each.step == step} >= set(runs)

        wait_until(have_begun, f"step {step}", interval=0.1)

    def pause_in_checkpoint(self):
        """Make a worker stop itself right after its next checkpoint's UPDATE."""
        (self.directory / "pause").touch()

    def paused_worker(self):
        return int(wait_until((self.directory / "paused").read_text, ignoring=FileNotFoundError))

    def wait_for_ends(self):
        """Ask only the database, because a request would do the timer's work."""
        running = "SELECT 1 FROM runs WHERE status = 'running' LIMIT 1"
        wait_until(lambda: not self.sql(running), "the runs' ends", 3 * WAIT_SECONDS, interval=0.2)

    def reconcile(self):
        command = python(EXAMPLE / "reconcile.py")
        subprocess.run(
            command,
            cwd=self.directory,
            env=self._variables,
            stdout=subprocess.DEVNULL,
            timeout=WAIT_SECONDS,
            check=True,
        )

    def timers(self):
        return list(self.client.timers("wakeups").list())

    def keys(self):
        return list(self.client.keys("routers/runs/keys/"))

    def wait_until_nothing_is_left(self):
        wait_until(lambda: not self.sql("SELECT 1 FROM uring_outbox"), "the outbox", interval=0.2)
        wait_until(lambda: not self.timers(), "the timers' cancellation", interval=0.2)
        wait_until(lambda: not self.keys(), "the keys' release", interval=0.2)

    def warnings(self):
        """Return the workers' warnings, except notices of an orderly stop or a busy outbox."""
        lines = self.program.output.partition("Started server process")[2].splitlines()[1:]
        expected = "INFO|outbox|drains on SIGTERM|is draining|is stopping|cut nothing|sent SIGINT"
        return [line for line in lines if line and not re.search(expected, line)]


def family(pid):
    """Return a process and its descendants, parents first."""
    found = [pid]
    for thread in Path(f"/proc/{pid}/task").glob("*"):
        with suppress(OSError):
            for child in children(thread.name):
                found += family(child)
    return found
