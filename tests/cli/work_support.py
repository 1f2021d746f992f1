"""Runs ``uring work`` with shell scripts that write a journal."""

import os
from contextlib import suppress
from itertools import count

import psutil

from tests.cli.base import CommandTestCase
from tests.support.programs import Program, find
from tests.support.waiting import WAIT_SECONDS

SLEEP = f"sleep {3 * WAIT_SECONDS:g}"
"""Outlasts every wait, so that only a signal can end a command in time."""
STUBBORN = f"trap '' TERM; note start; {SLEEP}"
FORKING = f"(trap '' TERM; note start; {SLEEP}) & wait"
"""The command obeys SIGTERM, but its child does not."""
_PRELUDE = """
note() { echo "$*" >> "$JOURNAL"; }
save() { echo "$*" > "$URING_CHECKPOINT_FILE"; }
exec 9>> "$JOURNAL.$SHARE$URING_ITEM$URING_PARTITION$URING_TIMER"
flock -n 9 || note overlap
"""
"""All of a command's processes inherit the file lock, so the kernel notices a second owner."""


class WorkTestCase(CommandTestCase):
    def setUp(self):
        super().setUp()
        find("flock")
        self.log = self.log.absolute()
        self.items = self.client.assignments("feeds")
        self.timers = self.client.timers("feeds")
        self._numbers = count()
        self.addCleanup(self._kill_leftovers)

    def start(self, *words, wrapper=(), endpoint=None, **variables):
        """Start ``uring`` with ``words``."""
        command = [*wrapper, *self.command[:-1], endpoint or self.node.endpoint, *words]
        environment = {**os.environ, "JOURNAL": str(self.log), **variables}
        log = self.log.with_name(f"worker-{next(self._numbers)}")
        return self.enterContext(Program(command, log, env=environment))

    def shell(self, script):
        return "--", "sh", "-c", _PRELUDE + script

    def work(self, kind, script, *options, **more):
        return self.start("work", kind, "feeds", *options, *self.shell(script), **more)

    def notes(self):
        return self.log.read_text().splitlines()

    def wait_for(self, note, times=1):
        self.wait_until(lambda: self.notes().count(note) >= times, f"{note!r}, {times} times")
        self.assertNotIn("overlap", self.notes())

    def wait_for_error(self, name):
        return self.wait_until(lambda: self.items.get(name).error, f"an error of {name!r}")

    def processes(self, *words):
        """Return the running processes of this test's workers that have one of ``words``."""
        return [
            each
            for each in psutil.process_iter(["environ", "cmdline"])
            if (each.info["environ"] or {}).get("JOURNAL") == str(self.log)
            and (not words or set(words) & set(each.info["cmdline"] or ()))
        ]

    def wait_until_no_command_runs(self):
        self.wait_until(lambda: not self.processes("sleep"), "the end of all commands")

    def _kill_leftovers(self):
        for each in self.processes():
            with suppress(psutil.NoSuchProcess):
                each.kill()
