"""The start command of each example, and its request for a deposit."""

import json
import os
import socket
import sqlite3
from contextlib import closing, contextmanager

from bench.cluster import fetch
from contrib.cluster import free_ports
from tests.support.programs import python
from tests.support.waiting import wait_until

REQUEST_SECONDS = 120
_FLASK = "gunicorn --preload --workers 2 --bind 127.0.0.1:{port} examples.accounts.with_flask:app"
_CELERY = "celery --app examples.accounts.with_celery worker -l info --prefetch-multiplier 16"
_END = "SELECT 1 FROM celery_taskmeta WHERE task_id = ? AND status IN ('SUCCESS', 'FAILURE')"
COMMANDS = {
    "flask-threads": f"{_FLASK} --threads 8",
    "flask-gevent": f"{_FLASK} --worker-class gevent",
    "fastapi": "uvicorn --workers 2 --port {port} examples.accounts.with_fastapi:app",
    "celery-prefork": f"{_CELERY} --concurrency 4",
    "celery-threads": f"{_CELERY} --concurrency 8 --pool threads",
}


class WebServer:
    callers = 16

    def __init__(self, port):
        self._port = port

    def is_ready(self):
        socket.create_connection(("127.0.0.1", self._port), 5).close()
        return True

    def deposit(self, account, amount):
        path = f"/accounts/{account}/deposits/{amount}"
        return json.loads(fetch(self._port, "POST", path, timeout=REQUEST_SECONDS))["balance"]


class CeleryWorker:
    callers = 96
    """The worker sleeps for a second whenever it finds the queue in SQLite empty."""

    def __init__(self, ledger, log):
        from celery import Celery

        self._app = Celery(
            broker=f"sqla+sqlite:///{ledger}.queue", backend=f"db+sqlite:///{ledger}.results"
        )
        self._results, self._log = f"{ledger}.results", log
        # Two processes must not create the tables at the same time.
        self._app.AsyncResult("none").ready()
        with self._app.connection() as connection:
            connection.default_channel.queue_declare("celery")

    def is_ready(self):
        """Tasks would wait in the queue, but also for a worker that has failed to start."""
        return " ready." in self._log.read_text(errors="replace")

    def deposit(self, account, amount):
        task = self._app.send_task("deposit", (account, amount))
        # Celery's own polling creates an engine of SQLAlchemy each time, which starves the worker.
        with closing(sqlite3.connect(self._results, timeout=REQUEST_SECONDS)) as results:
            wait_until(lambda: results.execute(_END, [task.id]).fetchall(), interval=0.25)
        return task.get(REQUEST_SECONDS)


@contextmanager
def running(name, site, ledger):
    """Start an example, and yield its client.  At the end, it must stop on SIGTERM."""
    (port,), log = free_ports(1), site.directory / f"{name}.log"
    program = CeleryWorker(ledger, log) if name.startswith("celery") else WebServer(port)
    os.environ["LEDGER"] = str(ledger)
    command = python("-m", *COMMANDS[name].format(port=port).split())
    server = site.start(name, command, start_new_session=True)
    wait_until(program.is_ready, f"the start of {name}", ignoring=OSError)
    yield program
    server.stop()
