"""The steps that requests, jobs and items execute, and the interface of a framework's adapter."""

import json
import os
import time
from abc import ABC, abstractmethod
from asyncio import CancelledError
from contextlib import suppress

from tests.contract.application import configuration
from uring.client.sync import LockTimeout


class Rollback(Exception):
    """Leaves the innermost transaction or savepoint."""


class Steps(ABC):
    """Executes the steps of one request, job or item.  A step names one of the public methods."""

    def __init__(self, run=None, item=None):
        self._run = run
        self._item = item
        self._holder = item
        """The item, or the latest lock."""
        self._configuration = configuration.load()
        self._results = []

    def execute(self, steps):
        """Return the steps' results, except None."""
        for step in steps:
            result = getattr(self, step["name"])(*step["arguments"], **step["options"])
            if result is not None:
                self._results.append(result)
        return self._results

    def serve_item(self):
        self.execute(self._item.data or [])
        self.wait_lost()

    def call_back(self):
        for step in self._run.data:
            if step["name"] == "on_give_up":
                self.execute(step["arguments"])

    # What each adapter provides

    @abstractmethod
    def _transaction(self):
        """Return a context manager for a transaction, or for a savepoint inside one."""

    @abstractmethod
    def _item_transaction(self):
        """Return a context manager for ``item.transaction()``."""

    @abstractmethod
    def _lock(self, name, **options):
        """Return a context manager for the integration's lock."""

    @abstractmethod
    def write(self, name):
        """Insert a row into the application's table."""

    @abstractmethod
    def count(self, prefix):
        """Count the application's rows on the primary."""

    @abstractmethod
    def sql(self, statement):
        """Return the first value of a statement's result on the primary."""

    @abstractmethod
    def timers(self, timer_set, method, *arguments, **options):
        """Call a method of a timer set."""

    @abstractmethod
    def items(self, method, *arguments, **options):
        """Call a method of the item set."""

    @abstractmethod
    def backlog(self):
        """Return the outbox's size."""

    @abstractmethod
    def _health(self):
        """Return the integration's Health."""

    @abstractmethod
    def _reconcile(self, **options):
        """Return the report of ``reconcile``."""

    @abstractmethod
    def failing_hook(self):
        """Make a commit hook of the application raise."""

    @abstractmethod
    def enter_tenant(self):
        """Switch to the tenant's schema, and do not switch back."""

    @abstractmethod
    def _state(self):
        """Return a dictionary that belongs to the framework's connection or session."""

    def sleep(self, seconds):
        time.sleep(seconds)

    def wait_lost(self):
        self._holder.wait_lost()

    # What all frameworks share

    def transaction(self, *steps):
        with suppress(Rollback), self._transaction():
            self.execute(steps)

    def item_transaction(self, *steps):
        with self._item_transaction():
            self.execute(steps)

    def lock(self, name, *steps, **options):
        with self._lock(name, **options) as self._holder:
            self.execute(steps)

    def alarms(self):
        return [each for each in self._health().notices if each.kind == "divergence"]

    def reconcile(self, **options):
        report = self._reconcile(**options)
        kinds = report.missing, report.changed, report.extra
        return [[name for _, name in each] for each in kinds]

    def rollback(self):
        raise Rollback

    def fail(self):
        raise RuntimeError("the step fails")

    def exit(self):
        os._exit(1)

    def pid(self):
        return os.getpid()

    def on_attempts(self, attempts, *steps):
        if self._run.attempt in attempts:
            self.execute(steps)

    def on_give_up(self, *steps):
        """The job skips these steps, and its callback executes them."""
        return

    def once(self, name, *steps):
        """Execute ``steps`` only in the first process and attempt that gets here."""
        marker = self._configuration.directory / f"once-{name}"
        if not marker.exists():
            marker.touch()
            self.execute(steps)

    def catch(self, name, *steps):
        """Note the class of the exception that ``steps`` raise."""
        try:
            self.execute(steps)
        except LockTimeout:  # also its subclasses
            self.note(name, "LockTimeout")
        except Exception as error:
            self.note(name, type(error).__name__)
        except CancelledError:
            self.note(name, "CancelledError")
            raise

    def append(self, prefix):
        """Write a row whose number depends on the existing rows, which is safe only in a lock."""
        number = self.count(prefix)
        self.sleep(0.02)
        self.write(f"{prefix}/{number}")

    def kill_connection(self):
        self.sql("SELECT pg_terminate_backend(pg_backend_pid())")

    def leave_state(self):
        self._state()["contract"] = True

    def note_state(self, name):
        self.note(name, "contract" in self._state())

    def note(self, name, value=None):
        """Tell the test something, outside any transaction."""
        with (self._configuration.directory / "notes").open("a") as notes:
            notes.write(json.dumps([name, value]) + "\n")

    def note_sql(self, name, statement):
        self.note(name, self.sql(statement))

    def note_token(self, name):
        self.note(name, self._item.token)

    def gate(self, name):
        """Note the arrival, and wait until the test opens the gate."""
        self.note(name)
        while not (self._configuration.directory / "gates" / name.replace("/", "-")).exists():
            self.sleep(0.02)
