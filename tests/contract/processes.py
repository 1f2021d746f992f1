"""The application's processes, and the steps that tests send to them."""

import json
from contextlib import closing
from http.client import HTTPConnection

from contrib.cluster import free_ports
from tests.contract.application.configuration import VARIABLE
from tests.support.postgres_proxy import PostgresProxy
from tests.support.programs import Program, environment, python
from tests.support.servers import HOST
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import wait_until

PACKAGE = "tests.contract.application"


class _StepBuilder:
    """``do.write("a")`` is the step that calls ``Steps.write("a")`` in the application."""

    def __getattr__(self, name):
        def step(*arguments, **options):
            return {"name": name, "arguments": arguments, "options": options}

        return step


do = _StepBuilder()


class StepFailed(Exception):
    """A step has raised an exception, whose class is called ``kind``."""

    def __init__(self, kind, traceback):
        super().__init__(traceback)
        self.kind = kind


class Process:
    """A process with proxies of its own, ``to_cluster`` and ``to_database``.

    :param role: "web", "worker", "beat" or "celery".
    :param values: Overrides of the site's configuration.
    """

    def __init__(self, site, stack, role, **values):
        self._site = site
        self._role = role
        self._program = None
        self.log = site.directory / f"{role}.log"
        self.to_cluster = stack.enter_context(TcpProxy(site.node_port))
        self._values = site.configuration | {"endpoint": f"{HOST}:{self.to_cluster.port}"}
        if "postgres" in site.traits:
            self.to_database = stack.enter_context(PostgresProxy(site.database.address))
            self._values["database"] = self.to_database.port
        self._values |= values
        stack.callback(self.kill)

    def start(self, **values):
        """Start or restart the process, with overrides of its configuration."""
        self.kill()
        (self._port,) = free_ports(1)
        directory = self._site.directory
        variables = {
            VARIABLE: json.dumps(self._values | values | {"port": self._port}),
            "DJANGO_SETTINGS_MODULE": f"{PACKAGE}.django_project.settings",
            "HOME": str(directory),
        }
        self._program = Program(
            self._command(),
            self.log,
            env=environment(directory, **variables),
            cwd=directory,
            start_new_session=True,
        )
        self._program.start()
        if self._role in ("web", "worker"):
            wait_until(self._answers, f"the {self._role} process starts", ignoring=OSError)

    def _command(self):
        celery = python("-m", "celery", "-A", f"{PACKAGE}.tasks")
        if self._role == "beat":
            return [*celery, "beat", "-S", "uring"]
        if self._role == "celery":
            return [*celery, "worker", "-P", "solo", "--without-mingle", "--without-gossip"]
        if self._role == "web" and "gunicorn" in self._site.traits:
            options = f"--preload --workers=2 --threads=8 --bind={HOST}:{self._port}"
            return python("-m", "gunicorn", *options.split(), f"{PACKAGE}.wsgi")
        return python("-m", PACKAGE, self._role)

    def _answers(self):
        if self.has_exited:
            raise AssertionError(f"the process has exited:\n{self._program.output[-3000:]}")
        return self.execute(do.pid())

    @property
    def has_exited(self):
        return self._program.has_exited

    def stop(self):
        """Return the exit code after SIGTERM."""
        return self._program.stop()

    def kill(self):
        if self._program is not None:
            self._program.kill()
            self._program = None

    def execute(self, *steps):
        """Execute steps as one request, and return their results.  Raises StepFailed."""
        with closing(HTTPConnection(HOST, self._port, self._site.wait_seconds)) as connection:
            connection.request("POST", "/", json.dumps(steps))
            answer = json.load(connection.getresponse())
        if "error" in answer:
            raise StepFailed(answer["error"], answer["traceback"])
        return answer["results"]

    def commit(self, *steps):
        return self.execute(do.transaction(*steps))
